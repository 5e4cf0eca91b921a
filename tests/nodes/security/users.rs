//! Users in a cluster: how changes reach nodes and connections, and what is left of them after a restart.

use std::fs;

use super::{edit_config, failed_start, layout};
use crate::harness::{Cluster, Layout, RawClient, Reply, TIMEOUT, poll, ringkv_command, wait_until};

fn ask(client: &mut RawClient, request: &str) -> Reply {
    client.ask(&request.split(' ').collect::<Vec<_>>())
}

fn ok(client: &mut RawClient, request: &str) {
    assert_eq!(ask(client, request), Reply::ok(), "{request}");
}

/// A connection as soon as the node accepts one.
fn connect(cluster: &Cluster, index: usize) -> RawClient {
    poll("a connection", TIMEOUT, || RawClient::try_connect(cluster.ports[index]).ok())
}

fn log_in(cluster: &Cluster, index: usize, user: &str) -> RawClient {
    let mut client = connect(cluster, index);
    ok(&mut client, &format!("AUTH {user} sesame"));
    client
}

#[test]
fn a_change_holds_for_the_connections_of_other_nodes_when_it_is_confirmed() {
    let cluster = Cluster::start(&layout(3));
    let mut admin = connect(&cluster, 0);
    ok(&mut admin, "ACL SETUSER app on >sesame ~app:* &news +@all");
    let [mut reader, mut queuing, mut subscriber] = [1, 2, 2].map(|index| log_in(&cluster, index, "app"));
    assert!(ask(&mut reader, "CLIENT INFO").text().contains(" user=app "));
    // The scripts run on all nodes, by their keys.
    for key in (0..20).map(|number| format!("app:{number}")) {
        assert_eq!(reader.ask(&["EVAL", "return redis.call('incr', KEYS[1])", "1", &key]), Reply::Integer(1));
        assert!(
            reader.ask(&["EVAL", "return redis.call('get', 'other')", "1", &key]).is_error("ERR ACL failure in script")
        );
    }
    ok(&mut queuing, "MULTI");
    assert_eq!(ask(&mut queuing, "SET app:new 1").text(), "QUEUED");
    assert!(matches!(ask(&mut subscriber, "SUBSCRIBE news"), Reply::Array(_)));

    ok(&mut admin, "ACL SETUSER app -@write resetchannels");
    assert!(ask(&mut reader, "SET app:new 1").is_error("NOPERM"));
    assert!(ask(&mut queuing, "EXEC").is_error("EXECABORT") && subscriber.is_closed());
    assert_eq!(ask(&mut reader, "GET app:new"), Reply::Null);
    assert_eq!(ask(&mut connect(&cluster, 1), "CLIENT KILL USER app"), Reply::Integer(1));
    assert_eq!(ask(&mut admin, "ACL DELUSER app nobody"), Reply::Integer(1));
    assert!(queuing.is_closed());
}

#[test]
fn a_restarted_node_knows_the_users_at_its_first_request() {
    let mut cluster = Cluster::start(&layout(3));
    cluster.kill(1);
    let mut admin = connect(&cluster, 0);
    ok(&mut admin, "ACL SETUSER app on >sesame +ping");
    ok(&mut admin, "ACL SETUSER default off -@all");
    cluster.spawn(1);
    let mut first = connect(&cluster, 1);
    first.send("RHELLO a b\r\nPING\r\n");
    assert!(first.reply().is_error("NOPERM") && first.reply().is_error("NOAUTH"));
    assert!(ask(&mut connect(&cluster, 1), "PING").is_error("NOAUTH"));
    log_in(&cluster, 1, "app");
}

