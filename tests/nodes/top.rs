//! `ringkv top` at real nodes, and the lines that say in the log who has done what. `scripts/dashboard.sh` plants troubles.

use serde_json::Value;

use crate::harness::{Cluster, Layout, Reply, command, ringkv_command, wait_until};

/// The exit code and the output of `ringkv top` at this port.
fn top(port: u16, arguments: &[&str]) -> (i32, String) {
    let address = format!("127.0.0.1:{port}");
    let output = ringkv_command(None).args(["top", "--addr", &address]).args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// What `ringkv top --json` prints at this port.
fn view(port: u16) -> Value {
    serde_json::from_str(&top(port, &["--json"]).1).unwrap()
}

fn names(view: &Value, cause: &str) -> bool {
    view["findings"].as_array().unwrap().iter().any(|finding| finding["cause"] == cause)
}

#[test]
fn a_pause_is_named_and_its_wait_is_measured() {
    let cluster = Cluster::start(&Layout::of(1));
    let (port, mut admin, mut client) = (cluster.node(0).port, cluster.node(0).client(), cluster.node(0).client());
    assert!(!names(&view(port), "paused"));
    assert_eq!(admin.ask(&["CLIENT", "PAUSE", "600000", "WRITE"]), Reply::ok());
    client.send(command(&["SET", "stock", "1"]));
    wait_until("the request is shown", || view(port)["tables"]["running_requests"][0]["key"] == "stock");
    assert!(names(&view(port), "paused"));
    assert_eq!([admin.ask(&["CLIENT", "UNPAUSE"]), client.reply()], [Reply::ok(), Reply::ok()]);
    let view = view(port);
    assert!(view["tables"]["running_requests"][0].is_null() && !names(&view, "overload"), "{view}");
    assert!(view["tables"]["slowest_requests"][0]["phases_usec"]["throttle"].as_u64() >= Some(100_000), "{view}");
}

#[test]
fn failed_requests_are_named_but_not_the_probes_of_libraries() {
    let cluster = Cluster::start(&Layout::of(3));
    let (port, mut client) = (cluster.node(0).port, cluster.node(0).client());
    assert_eq!(
        [client.ask(&["CLIENT", "SETNAME", "shop"]), client.ask(&["SET", "cart", "x"])],
        [Reply::ok(), Reply::ok()]
    );
    let mut fail = |words: &[&str]| (0..100).for_each(|_| assert!(matches!(client.ask(words), Reply::Error(_))));
    fail(&["CLIENT", "MAINT_NOTIFICATIONS", "ON"]);
    assert!(!names(&view(port), "failing_requests"));
    fail(&["LPUSH", "cart", "1"]);
    let (_, text) = top(port, &[]);
    assert!(
        text.contains("100 with WRONGTYPE") && text.contains("LPUSH cart of shop (127.0.0.1) got WRONGTYPE"),
        "{text}"
    );
}

#[test]
fn refused_connections_are_named() {
    let cluster = Cluster::start(&Layout::of(1));
    let (port, mut admin) = (cluster.node(0).port, cluster.node(0).client());
    assert!(!names(&view(port), "refused_connections"));
    assert_eq!(admin.ask(&["CONFIG", "SET", "maxclients", "1"]), Reply::ok());
    assert_eq!(top(port, &[]).0, 2);
    assert_eq!(admin.ask(&["CONFIG", "SET", "maxclients", "100"]), Reply::ok());
    assert!(names(&view(port), "refused_connections"));
}

#[test]
fn long_keys_with_the_same_beginning_are_not_one_busy_key() {
    let cluster = Cluster::start(&Layout::of(1));
    let (port, mut client) = (cluster.node(0).port, cluster.node(0).client());
    client.ask(&["SELECT", "15"]);
    for number in 0..200 {
        client.ask(&["MGET", &format!("{number:c>300}"), &"h".repeat(300)]);
    }
    let rows = &view(port)["tables"]["busiest_keys"];
    assert!(rows[0]["name"] == "h".repeat(96) + "... (db 15)" && rows[1].is_null(), "{rows}");
}

#[test]
fn pipelines_of_any_length_share_a_row() {
    let cluster = Cluster::start(&Layout::of(1));
    let (port, mut client) = (cluster.node(0).port, cluster.node(0).client());
    client.ask(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    for length in 1..4 {
        client.send(command(&["INCR", "stock"]).repeat(length));
        (0..length).for_each(|_| drop(client.reply()));
    }
    let rows = &view(port)["tables"]["slowest_requests"];
    assert_eq!(rows.as_array().unwrap().iter().filter(|row| row["key"] == "stock").count(), 1, "{rows}");
}

#[test]
fn keys_and_prefixes_of_all_nodes_are_shown_while_one_is_down() {
    let mut cluster = Cluster::start(&Layout::of(5));
    let (port, mut client) = (cluster.node(0).port, cluster.node(1).client());
    cluster.kill(4);
    wait_until("the tables are filled", || {
        for number in 0..20 {
            client.ask(&["WATCH", "stock"]);
            client.ask(&["INCR", "stock"]);
            client.ask(&["MULTI"]);
            client.ask(&["EXEC"]);
            client.ask(&["MSET", &format!("order:{number}"), "v", &format!("order:{number}:items"), "v"]);
        }
        let (code, text) = top(port, &["--json"]);
        let view: Value = serde_json::from_str(&text).unwrap();
        assert!(code == 1 && text.contains("no_report") && view["nodes"][4]["figures"].is_null(), "{text}");
        [("busiest_keys", "stock"), ("contended_keys", "stock"), ("distributed_prefixes", "order:*")]
            .iter()
            .all(|&(table, name)| view["tables"][table][0]["name"] == name)
    });
    (0..4).for_each(|node| cluster.kill(node));
    assert_eq!(top(port, &[]).0, 2);
}

#[test]
fn names_need_the_permission_for_the_slow_log_also_in_a_script() {
    use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
    let cluster = Cluster::start(&Layout::of(1));
    let (port, mut client) = (cluster.node(0).port, cluster.node(0).client());
    client.ask(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    client.ask(&["GET", "secret"]);
    for (rule, is_shown) in [("+info", false), ("+slowlog|get", true)] {
        assert_eq!(client.ask(&["ACL", "SETUSER", "viewer", "on", ">sesame", rule]), Reply::ok());
        let (code, text) = top(port, &["--user", "viewer", "--password", "sesame", "--rows", "10"]);
        assert!(code < 2 && text.contains("secret") == is_shown, "{text}");
        assert_eq!(client.ask(&["ACL", "SETUSER", "scripter", "on", ">sesame", "+eval", rule]), Reply::ok());
        let mut scripter = cluster.node(0).client();
        assert_eq!(scripter.ask(&["AUTH", "scripter", "sesame"]), Reply::ok());
        let info = scripter.ask(&["EVAL", "return redis.call('INFO', 'activity')", "0"]).text();
        let report = BASE64_STANDARD_NO_PAD.decode(info.split_once(':').unwrap().1.trim()).unwrap();
        assert_eq!(String::from_utf8(report).unwrap().contains("secret"), is_shown);
    }
}

#[test]
fn flushes_ended_scripts_and_settings_are_logged_with_their_user() {
    for nodes in [1, 3] {
        let cluster = Cluster::start(&Layout::of(nodes));
        let mut client = cluster.node(0).client();
        client.ask(&["CONFIG", "SET", "loglevel", "notice"]);
        client.ask(&["ACL", "SETUSER", "deployer", "on", ">sesame", "~*", "+@all"]);
        client.ask(&["AUTH", "deployer", "sesame"]);
        let cases: [(&[&str], _); 7] = [
            (&["CLIENT", "PAUSE", "1"], "CLIENT PAUSE 1"),
            (&["FLUSHALL"], "FLUSHALL"),
            (&["EVAL", "redis.call('FLUSHDB')", "0"], "a script has called FLUSHDB"),
            (&["CONFIG", "SET", "script-time-limit-ms", "100"], "CONFIG SET script-time-limit-ms 100"),
            (&["EVAL", "while true do end", "1", "k"], "a script was ended at its time limit"),
            (&["CLUSTER", "SET", "timeout", "900"], "CLUSTER SET timeout 900"),
            (&["CONFIG", "SET", "requirepass", "sesame"], "requirepass (redacted)"),
        ];
        for (command, text) in cases {
            client.ask(command);
            let is_logged = |line: &str| line.contains(text) && line.contains(r#"user="deployer""#);
            wait_until(text, || cluster.node(0).log().lines().any(is_logged));
        }
        assert!(!cluster.node(0).log().contains("sesame"));
    }
}
