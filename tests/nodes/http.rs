//! Real nodes as a service: the HTTP port, and the reports to systemd.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkv_base::config::HTTP_CONNECTIONS_MAX;
use serde_json::{Value, json};

use crate::harness::members::{run, spawn};
use crate::harness::{Cluster, Layout, NodeProcess, Ports, Reply, Signal, TIMEOUT, poll, ringkv_command, wait_until};

fn start(nodes: usize) -> Cluster {
    Cluster::start(&Layout {
        server: "http = '127.0.0.1:0'\nhttp_anonymous_kv = true".to_owned(),
        read_quorum: nodes.min(2),
        ..Layout::of(nodes)
    })
}

/// A client of a node's HTTP port.
struct Http {
    address: String,
    /// A header for every request.
    header: String,
}

impl Http {
    fn of(node: &NodeProcess) -> Self {
        let Reply::Array(setting) = node.client().ask(&["CONFIG", "GET", "http"]) else { panic!("no setting") };
        Self { address: setting[1].text(), header: "Host: localhost".to_owned() }
    }

    fn with(&self, header: &str) -> Self {
        Self { address: self.address.clone(), header: header.to_owned() }
    }

    fn as_user(&self, credentials: &str) -> Self {
        self.with(&format!("Authorization: Basic {}", BASE64_STANDARD.encode(credentials)))
    }

