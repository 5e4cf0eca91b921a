//! Documents as a node serves them: beside other keys, in transactions, and on which thread.

use crate::request::batch::RequestBatch;
use crate::testing::TestBench;

#[test]
fn mset_writes_all_triples_in_their_order_or_none() {
    let mut bench = TestBench::single_node();
    bench.ask("SET string 1");
    assert_eq!(bench.ask("JSON.MSET a $ {} b $ [1] a $.n 1 b $[0] 2"), "+OK\r\n");
    for (rest, error) in
        [("b $ [", "-ERR EOF"), ("string $ 1", "-WRONGTYPE"), ("b $.x 1", "-ERR Path"), ("b $", "-ERR wrong")]
    {
        assert!(bench.ask(&format!("JSON.MSET a $.n 5 {rest}")).starts_with(error), "{rest}");
    }
    assert_eq!(bench.ask("JSON.MGET a string b none ."), "*4\r\n$7\r\n{\"n\":1}\r\n$-1\r\n$3\r\n[2]\r\n$-1\r\n");
}

#[test]
fn a_document_is_a_value_like_any_other() {
    let mut bench = TestBench::single_node();
    for (request, reply) in [
        ("JSON.SET k $ []", "+OK"),
        ("TYPE k", "+ReJSON-RL"),
        ("OBJECT ENCODING k", "$3\r\nraw"),
        ("GET k", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("EXPIRE k 99", ":1"),
        ("JSON.SET k $ [1]", "+OK"),
        ("TTL k", ":99"),
        ("COPY k copy", ":1"),
        ("RENAME copy other", "+OK"),
        ("JSON.ARRAPPEND other . 2", ":2"),
        ("JSON.GET k", "$3\r\n[1]"),
        // A list whose bytes are as many as those of the document takes its record.
        ("RPUSH list ab", ":1"),
        ("PERSIST k", ":1"),
        ("COPY list k REPLACE", ":1"),
        ("COPY other list REPLACE", ":1"),
        ("DEL k list other", ":3"),
        ("COMMAND LIST FILTERBY MODULE timeseries", "*0"),
    ] {
        assert_eq!(bench.ask(request), format!("{reply}\r\n"), "{request}");
    }
    assert!(bench.ask("COMMAND LIST FILTERBY MODULE ReJSON").contains("json.set"));
    assert!(bench.ask("ACL CAT json").contains("json.set"));
    assert!(bench.ask("INFO modules").contains("\r\nmodule:name=ReJSON,ver=20803,"));
}

#[test]
fn long_work_leaves_the_thread_and_changes_nothing_in_place_before() {
    let mut bench = TestBench::single_node();
    bench.ask("JSON.SET k $ [[]]");
    for _ in 0..30 {
        bench.ask(&format!("JSON.ARRAPPEND k $[0]{}", " [1]".repeat(3000)));
    }
    let mut is_quick = |request: &str| {
        let mut batch = RequestBatch::default();
        bench.dispatch(request, &mut batch);
        !batch.out.is_empty()
    };
    for request in ["JSON.GET k", "JSON.GET k $..x", "JSON.NUMINCRBY k $[0][*][0] 1", "JSON.DEL k $[0]", "JSON.RESP k"]
    {
        assert!(!is_quick(request), "{request}");
    }
    for request in
        ["JSON.GET k $[0][-1]", "JSON.ARRLEN k $[0]", "JSON.ARRINSERT k $[0] 5 1", "JSON.ARRTRIM k $[0] 9 -1"]
    {
        assert!(is_quick(request), "{request}");
    }
    assert_eq!(bench.ask("JSON.GET k $[0][0]"), "$5\r\n[[1]]\r\n");
}