#[test]
fn changes_pass_around_a_cut_link_and_reach_a_node_that_was_cut_off() {
    let cluster = Cluster::start(&Layout { has_proxies: true, ..layout(3) });
    let (links, mut admin) = (cluster.links.as_ref().unwrap(), connect(&cluster, 0));
    links.cut(0, 2);
    wait_until("the cut", || cluster.node(0).info("peers_up").unwrap() == "1");
    ok(&mut admin, "ACL SETUSER app on >sesame");
    wait_until("the user", || ask(&mut connect(&cluster, 2), "AUTH app sesame") == Reply::ok());

    links.cut(1, 2);
    wait_until("the cut", || cluster.node(1).info("peers_up").unwrap() == "1");
    ok(&mut admin, "ACL SETUSER default >sesame");
    // The connection has to be younger than the change by the nodes' clocks.
    std::thread::sleep(std::time::Duration::from_millis(50));
    let mut late = connect(&cluster, 2);
    ok(&mut late, "MONITOR");
    links.heal();
    assert!(late.is_closed());
    assert_eq!(ask(&mut admin, "PING").text(), "PONG");
}

#[test]
fn users_and_deletions_survive_restarts_without_a_password_being_written_down() {
    let data = tempfile::tempdir().unwrap();
    let server =
        format!("dir = \"{}\"\n[[users]]\nname = \"filed\"\nrules = \"on >sesame (+get ~*)\"", data.path().display());
    let mut cluster = Cluster::start(&Layout { server, ..layout(3) });
    assert_eq!(ask(&mut log_in(&cluster, 1, "filed"), "GET k"), Reply::Null);
    let mut admin = connect(&cluster, 0);
    ok(&mut admin, "CONFIG SET slowlog-log-slower-than 0");
    ok(&mut admin, "ACL SETUSER kept on >sesame");
    ok(&mut admin, "ACL SETUSER gone on >sesame");
    assert!(ask(&mut admin, "ACL SETUSER kept sesame").is_error("ERR"));
    admin.send("SLOWLOG GET\r\nQUIT\r\n");
    let slow_log = std::io::read_to_string(admin.stream()).unwrap();
    assert!(slow_log.contains("SETUSER") && !slow_log.contains("sesame"), "{slow_log}");

    cluster.kill(1);
    assert_eq!(ask(&mut connect(&cluster, 0), "ACL DELUSER gone filed"), Reply::Integer(2));
    cluster.kill(0);
    cluster.kill(2);
    cluster.spawn(1);
    let mut stale = log_in(&cluster, 1, "gone");
    cluster.spawn(0);
    assert!(stale.is_closed());
    for index in 0..2 {
        assert_eq!(
            ask(&mut connect(&cluster, index), "ACL USERS"),
            Reply::Array(["default", "kept"].map(Reply::bulk).into())
        );
    }
    let file = data.path().join("node-1/users");
    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("sesame") && !cluster.node(0).log().contains("sesame"));

    cluster.spawn(2);
    cluster.wait_all_ready();
    fs::create_dir(data.path().join("node-1/users.new")).unwrap();
    ok(&mut connect(&cluster, 1), "ACL SETUSER saved-by-two on >sesame");
    log_in(&cluster, 0, "saved-by-two");
    cluster.kill(2);
    let unsaved = ask(&mut connect(&cluster, 1), "ACL SETUSER saved-by-one").text();
    assert!(unsaved.starts_with("INDETERMINATE") && unsaved.contains("node-1: ERR cannot save"), "{unsaved}");
    cluster.kill(0);
    fs::write(file, text.trim_end()).unwrap();
    assert!(failed_start(&mut cluster).contains("users: it is damaged"));
}

#[test]
fn a_node_does_not_start_with_rules_that_are_wrong_or_could_be_bypassed() {
    let server = "[[users]]\nname = \"default\"\nrules = \"on sesame\"".to_owned();
    let mut cluster = Cluster::configure(Layout { server, ..Layout::of(2) });
    let log = failed_start(&mut cluster);
    assert!(log.contains("rule 2 is wrong") && !log.contains("sesame"), "{log}");
    edit_config(&cluster, "sesame", ">sesame");
    assert!(failed_start(&mut cluster).contains("set `secret`"));
}