    /// The status and the body of the response.
    fn request(&self, target: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head =
            format!("{target} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n{}", body.len(), self.header);
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    fn get(&self, path: &str) -> (u16, String) {
        self.request(&format!("GET {path}"), "")
    }

    fn kv(&self, operation: &str, body: &str) -> (u16, Value) {
        let (status, body) = self.request(&format!("POST /kv/{operation}"), body);
        (status, serde_json::from_str(&body).unwrap())
    }

    fn overview(&self) -> Value {
        serde_json::from_str(&self.get("/overview").1).unwrap()
    }
}

#[test]
fn any_node_serves_any_key_as_text_or_bytes() {
    let cluster = start(4);
    let (first, last, ok) = (Http::of(cluster.node(0)), Http::of(cluster.node(3)), (200, json!({ "ok": true })));
    for key in "abcdefgh".chars() {
        let named = json!({ "key": key }).to_string();
        assert_eq!(first.kv("set", &json!({ "key": key, "value": "grün\r\n" }).to_string()), ok);
        assert_eq!(last.kv("get", &named), (200, json!({ "value": "grün\r\n" })));
        assert_eq!(last.kv("delete", &named), ok);
        assert_eq!(first.kv("get", &named), (404, json!({ "error": "not found" })));
    }
    assert_eq!(first.kv("set", r#"{"key":"k","value":"/wA=","encoding":"base64","ttl":1000}"#), ok);
    let bytes = json!({ "value": "/wA=", "encoding": "base64" });
    assert_eq!(last.kv("get", r#"{"key":"aw==","key_encoding":"base64"}"#), (200, bytes));
    let mut client = cluster.node(1).client();
    assert_eq!(client.ask(&["STRLEN", "k"]), Reply::Integer(2));
    assert!(matches!(client.ask(&["TTL", "k"]), Reply::Integer(800..=1000)));
}

#[test]
fn a_node_that_closes_connections_without_a_quorum_still_explains_it_over_http() {
    let mut cluster = start(2);
    assert_eq!(cluster.node(0).client().ask(&["CONFIG", "SET", "quorum-errors", "close"]), Reply::ok());
    cluster.kill(1);
    let (status, body) = Http::of(cluster.node(0)).kv("get", r#"{"key":"k"}"#);
    assert_eq!(status, 503);
    assert!(body.to_string().contains("NOQUORUM"), "{body}");
}

#[test]
fn bad_requests_are_explained_and_change_nothing() {
    let cluster = start(1);
    let http = Http::of(cluster.node(0));
    let mut client = cluster.node(0).client();
    for (body, part) in [
        ("", "key required"),
        (r#"{"key":"","value":"v"}"#, "key required"),
        (r#"{"key":"k"}"#, "value required"),
        (r#"["k","v"]"#, "object"),
        (r#"{"key":"k","value":1}"#, "expected a string"),
        (r#"{"key":"k","value":"v","expire":1}"#, "`ttl`"),
        (r#"{"key":"k","value":"v","ttl":0}"#, "nonzero"),
        (r#"{"key":"k","value":"v","ttl":18446744073709551615}"#, "years"),
        (r#"{"key":"k","value":"v","db":16}"#, "below 16"),
        (r#"{"key":"k","value":"?","encoding":"base64"}"#, "not base64"),
    ] {
        let (status, error) = http.request("POST /kv/set", body);
        assert!(status == 400 && error.contains(part), "{body}: {status} {error}");
    }
    let large = "x".repeat(5 << 20);
    assert_eq!((http.kv("set", &large).0, http.get("/kv/set").0, http.get("/nothing").0), (413, 405, 404));
    for header in ["Origin: http://other.example", "Sec-Fetch-Site: cross-site", "Host: other.example"] {
        assert_eq!(http.with(header).kv("set", r#"{"key":"k","value":"v"}"#).0, 403, "{header}");
    }
    assert_eq!(client.ask(&["DBSIZE"]), Reply::Integer(0));
    client.ask(&["SET", "k", &large]);
    let (status, error) = http.request("POST /kv/get", r#"{"key":"k"}"#);
    assert!(status == 500 && error.contains("Redis client"), "{status}");
}

#[test]
fn with_a_tag_only_its_replicas_are_ready() {
    let cluster = start(5);
    let statuses = |query| {
        (0..5).map(|node| Http::of(cluster.node(node)).get(&format!("/health/ready?{query}")).0).collect::<Vec<_>>()
    };
    wait_until("three nodes are ready", || statuses("tag=mail").iter().filter(|&&status| status == 200).count() == 3);
    assert_eq!(statuses("other=1&tag=%7Bmail%7D"), statuses("tag=mail"));
    assert_eq!([statuses("tag="), statuses("tag=%"), statuses("other=1")], [[400; 5], [400; 5], [200; 5]]);
}

#[test]
fn all_but_the_health_checks_need_the_password() {
    let cluster = start(1);
    let http = Http::of(cluster.node(0));
    cluster.node(0).client().ask(&["CONFIG", "SET", "requirepass", "open:sesame"]);
    let statuses = |http: Http| ["/", "/metrics", "/overview", "/health/ready"].map(|path| http.get(path).0);
    for header in ["Accept: */*", "Authorization: Bearer wrong", "Authorization: Basic ?"] {
        assert_eq!(statuses(http.with(header)), [401, 401, 401, 200], "{header}");
        assert_eq!(http.with(header).kv("get", r#"{"key":"k"}"#).0, 401);
    }
    assert_eq!(statuses(http.with("Authorization: Bearer open:sesame")), [200; 4]);
    assert_eq!(statuses(http.as_user("default:open:sesame")), [200; 4]);
    assert_eq!(statuses(http.as_user(":open:sesame")), [200; 4]);
}

#[test]
fn by_default_keys_are_served_only_to_a_user_with_a_password() {
    let cluster = Cluster::start(&Layout { server: "http = '127.0.0.1:0'".to_owned(), ..Layout::of(1) });
    let (http, mut client) = (Http::of(cluster.node(0)), cluster.node(0).client());
    for (name, password) in [("open", "nopass"), ("app", ">sesame")] {
        assert_eq!(client.ask(&["ACL", "SETUSER", name, "on", password, "~*", "+@all"]), Reply::ok());
    }
    for http in [http.with("Accept: */*"), http.with("Authorization: Bearer any"), http.as_user("open:any")] {
        assert_eq!(["get", "set", "delete"].map(|operation| http.kv(operation, r#"{"key":"k"}"#).0), [403; 3]);
        assert_eq!(http.get("/metrics").0, 200);
    }
    assert_eq!(http.as_user("app:sesame").kv("set", r#"{"key":"k","value":"v"}"#).0, 200);
}

#[test]
fn users_have_their_permissions_and_databases() {
    let cluster = start(1);
    let (app, mut client) = (Http::of(cluster.node(0)).as_user("app:sesame"), cluster.node(0).client());
    assert_eq!(client.ask(&["ACL", "SETUSER", "app", "on", ">sesame", "~app:*", "+set", "+select"]), Reply::ok());
    assert_eq!(app.kv("set", r#"{"key":"app:1","value":"v","db":3}"#).0, 200);
    assert_eq!(app.kv("set", r#"{"key":"other","value":"v"}"#).0, 403);
    assert_eq!([app.kv("get", r#"{"key":"app:1"}"#).0, app.get("/metrics").0, app.get("/overview").0], [403; 3]);
    client.ask(&["ACL", "SETUSER", "app", "+info"]);
    assert!(app.get("/metrics").1.contains(r#"redis_db_keys{db="db3"} 1"#));
    assert_eq!(app.overview()["activity"].get("tables"), Some(&Value::Null));
}

#[test]
fn the_names_that_other_nodes_report_are_shown_only_with_the_slow_log() {
    let cluster = start(2);
    let (app, mut client) = (Http::of(cluster.node(0)).as_user("app:sesame"), cluster.node(1).client());
    assert_eq!(client.ask(&["ACL", "SETUSER", "app", "on", ">sesame"]), Reply::ok());
    assert_eq!(app.get("/history").0, 403);
    client.ask(&["ACL", "SETUSER", "app", "+info"]);
    client.ask(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    client.ask(&["SET", "confidential", "v"]);
    assert!(Http::of(cluster.node(0)).overview().to_string().contains("confidential"));
    assert!(!app.overview().to_string().contains("confidential"));
    assert_eq!(serde_json::from_str::<Vec<Value>>(&app.get("/history").1).unwrap().len(), 2);
    assert!(app.get("/metrics").1.contains(r#"ringkv_phase_seconds_total{phase="peer"}"#));
}

#[test]
fn a_lost_quorum_shows_everywhere() {
    let mut cluster = start(3);
    let (http, write) = (Http::of(cluster.node(0)), r#"{"key":"k","value":"v"}"#);
    let assert_metrics = |lines: &[&str]| {
        let (_, metrics) = http.get("/metrics");
        assert!(lines.iter().all(|line| metrics.contains(&format!("\n{line}\n"))), "{metrics}");
    };
    assert_eq!(http.kv("set", write).0, 200);
    assert_metrics(&[
        "ringkv_ready 1",
        r#"ringkv_slow{cause="disk"} 0"#,
        r#"ringkv_delay_seconds{cause="disk"} 0"#,
        r#"ringkv_peer_slow{peer="node-2"} 0"#,
        r#"redis_db_keys{db="db0"} 1"#,
        r#"redis_commands_total{cmd="set"} 1"#,
        r#"redis_commands_latencies_usec_bucket{cmd="set",le="+Inf"} 1"#,
    ]);
    wait_until("a peer reports its key", || http.overview()["nodes"][2]["keys"] == 1);
    cluster.kill(1);
    cluster.kill(2);
    wait_until("the node is not ready", || http.get("/health/ready").0 == 503);
    assert_eq!((http.kv("set", write).0, http.get("/health/live").0), (503, 200));
    assert_metrics(&[
        "ringkv_ready 0",
        r#"ringkv_peer_up{peer="node-2"} 0"#,
        r#"ringkv_quorum_failures_total{outcome="refused"} 1"#,
    ]);
    wait_until("the verdict changes", || http.overview()["verdict"] == "unavailable");
}

#[test]
fn a_full_node_shows_everywhere() {
    let cluster = start(1);
    let (http, write) = (Http::of(cluster.node(0)), r#"{"key":"k","value":"v"}"#);
    assert_eq!(cluster.node(0).client().ask(&["CONFIG", "SET", "maxmemory", "1"]), Reply::ok());
    wait_until("writes are refused", || http.request("POST /kv/set", write).1.contains("OOM"));
    assert_eq!(http.overview()["verdict"], "degraded");
    assert!(http.get("/metrics").1.contains("\nredis_memory_used_dataset_bytes "));
    let status = ringkv_command(None).args(["status", "--timeout", "20000", "--config"]).arg(&cluster.config).output();
    assert!(String::from_utf8_lossy(&status.unwrap().stdout).contains("node-1 is at its maxmemory"));
}

#[test]
fn a_body_may_begin_with_a_byte_order_mark() {
    let cluster = start(1);
    Http::of(cluster.node(0)).request("POST /kv/set", "\u{feff}{\"key\":\"k\",\"value\":\"v\"}");
    assert_eq!(cluster.node(0).client().ask(&["GET", "k"]).text(), "v");
}

#[test]
fn an_unfinished_restore_shows_everywhere() {
    let cluster = start(1);
    let (http, mut client) = (Http::of(cluster.node(0)), cluster.node(0).client());
    for (report, verdict, code) in [(&["RESTORING", "monday"][..], "degraded", 1), (&["RESTORED"], "converged", 0)] {
        assert_eq!(client.ask(&[&["CAPTURE", "REPORT"], report].concat()), Reply::ok());
        wait_until("the dashboard has the verdict", || http.overview()["verdict"] == verdict);
        assert!(http.get("/metrics").1.contains(&format!("\nringkv_restore_unfinished {code}\n")));
        let status = ringkv_command(None)
            .args(["status", "--timeout", "20000", "--config"])
            .arg(&cluster.config)
            .output()
            .unwrap();
        let is_named = String::from_utf8_lossy(&status.stdout).contains("the restore of monday is unfinished");
        assert_eq!((status.status.code(), is_named), (Some(code), code == 1));
    }
}

/// The value of a metric without labels.
fn metric(metrics: &str, name: &str) -> f64 {
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in\n{metrics}")).parse().unwrap()
}

#[test]
fn the_alert_on_memory_fires_before_writes_are_refused_whatever_the_limit() {
    let rule = include_str!("../../deploy/prometheus/alerts.yml").split_once("RingkvMemoryNearLimit").unwrap().1;
    let words: Vec<&str> = rule.split_whitespace().map(|word| word.split('{').next().unwrap()).collect();
    let ["expr:", used, "/", limit, ">", threshold, ..] = words[..] else { panic!("{rule}") };
    let cluster = start(1);
    let (http, mut client, value) = (Http::of(cluster.node(0)), cluster.node(0).client(), "x".repeat(1 << 19));
    let mut keys = 0..;
    for maxmemory in ["20mb", "40mb", "64mb"] {
        assert_eq!(client.ask(&["CONFIG", "SET", "maxmemory", maxmemory]), Reply::ok());
        let fires = || {
            let metrics = http.get("/metrics").1;
            metric(&metrics, used) / metric(&metrics, limit) > threshold.parse().unwrap()
        };
        assert!(!fires(), "{maxmemory}");
        while !fires() {
            assert_eq!(client.ask(&["SET", &keys.next().unwrap().to_string(), &value]), Reply::ok(), "{maxmemory}");
        }
        assert!(http.get("/metrics").1.contains("\nringkv_memory_full 0\n"), "{maxmemory}");
    }
}

#[test]
fn a_join_has_come_equally_far_everywhere() {
    let (cluster, ports) = (start(3), Ports::reserve(1));
    let (http, mut client, port) = (Http::of(cluster.node(0)), cluster.node(0).client(), cluster.ports[0]);
    let value = "x".repeat(4000);
    (0..1000).for_each(|key| assert_eq!(client.ask(&["SET", &key.to_string(), &value]), Reply::ok()));
    run(port, "set move_rate=100kb").unwrap();
    let fourth = spawn(&cluster, "join", "node-4", ports.numbers[0]);
    wait_until("the node listens", || fourth.try_info().is_some());
    wait_until("some slots are copied", || {
        fourth.info("topology_copied_percent").is_some_and(|percent| percent != "0")
    });
    run(port, "set move_rate=1kb").unwrap();
    wait_until("all show the same", || {
        let copied = format!("node-4 has copied {} %", fourth.info("topology_copied_percent").unwrap());
        let status = ringkv_command(None)
            .args(["status", "--json", "--timeout", "20000", "--config"])
            .arg(&cluster.config)
            .output();
        let (status, overview) = (serde_json::from_slice::<Value>(&status.unwrap().stdout).unwrap(), http.overview());
        client.ask(&["CLUSTER", "PROGRESS"]).text().contains(&copied)
            && [&status, &overview].iter().all(|shown| {
                shown["verdict"] == "changing"
                    && format!("node-4 has copied {} %", shown["nodes"][3]["sync_percent"]) == copied
                    && [&shown["reason"], &shown["change"]].iter().all(|text| text.to_string().contains(&copied))
            })
    });
}

#[test]
fn silent_connections_keep_neither_requests_nor_the_stop_waiting() {
    let mut cluster = start(1);
    let http = Http::of(cluster.node(0));
    let _silent: Vec<_> = (0..=HTTP_CONNECTIONS_MAX).map(|_| TcpStream::connect(&http.address).unwrap()).collect();
    assert_eq!(http.get("/metrics").0, 200);
    let mut node = cluster.detach(0);
    node.signal(Signal::Terminate);
    assert!(node.wait_for_exit(TIMEOUT).success());
    assert!(!node.log().contains("not all ended"));
}

#[test]
fn systemd_is_told_of_the_start_and_the_stop() {
    let cluster = Cluster::configure(Layout::of(1));
    let path = cluster.config.with_file_name("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let expect = |event: &str| {
        poll(event, TIMEOUT, || {
            let mut message = [0; 512];
            socket.recv(&mut message).unwrap();
            message.starts_with(event.as_bytes()).then_some(())
        });
    };
    let mut command = ringkv_command(None);
    command.args(["--supervised", "systemd"]).env("NOTIFY_SOCKET", &path);
    let node = NodeProcess::spawn_with(command, &cluster.config, "node-1", cluster.ports[0]);
    expect("READY=1\n");
    assert_eq!(node.client().ask(&["PING"]).text(), "PONG");
    expect("WATCHDOG=1\nSTATUS=Ready");
    node.signal(Signal::Terminate);
    expect("STOPPING=1\n");
}

#[test]
fn only_a_user_with_config_get_sees_the_values_of_settings() {
    let cluster = start(3);
    let mut client = cluster.node(2).client();
    assert_eq!(client.ask(&["CONFIG", "SET", "timeout", "900", "LOCAL"]), Reply::ok());
    assert_eq!(client.ask(&["ACL", "SETUSER", "app", "on", ">sesame", "+info"]), Reply::ok());
    assert!(client.ask(&["INFO", "settings"]).text().contains("setting_timeout:900"));
    assert_eq!(client.ask(&["AUTH", "app", "sesame"]), Reply::ok());
    assert!(!client.ask(&["INFO", "everything"]).text().contains("setting_timeout"));

    let http = Http::of(cluster.node(0));
    wait_until("the difference is shown", || http.get("/overview").1.contains("timeout differs"));
    let (status, overview) = http.as_user("app:sesame").get("/overview");
    assert!(status == 200 && !overview.contains("timeout differs"), "{overview}");
}
