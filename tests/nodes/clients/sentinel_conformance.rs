//! The replies of the Sentinel port, held against those of a real Redis Sentinel, in RESP2 and RESP3.
//!
//! Both sides have two Sentinels and a master without replicas. Replies must have the same bytes, but for ports, ids,
//! times and the server's version, which must have the same form.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use super::sentinel::{ask, wait_for_sentinels};
use crate::conformance::reference::{Mode, Reference};
use crate::harness::{Cluster, Layout, Ports, Program, RawClient, Reply, Requirement, TIMEOUT, wait_until};

/// Fields whose numbers differ from one run to the next.
const VARYING: [&str; 9] = [
    "id",
    "link-pending-commands",
    "last-ping-sent",
    "last-ok-ping-reply",
    "last-ping-reply",
    "last-hello-message",
    "info-refresh",
    "role-reported-time",
    "config-epoch",
];

/// Requests before authentication. Each line is sent on a new connection.
const LOGINS: &str =
    "PING | SENTINEL MASTERS | SUBSCRIBE a | ROLE | GET a | SENTINEL MASTER | HELLO | HELLO 3 | HELLO 4
    AUTH wrong | AUTH other sesame | AUTH a b c | AUTH | PING | AUTH sesame | PING
    AUTH default sesame | AUTH wrong | PING
    HELLO 3 AUTH default wrong | HELLO 3 AUTH default | HELLO 3 AUTH default sesame SETNAME a | CLIENT GETNAME";

/// Requests after it.
const REQUESTS: &str = "PING | ping a | PING a b | ROLE | ROLE a | HELLO | HELLO x | HELLO 2 x | INFO sentinel | INFO nothing
    SENTINEL MASTERS | SENTINEL MASTER cache | SENTINEL SENTINELS cache | SENTINEL REPLICAS cache | sentinel slaves cache
    SENTINEL GET-MASTER-ADDR-BY-NAME cache | SENTINEL MYID | SENTINEL CKQUORUM cache
    SENTINEL GET-MASTER-ADDR-BY-NAME x | SENTINEL MASTER CACHE | SENTINEL SENTINELS x | SENTINEL REPLICAS x
    SENTINEL CKQUORUM x | SENTINEL FAILOVER x
    SENTINEL | SENTINEL x | SENTINEL MASTER | SENTINEL MASTERS x | SENTINEL MYID x | SENTINEL FAILOVER | SENTINEL SLAVES
    CLIENT | CLIENT x | CLIENT GETNAME | CLIENT SETNAME a | CLIENT GETNAME | CLIENT SETNAME 'a b' | CLIENT SETNAME
    CLIENT TRACKING ON OPTIN | CLIENT TRACKING OFF | CLIENT TRACKING x | CLIENT TRACKING | CLIENT NO-EVICT ON
    GET a | SET a b | SELECT 0 | ECHO a | MULTI a
    UNSUBSCRIBE | PUNSUBSCRIBE a | SUBSCRIBE | SUBSCRIBE a b a | PSUBSCRIBE x* | PING | PING a | ROLE | SENTINEL MYID
    SUBSCRIBE a | PSUBSCRIBE b | UNSUBSCRIBE | PUNSUBSCRIBE | ROLE";

/// A Sentinel, and the ports that its replies have.
struct Side {
    sentinel: u16,
    other_sentinel: u16,
    master: u16,
}

impl Side {
    /// The lines of the replies to `requests`, with placeholders for what may differ.
    fn replies(&self, requests: &[&str]) -> Vec<String> {
        // An unknown command is answered in any state, so its name marks the end.
        const END: &str = "-ERR unknown command 'END', with args beginning with: 'x' \r\n";
        let mut stream = TcpStream::connect(("127.0.0.1", self.sentinel)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "{}\r\nEND x\r\n", requests.join("\r\n")).unwrap();
        let (mut text, mut piece) = (String::new(), [0; 4096]);
        while !text.ends_with(END) {
            let count = stream.read(&mut piece).unwrap();
            assert_ne!(count, 0, "closed after {text}");
            text.push_str(str::from_utf8(&piece[..count]).unwrap());
        }
        let lines: Vec<&str> = text.lines().collect();
        (0..lines.len()).map(|index| self.mask(&lines, index)).collect()
    }

    fn mask(&self, lines: &[&str], index: usize) -> String {
        let line = lines[index];
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        let follows_varying = |distance| index.checked_sub(distance).is_some_and(|name| VARYING.contains(&lines[name]));
        match line.split_at_checked(1) {
            Some((kind @ ("$" | "="), length)) if is_number(length) => kind.to_owned(),
            Some((":", number)) if is_number(number) && follows_varying(1) => ":NUMBER".to_owned(),
            _ if is_number(line) && follows_varying(2) => "NUMBER".to_owned(),
            _ if index >= 2 && lines[index - 2] == "version" && line.split('.').all(is_number) => "VERSION".to_owned(),
            _ if line.len() == 40 && line.bytes().all(|byte| byte.is_ascii_hexdigit()) => "ID".to_owned(),
            _ => line.replace(&self.master.to_string(), "MASTER").replace(&self.other_sentinel.to_string(), "OTHER"),
        }
    }