#[test]
fn a_declared_default_user_is_open_only_with_nopass() {
    for (password, rules, is_open, takes_sesame) in
        [("", "", false, false), ("", "nopass", true, true), ("requirepass = 'sesame'", "", false, true)]
    {
        let server = format!(
            "{password}\n[[users]]\nname = 'default'\nrules = 'on ~* &* +@all {rules}'\n\
             [[users]]\nname = 'admin'\nrules = 'on >sesame +@all'"
        );
        let mut cluster = Cluster::configure(Layout { server, ..layout(2) });
        (0..2).for_each(|index| cluster.spawn(index));
        let check = || {
            assert_eq!(ask(&mut connect(&cluster, 1), "PING").is_error("NOAUTH"), !is_open, "{password} {rules}");
            assert_eq!(ask(&mut connect(&cluster, 1), "AUTH default sesame") == Reply::ok(), takes_sesame);
        };
        check();
        ok(&mut log_in(&cluster, 0, "admin"), "ACL SETUSER default -flushall");
        wait_until("the change", || {
            ask(&mut log_in(&cluster, 1, "admin"), "ACL DRYRUN default FLUSHALL") != Reply::ok()
        });
        check();
    }
}

#[test]
fn a_blocked_client_that_has_lost_its_permission_leaves_the_element_to_the_next() {
    let cluster = Cluster::start(&layout(3));
    let mut admin = connect(&cluster, 0);
    ok(&mut admin, "XGROUP CREATE stream group $ MKSTREAM");
    for (request, rules, push) in [
        ("BLPOP list 0", "-blpop", "RPUSH list a"),
        ("BLMOVE list other LEFT LEFT 0", "resetkeys ~list", "RPUSH list a"),
        ("BZPOPMIN empty set 0", "resetkeys %R~*", "ZADD set 1 a"),
        ("XREADGROUP GROUP group c BLOCK 0 STREAMS stream >", "-@stream", "XADD stream * a b"),
        ("XREAD BLOCK 0 STREAMS stream $", "resetkeys", "XADD stream * a b"),
    ] {
        ok(&mut admin, "ACL SETUSER app reset on >sesame ~* +@all");
        let (mut denied, mut next) = (log_in(&cluster, 1, "app"), connect(&cluster, 1));
        for (client, count) in [(&mut denied, "1"), (&mut next, "2")] {
            client.send(format!("{request}\r\n"));
            wait_until("it waits", || cluster.node(1).info("blocked_clients").unwrap() == count);
        }
        ok(&mut admin, &format!("ACL SETUSER app {rules}"));
        ask(&mut admin, push);
        assert!(denied.reply().is_error("NOPERM"), "{request}");
        assert!(matches!(next.reply(), Reply::Array(_) | Reply::Bulk(_)), "{request}");
    }
    assert_eq!(cluster.node(1).info("acl_access_denied_key").unwrap(), "3");
}

