//! Values at every boundary of the encodings go from real servers into a node, and back by each way out.
//!
//! They go through Redis 7.0, Redis 8 and Valkey 9, whose streams differ.

use std::fs;

use ringkv_base::rdb::{Payload, StreamFormat};

use super::files::import;
use super::follow::{follow, switch_over};
use super::setup::{Redis, Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, Reply, Requirement, require};

/// Strings around the lengths at which a length or a size takes another byte, and integers around each width.
fn elements() -> Vec<String> {
    let lengths = [1, 63, 126, 253, 4095, 8192, 16_378, 16_383].into_iter().flat_map(|len| len - 1..=len + 1);
    let widths = [7, 12, 15, 23, 31, 63].into_iter().map(|bits| 1_i128 << bits);
    let integers = widths.flat_map(|limit| [limit - 1, limit, -limit, -limit - 1]).map(|number| number.to_string());
    lengths.map(|len| "x".repeat(len)).chain(integers).chain(["0", "-0", "+1", "01"].map(String::from)).collect()
}

fn fill(port: u16) {
    let mut lines = Vec::new();
    for (n, element) in (1..).zip(elements()) {
        lines.extend([
            format!("SET {element} {element}"),
            format!("RPUSH list:{n} a {element} z"),
            format!("SADD set:{n} 5 {element}"),
            format!("HSET hash:{n} {element} {element} z z"),
            format!("ZADD zset:{n} {n} {element} inf z"),
            format!("XADD values {n}-1 f {element}"),
            format!("XADD names {n}-1 {element} v"),
            format!("XADD first:{n} 1-1 {element} {element}"),
        ]);
    }
    lines.extend((2_097_145..=2_097_147).map(|len| format!("XADD long {len}-1 f {}", "x".repeat(len))));
    // The difference from the first ID of a block takes each width, with either sign.
    lines.extend((0..64).map(|bits| format!("XADD ids {}-{} f v", 1_u64 << bits, u64::MAX >> bits)));
    // The header of a listpack counts up to 65,534 elements.
    lines.extend([32_763, 32_764].map(|fields| format!("XADD wide {fields}-1{}", " f v".repeat(fields))));
    for line in lines {
        ask(port, &line);
    }
    run(port, &["XGROUP CREATE values g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS values >", "XDEL values 2-1"]);
}

/// The digest reads all values forwards, and XREVRANGE relies on the sizes behind the elements.
fn content(server: &Redis) -> Vec<Reply> {
    let backwards = ["values", "names", "long", "ids"].map(|key| format!("XREVRANGE {key} + -"));
    [run(server.port, &["DEBUG DIGEST", "XPENDING values g"]), run(server.port, &backwards)].concat()
}

/// The word for `--stream-format` that suits a server.
fn stream_format(server: &Redis) -> &'static str {
    let text = "x".repeat(16_378);
    let replies = run(server.port, &[&format!("XADD sample 1-1 f {text}"), "DUMP sample", "DEL sample"]);
    let Reply::Bulk(dumped) = &replies[1] else { panic!("no payload") };
    match StreamFormat::of_sample(Payload::parse(dumped).unwrap(), text.as_bytes()).unwrap() {
        StreamFormat::Old => "old",
        StreamFormat::New => "new",
    }
}

fn assert_round_trips(program: Requirement, rdb_version: u8) {
    // With these limits the server packs the long strings of hashes and sorted sets too.
    let source = Redis::start_program(program, None, "--hash-max-listpack-value 20000 --zset-max-listpack-value 20000");
    fill(source.port);
    let expected = content(&source);
    let cluster = Cluster::start(&Layout::of(1));
    import(&source.save(), "", &cluster).expect(0, "Imported");

    let options = format!("--rdb-version {rdb_version} --stream-format {}", stream_format(&source));
    let target = Redis::start_program(program, Some(&export(&options, cluster.ports[0])), "");
    assert!(content(&target) == expected, "{program:?} differs after loading a file");
    for rights in ["+@all", "-xadd -dump"] {
        run(target.port, &["FLUSHALL", &format!("ACL SETUSER default {rights}")]);
        switch_over(follow(target.port, "", &cluster));
        assert!(content(&target) == expected, "{program:?} differs after following with {rights}");
    }
}

#[test]
fn redis_7_and_ringkv_read_each_other_at_every_boundary() {
    require!(Redis7);
    assert_round_trips(Requirement::Redis7, 10);
}

#[test]
fn redis_8_and_ringkv_read_each_other_at_every_boundary() {
    require!(Redis8);
    assert_round_trips(Requirement::Redis8, 12);
}

#[test]
fn valkey_9_and_ringkv_read_each_other_at_every_boundary() {
    require!(Valkey9);
    assert_round_trips(Requirement::Valkey9, 80);
}

#[test]
fn a_file_gets_a_stream_on_which_servers_disagree_in_a_named_format_or_with_a_warning() {
    require!(Redis7);
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let directory = tempfile::tempdir().unwrap();
    ask(port, &format!("XADD events 1-1 f {} g {}", "x".repeat(16_377), "x".repeat(16_379)));
    Transfer::start("export", port).expect(0, "Exported 1 key");
    ask(port, &format!("XADD events 2-1 f {} g {}", "y".repeat(16_378), "z".repeat(2_097_146)));
    Transfer::start("export", port).expect_warning("--stream-format new");
    Transfer::start(&format!("backup --to {}", directory.path().display()), port).expect_warning("--stream-format new");

    let expected = ask(port, "XRANGE events - +");
    let ends: [(&str, [&[u8]; 2]); 2] =
        [("old", [b"y\0\xff\xff", b"z\0\xff\xff\xff"]), ("new", [b"y\x7f\xff", b"z\x7f\xff\xff"])];
    for (format, ends) in ends {
        let file = export(&format!("--stream-format {format}"), port);
        assert!(ends.iter().all(|end| memchr::memmem::find(&file, end).is_some()), "{format}");
        let path = directory.path().join(format);
        fs::write(&path, file).unwrap();
        import(&path, "--replace", &cluster).expect(0, "Imported 1 key");
        assert!(ask(port, "XRANGE events - +") == expected, "{format}");
    }
    // This server checks its payloads, so it refuses the new format and does not abort.
    let target = Redis::start(None);
    follow(target.port, "--stream-format new", &cluster).expect(1, "the target refuses");
}
