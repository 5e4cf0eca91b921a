//! Compares what ringkv has of later releases with Redis 8 and Valkey 9, which few machines have. So their replies are recorded.
//!
//! The cases are in `newer/SERVER.txt`. `newer/SERVER.replies` has three lines for each: the case, and all its replies in RESP2
//! and in RESP3. With `RINGKV_REDIS_8` or `RINGKV_VALKEY_9` set to the path of such a server, its file is written anew first.

use std::collections::HashMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use super::case::{self, TestCase};
use super::frame::RawReply;
use super::reference_server::ReferenceServer;
use super::runner::{ServerUnderTest, check_step, circumstances, start_cluster};

const PROTOCOLS: [u8; 2] = [2, 3];

/// The text of a file of replies, from the server `program`.
fn record(program: &str, cases: &[TestCase]) -> String {
    let server = ReferenceServer::start_program(program);
    let mut text = String::new();
    for case in cases {
        writeln!(text, "{}", case.text).unwrap();
        for protocol in PROTOCOLS {
            let replies = ServerUnderTest::connect(&[server.port], protocol, false).run_whole(0, case).unwrap();
            let bytes: Vec<u8> = replies.into_iter().flatten().flat_map(|reply| reply.bytes).collect();
            writeln!(text, "\"{}\"", bytes.escape_ascii().to_string().replace("\\'", "\\x27")).unwrap();
        }
    }
    text
}

/// Runs a case, whose replies have to be the `recorded` ones.
fn check(
    ringkv: &mut ServerUnderTest,
    (number, case): (usize, &TestCase),
    recorded: &str,
    run: &[&str],
) -> Result<(), String> {
    let recorded = case::reply(recorded)?;
    let (mut rest, replies) = (recorded.as_slice(), ringkv.run_whole(number, case).map_err(|error| error.to_string())?);
    for (at, got) in replies.iter().enumerate().filter_map(|(at, reply)| Some((at, reply.as_ref()?))) {
        let expected = RawReply::read(&mut rest).map_err(|error| format!("the recording: {error}"))?;
        check_step(&case.steps[at], &expected, case.difference(at, run), got)
            .map_err(|what| format!("command {}, {what}", at + 1))?;
    }
    Ok(())
}

fn assert_replies_match(server: &str, variable: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/nodes/conformance/newer").join(server);
    let cases = case::parse(server, &fs::read_to_string(path.with_extension("txt")).unwrap()).unwrap();
    if let Ok(program) = std::env::var(variable) {
        fs::write(path.with_extension("replies"), record(&program, &cases)).unwrap();
    }
    let text = fs::read_to_string(path.with_extension("replies")).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let recorded: HashMap<_, _> = lines.chunks(1 + PROTOCOLS.len()).map(|lines| (lines[0], &lines[1..])).collect();
    assert!(!cases.is_empty(), "there are no cases for {server}");
    let mut failures = Vec::new();
    for nodes in [1, 3, 5] {
        let cluster = start_cluster(nodes);
        for (index, protocol) in PROTOCOLS.into_iter().enumerate() {
            let mut ringkv = ServerUnderTest::connect(&cluster.ports, protocol, true);
            for (number, case) in cases.iter().enumerate() {
                let replies = recorded.get(&*case.text).unwrap_or_else(|| panic!("{case}\nRecord it with {variable}."));
                let result = check(&mut ringkv, (number, case), replies[index], &circumstances(nodes, protocol));
                failures
                    .extend(result.err().map(|what| format!("{case}\n    {nodes} node(s), RESP{protocol}, {what}")));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

#[test]
fn what_is_new_answers_as_redis_8() {
    assert_replies_match("redis-8", "RINGKV_REDIS_8");
}

#[test]
fn what_is_new_answers_as_valkey_9() {
    assert_replies_match("valkey-9", "RINGKV_VALKEY_9");
}