    /// The lines of INFO, without their values but for the mode.
    fn info_fields(&self) -> Vec<String> {
        let field = |line: &str| match line.split_once(':') {
            Some((field, _)) if field != "redis_mode" => field.to_owned(),
            _ => line.to_owned(),
        };
        ask(&mut self.client(), "INFO").text().lines().map(field).collect()
    }

    fn client(&self) -> RawClient {
        let mut client = RawClient::connect(self.sentinel);
        assert_eq!(ask(&mut client, "AUTH sesame"), Reply::ok());
        client
    }
}

/// Starts a master and two Sentinels on `ports`.
fn start_redis(ports: &[u16]) -> (Side, Vec<Program>) {
    let side = Side { master: ports[0], sentinel: ports[1], other_sentinel: ports[2] };
    let start = |port: u16, settings: &str, flags: &[&str]| {
        Program::start(Requirement::Redis7.command(), port, |command, directory| {
            let text = format!("bind 127.0.0.1\nport {port}\n{settings}");
            fs::write(directory.join("redis.conf"), text).unwrap();
            command.arg("redis.conf").args(flags);
        })
    };
    let monitor = format!(
        "requirepass sesame\nsentinel monitor cache 127.0.0.1 {} 1\nsentinel down-after-milliseconds cache 20000\n\
         sentinel failover-timeout cache 20000",
        side.master
    );
    let mut programs = vec![start(side.master, "save ''", &[])];
    programs.extend(ports[1..].iter().map(|&port| start(port, &monitor, &["--sentinel"])));
    wait_until("the real Sentinels know each other and the master", || {
        let replies = side.replies(&["AUTH sesame", "SENTINEL MASTERS", "SENTINEL SENTINELS cache"]);
        replies.iter().filter(|line| *line == "ID").count() == 3 && !replies.concat().contains("disconnected")
    });
    (side, programs)
}

#[test]
fn the_replies_are_those_of_redis_sentinel() {
    let ports = Ports::reserve(3);
    let mut redis =
        Reference::open("sentinel", Mode::from_environment(), Requirement::Redis7, || start_redis(&ports.numbers));
    let server = "sentinel_master_name = 'cache'\nsentinel_requirepass = 'sesame'".to_owned();
    let cluster = Cluster::start(&Layout { sentinels: 2, server, request_timeout_ms: 20_000, ..Layout::of(2) });
    let mut ringkv = Side { sentinel: cluster.sentinel_ports[0], other_sentinel: cluster.sentinel_ports[1], master: 0 };
    let mut client = ringkv.client();
    wait_until("two Sentinels", || ask(&mut client, "SENTINEL CKQUORUM cache").text().starts_with("OK 2"));
    let Reply::Array(address) = ask(&mut client, "SENTINEL GET-MASTER-ADDR-BY-NAME cache") else { panic!("no master") };
    ringkv.master = address[1].text().parse().unwrap();

    for (script, first) in [(LOGINS, "PING"), (REQUESTS, "AUTH sesame"), (REQUESTS, "HELLO 3 AUTH default sesame")] {
        for line in script.lines() {
            let requests: Vec<&str> = [first].into_iter().chain(line.trim().split(" | ")).collect();
            let expected = redis.text(&requests.join(" | "), |(redis, _)| redis.replies(&requests).join("\n"));
            assert_eq!(ringkv.replies(&requests).join("\n"), expected, "{requests:?}");
        }
    }

    let theirs = redis.text("INFO", |(redis, _)| redis.info_fields().join("\n"));
    for field in ringkv.info_fields() {
        assert!(theirs.lines().any(|theirs| theirs.starts_with(&field)), "{field}");
    }
}

#[test]
fn the_master_has_the_role_and_the_run_id_that_its_sentinel_reports() {
    let cluster = Cluster::start(&Layout { sentinels: 1, ..Layout::of(1) });
    wait_for_sentinels(&cluster, 0, 1);
    let role = Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())]);
    assert_eq!(ask(&mut cluster.node(0).client(), "ROLE"), role);
    let fields = ask(&mut RawClient::connect(cluster.sentinel_ports[0]), "SENTINEL MASTER mymaster");
    let run_id = ["runid", &cluster.node(0).info("run_id").unwrap()].map(Reply::bulk);
    assert!(matches!(&fields, Reply::Array(fields) if fields[6..8] == run_id), "{fields:?}");
}
