//! Pipelines that are sent whole before their first reply is read, as redis-py, phpredis and redis-rb send them.

use std::io::{Read, Write};

use super::command;

/// Sends all `requests`, and only then reads their replies.
pub(crate) fn assert_pipeline(stream: &mut (impl Read + Write), requests: &[u8], expected: &[u8]) {
    stream.write_all(requests).and_then(|()| stream.flush()).expect("the node reads on while replies wait");
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).expect("all replies arrive");
    assert!(replies == expected, "the replies differ");
}

/// Sends pipelines of small and of large requests. Each has 40 MB in both directions, far more than sockets hold.
pub(crate) fn assert_long_pipelines(stream: &mut (impl Read + Write)) {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    let word = "w".repeat(400);
    assert_pipeline(stream, &command(&["SET", &word, &word]), b"+OK\r\n");
    assert_pipeline(stream, &command(&["GET", &word]).repeat(100_000), bulk(&word).repeat(100_000).as_bytes());
    let (mut requests, mut expected) = (Vec::new(), String::new());
    for number in 100..500 {
        let value = format!("{number},").repeat(25_000);
        requests.extend_from_slice(&[command(&["SET", "k", &value]), command(&["GET", "k"])].concat());
        expected.extend(["+OK\r\n", &bulk(&value)]);
    }
    assert_pipeline(stream, &requests, expected.as_bytes());
}