#[test]
fn a_request_needs_the_permission_of_each_command_whose_effect_it_has() {
    let cluster = Cluster::start(&Layout::of(2));
    let mut admin = connect(&cluster, 0);
    // From now on a member may do more than a client without a login.
    ok(&mut admin, "ACL SETUSER default -flushall");
    let join = format!("CLUSTER JOIN new 127.0.0.1:{}", cluster.ports[1]);
    for (missing, request) in [
        ("config|set", "CLUSTER SET loglevel nothing"),
        ("config|set", "CLUSTER SET RESET appendonly"),
        ("config|set", "CLUSTER SET read_quorum 2 timeout 900 ANYWAY"),
        ("acl|setuser", "CLUSTER SET secret known"),
        ("acl|setuser", &join),
        ("cluster|leave", &format!("{join} REPLACE node-2")),
        ("cluster|leave", "CLUSTER RECOVER node-2"),
        ("shutdown", "CLUSTER LEAVE node-2"),
    ] {
        ok(&mut admin, &format!("ACL SETUSER app reset on >sesame ~* &* +@all -{missing}"));
        let refusal = format!("NOPERM User app has no permissions to run the '{missing}' command");
        assert_eq!(ask(&mut log_in(&cluster, 0, "app"), request), Reply::Error(refusal), "{request}");
    }
    assert!(ask(&mut admin, "INFO settings").text().contains("cluster_settings:\r\n"));
    ok(&mut admin, "ACL SETUSER app reset on >sesame +cluster|set");
    ok(&mut log_in(&cluster, 0, "app"), "CLUSTER SET move_rate 1mb");
    ok(&mut admin, "ACL SETUSER app (+config|set)");
    ok(&mut log_in(&cluster, 0, "app"), "CLUSTER SET timeout 900");
}

#[test]
fn a_script_shows_the_settings_only_if_its_user_may_read_them() {
    let cluster = Cluster::start(&layout(3));
    let mut admin = connect(&cluster, 0);
    for (rules, is_shown) in [("", true), (" -flushall", true), (" -config|get", false)] {
        ok(&mut admin, &format!("ACL SETUSER app reset on >sesame ~* &* +@all{rules}"));
        // The scripts of some keys run at other nodes.
        let scripts = ["0", "1 a", "1 b", "1 c", "1 d"]
            .map(|keys| format!("EVAL return(redis.call(ARGV[1],ARGV[2])) {keys} INFO settings"));
        for request in scripts.iter().map(String::as_str).chain(["INFO settings"]) {
            let reply = ask(&mut log_in(&cluster, 0, "app"), request).text();
            assert!(reply.contains("cluster_settings:"), "{reply}");
            assert_eq!(reply.contains("maxmemory"), is_shown, "{rules}: {request}");
        }
    }
}

#[test]
fn only_a_user_who_may_stop_a_node_can_say_that_it_stops() {
    const CHANNEL: &str = "__ringkv__:stopping:node-2";
    let cluster = Cluster::start(&layout(2));
    let mut admin = connect(&cluster, 0);
    ok(&mut admin, "ACL SETUSER app on >sesame &* +@pubsub +info");
    let mut app = log_in(&cluster, 1, "app");
    assert!(app.ask(&["SUBSCRIBE", "news", CHANNEL]).is_error("NOPERM"));
    assert!(matches!(app.ask(&["PSUBSCRIBE", CHANNEL]), Reply::Array(_)));
    assert_eq!(ask(&mut admin, "PUBSUB CHANNELS"), Reply::Array(Vec::new()));

    let port = cluster.ports[0];
    let hook =
        format!("status --wait stoppable 60 --timeout 20000 --user app --password sesame --addr 127.0.0.1:{port}");
    let output = ringkv_command(None).args(hook.split(' ')).output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("+shutdown"), "{output:?}");

    ok(&mut admin, "ACL SETUSER app +shutdown");
    assert!(matches!(app.ask(&["SUBSCRIBE", CHANNEL]), Reply::Array(_)));
    assert_eq!(ask(&mut admin, "PUBSUB CHANNELS"), Reply::Array(vec![Reply::bulk(CHANNEL)]));
    ok(&mut admin, "ACL SETUSER app -shutdown");
    assert!(app.is_closed());
}

#[test]
fn a_user_without_a_password_is_no_way_around_that_of_the_sentinel_port() {
    let server = "sentinel_requirepass = 'sesame'".to_owned();
    let cluster = Cluster::start(&Layout { sentinels: 1, server, ..Layout::of(1) });
    ok(&mut connect(&cluster, 0), "ACL SETUSER probe on nopass +ping");
    assert!(ask(&mut RawClient::connect(cluster.sentinel_ports[0]), "AUTH probe any").is_error("WRONGPASS"));
}
