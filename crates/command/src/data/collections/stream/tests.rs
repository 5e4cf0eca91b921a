//! Tests of what the conformance suite cannot compare: times, and what a read waits for.

use std::time::Duration;

use ringkv_base::time::UnixMs;
use ringkv_base::value::stream::StreamId;

use super::ids::NewId;
use super::read::BLOCKING;
use crate::catalog::spec::Awaited;
use crate::testing::TestBench;

#[test]
fn automatic_ids_follow_the_clock_but_never_go_back() {
    let next = StreamId::new(100, 7);
    for (now, id) in [(101, StreamId::new(101, 0)), (100, next), (5, next)] {
        assert_eq!(NewId::Automatic.resolve(next, UnixMs(now)), id);
    }
}

#[test]
fn names_are_not_taken_for_options() {
    let request = "XREADGROUP BLOCK 5 GROUP streams block STREAMS count >";
    let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
    assert_eq!((BLOCKING.timeout)(&args), Ok(Some(Duration::from_millis(5))));
    assert_eq!((BLOCKING.awaited)(&args), Ok(Awaited::EntryForGroup("streams".into())));
}

#[test]
fn deliveries_are_counted_and_timed() {
    let mut bench = TestBench::single_node();
    bench.ask("XADD s 1 f v");
    bench.ask("XGROUP CREATE s g 0");
    for (request, deliveries) in [
        ("XREADGROUP GROUP g a STREAMS s >", 1),
        ("XREADGROUP GROUP g a STREAMS s 0", 2),
        ("XCLAIM s g b 0 1", 3),
        ("XCLAIM s g a 3600000 1", 3),
        ("XAUTOCLAIM s g a 0 - JUSTID", 3),
        ("XAUTOCLAIM s g a 0 -", 4),
        ("XCLAIM s g b 0 1 RETRYCOUNT 9 TIME 77", 9),
    ] {
        bench.ask(request);
        assert!(bench.ask("XPENDING s g - + 1").ends_with(&format!(":{deliveries}\r\n")), "{request}");
    }
    assert!(bench.ask("XINFO STREAM s FULL").ends_with("*1\r\n*3\r\n$3\r\n1-0\r\n:77\r\n:9\r\n"));
}
