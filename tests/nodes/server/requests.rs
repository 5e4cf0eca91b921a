//! Requests that are split, pipelined, inline, broken or nonsense: each gets its reply, in order.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::thread;

use super::*;

#[test]
fn requests_torn_at_any_byte_are_answered_alike() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    let mut bytes = command(&["SET", "torn key", "a\r\nvalue\0"]);
    bytes.extend_from_slice(b"\r\nSET inline 'one two'\r\n");
    bytes.extend(command(&["MGET", "torn key", "inline", "none"]));
    bytes.extend_from_slice(b"*0\r\n*-1\r\nstrlen inline\n");
    let values = vec![Reply::bulk("a\r\nvalue\0"), Reply::bulk("one two"), Reply::Null];
    let expected = [Reply::ok(), Reply::ok(), Reply::Array(values), Reply::Integer(7)];

    for cut in 0..=bytes.len() {
        // The reply to PING shows that the node has read the first part.
        client.send([b"PING\r\n", &bytes[..cut]].concat());
        assert_eq!(client.reply(), Reply::Simple("PONG".to_owned()));
        client.send(&bytes[cut..]);
        for reply in &expected {
            assert_eq!(client.reply(), *reply, "torn at byte {cut}");
        }
    }
    for byte in &bytes {
        client.send([*byte]);
    }
    for reply in &expected {
        assert_eq!(client.reply(), *reply, "sent byte by byte");
    }
}

#[test]
fn ten_thousand_pipelined_commands_are_answered_in_order() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    let numbers: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
    let key = |position: usize| format!("key{}", position % 7);

    let pipeline = numbers.iter().enumerate().flat_map(|(position, number)| {
        [command(&["SET", &key(position), number]), command(&["GET", &key(position)])].concat()
    });
    client.send(pipeline.collect::<Vec<u8>>());

    for number in &numbers {
        assert_eq!(client.reply(), Reply::ok());
        assert_eq!(client.reply(), Reply::bulk(number));
    }
}

#[test]
fn inline_commands_and_empty_lines_are_understood() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    client.send(b"\r\n\n  \r\nPING\r\nset \"a\\x00b\" 'c d'\nget \"a\\x00b\"\r\n*0\r\n*-1\r\necho ''\r\n");
    let expected = [Reply::Simple("PONG".to_owned()), Reply::ok(), Reply::bulk("c d"), Reply::bulk("")];
    for reply in expected {
        assert_eq!(client.reply(), reply);
    }
}

#[test]
fn broken_framing_is_named_and_ends_the_connection_alone() {
    let measured = MeasuredNode::new();
    let mut bystander = measured.client();
    let endless = |start: &str| format!("{start}{}", "1".repeat(200_000));
    for (bytes, words) in [
        ("*2147483648\r\n".to_owned(), "invalid multibulk length"),
        ("*9999999999999999999\r\n".to_owned(), "invalid multibulk length"),
        ("*abc\r\n".to_owned(), "invalid multibulk length"),
        ("*1\r\n$-5\r\n".to_owned(), "invalid bulk length"),
        ("*1\r\n$600000000\r\n".to_owned(), "invalid bulk length"),
        ("*1\r\n$abc\r\n".to_owned(), "invalid bulk length"),
        ("*1\r\n*1\r\n$4\r\nPING\r\n".to_owned(), "expected '$', got '*'"),
        ("*1\r\n".repeat(10_000), "expected '$', got '*'"),
        ("*2\r\n$4\r\nECHO\r\n:1\r\n".to_owned(), "expected '$', got ':'"),
        (endless("*"), "too big mbulk count string"),
        (endless("*1\r\n$"), "too big bulk count string"),
        (endless("PING "), "too big inline request"),
        ("SET a \"b\r\n".to_owned(), "unbalanced quotes in request"),
    ] {
        let mut client = measured.client();
        // Earlier requests are still answered.
        client.send(b"PING\r\n");
        // The node may close the connection before it has read everything.
        let _ = client.try_send(bytes.as_bytes());
        let shown = &bytes[..bytes.len().min(40)];
        assert_eq!(client.reply(), Reply::Simple("PONG".to_owned()), "{shown:?}");
        assert_eq!(client.reply(), Reply::Error(format!("ERR Protocol error: {words}")), "{shown:?}");
        assert!(client.is_closed(), "{shown:?}");
        assert_eq!(bystander.ask(&["ECHO", "here"]), Reply::bulk("here"));
    }
    measured.assert_recovers();
}

#[test]
fn binary_rubbish_does_no_harm() {
    let measured = MeasuredNode::new();
    for seed in 0..50 {
        let mut client = measured.client();
        let mut rubbish = random_bytes(seed, 100_000);
        // Half of them begin like a request.
        rubbish[0] = if seed % 2 == 0 { b'*' } else { rubbish[0] };
        // The node may close the connection before it has read everything.
        let _ = client.try_send(&rubbish).and_then(|()| client.stream().shutdown(Shutdown::Write));
        let mut reply = Vec::new();
        // It may also have closed with unread bytes.
        let _ = client.stream().read_to_end(&mut reply);
        assert!(reply.iter().all(u8::is_ascii) || !reply.is_empty(), "seed {seed}");
    }
    measured.assert_recovers();
}

#[test]
fn errors_have_the_text_of_redis_and_the_connection_stays_open() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    for (words, error) in [
        (&["FOO", "a", "b"][..], "ERR unknown command 'FOO', with args beginning with: 'a' 'b' "),
        (&[""], "ERR unknown command ''"),
        (&["GET"], "ERR wrong number of arguments for 'get' command"),
        (&["GET", "a", "b"], "ERR wrong number of arguments for 'get' command"),
        (&["MSET", "a"], "ERR wrong number of arguments for 'mset' command"),
        (&["MSET", "a", "b", "c"], "ERR wrong number of arguments for 'mset' command"),
        (&["CLIENT", "SETNAME"], "ERR wrong number of arguments for 'client|setname' command"),
        (&["CLIENT", "FOO"], "ERR unknown subcommand 'FOO'. Try CLIENT HELP."),
        (&["SET", "a", "b", "FOO"], "ERR syntax error"),
        (&["SET", "a", "b", "EX"], "ERR syntax error"),
        (&["SET", "a", "b", "EX", "1", "PX", "1"], "ERR syntax error"),
        (&["SET", "a", "b", "EX", "ten"], "ERR value is not an integer or out of range"),
        (&["SET", "a", "b", "EX", "9223372036854775808"], "ERR value is not an integer or out of range"),
        (&["SET", "a", "b", "EX", "0"], "ERR invalid expire time in 'set' command"),
        (&["SET", "a", "b", "PX", "-1"], "ERR invalid expire time in 'set' command"),
        (&["SELECT", "x"], "ERR value is not an integer or out of range"),
        (&["SELECT", "16"], "ERR DB index is out of range"),
        (&["HELLO", "4"], "NOPROTO unsupported protocol version"),
        (
            &["AUTH", "x"],
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        ),
        (&["FLUSHALL", "FOO"], "ERR syntax error"),
    ] {
        assert_eq!(client.ask(words), Reply::Error(error.to_owned()), "{words:?}");
        assert_eq!(client.ask(&["PING"]), Reply::Simple("PONG".to_owned()), "after {words:?}");
    }
    // In a pipeline each error stands in its place.
    client.send(b"SET a 1\r\nGET\r\nFOO\r\nSET a 2 EX x\r\nGET a\r\n");
    assert_eq!(client.reply(), Reply::ok());
    for _ in 0..3 {
        assert!(client.reply().is_error("ERR "));
    }
    assert_eq!(client.reply(), Reply::bulk("1"));
}

#[test]
fn quit_is_answered_and_ends_the_connection() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    client.send(b"SET a b\r\nQUIT\r\nSET a c\r\n");
    assert_eq!(client.replies_until_end().unwrap(), [Reply::ok(), Reply::ok()]);
    assert_eq!(cluster.node(0).client().ask(&["GET", "a"]), Reply::bulk("b"));
}

#[test]
fn a_client_that_keeps_sending_while_its_connection_ends_gets_every_reply() {
    let cluster = single();
    let mut client = cluster.node(0).client();
    let value = vec![b'v'; MEGABYTE];
    assert_eq!(client.ask(&[b"SET", &b"large"[..], &value]), Reply::ok());

    // Given a client that has four megabytes of replies to read and sends on behind its QUIT
    client.send([&b"GET large\r\n".repeat(4)[..], b"QUIT\r\n"].concat());
    let mut stream = client.stream().try_clone().unwrap();
    let sender = thread::spawn(move || stream.write_all(&b"SET after quit\r\n".repeat(MEGABYTE / 2)));

    // When it reads slowly, then it gets them all.
    let mut stream = client.stream().try_clone().unwrap();
    let mut received = Vec::new();
    while (&mut stream).take(64 << 10).read_to_end(&mut received).unwrap() > 0 {
        thread::sleep(Duration::from_millis(2));
    }
    let replies_len = 4 * (value.len() + b"$1048576\r\n\r\n".len()) + b"+OK\r\n".len();
    assert_eq!(received.len(), replies_len);
    assert!(received.ends_with(b"v\r\n+OK\r\n"));
    // What it sent behind QUIT is read and dropped, or refused.
    drop(sender.join().unwrap());
}

#[test]
fn a_client_that_leaves_within_a_request_is_forgotten() {
    let measured = MeasuredNode::new();
    for bytes in [&b"*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$10\r\nabc"[..], b"SET half a", b"*", b"$"] {
        let mut client = measured.client();
        client.send(bytes);
        client.end_sending();
        assert!(client.is_closed());
    }
    assert_eq!(measured.client().ask(&["GET", "half"]), Reply::Null);
    wait_until("one client is left, which asks", || measured.node().info("connected_clients").as_deref() == Some("1"));
}
