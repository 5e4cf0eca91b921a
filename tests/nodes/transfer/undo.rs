//! Finding a mistake with `restore --list`, and undoing it with `ringkv undo` while the cluster serves.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use ringkv_base::time::WallClock;

use super::bank::Bank;
use super::continuous::{SAMPLE, begin, increments, next_moment};
use super::setup::{Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require, ringkv_command, wait_until};

const USERS: usize = 600;
/// Reads all that the keys of the first test have, apart from the numbered ones.
const READS: [&str; 9] = [
    "PEXPIRETIME user:lasting",
    "HGET user:hash field",
    "SCARD user:set",
    "LRANGE user:list 0 -1",
    "XLEN user:stream",
    "EXISTS user:new",
    "FT.SEARCH users before LIMIT 0 0",
    "SELECT 3",
    "GET user:other",
];

fn set_users(port: u16, value: &str) {
    let pairs: Vec<String> = (0..USERS).map(|number| format!("user:{number} {value}")).collect();
    ask(port, &format!("MSET {}", pairs.join(" ")));
}

fn users_with(port: u16, value: &str) -> usize {
    let replies = run(port, &(0..USERS).map(|number| format!("GET user:{number}")).collect::<Vec<_>>());
    replies.iter().filter(|reply| **reply == Reply::bulk(value)).count()
}

fn list(store: &Path, options: &str) -> Transfer {
    Transfer::start_in(&[], &format!("restore --from {} --list {options}", store.display()))
}

/// The names that are not mended go to the file `left` in the store.
fn undo(store: &Path, options: &str, port: u16) -> Transfer {
    let store = store.display();
    Transfer::start(&format!("undo --from {store} --not-undone {store}/left {options}"), port)
}

/// The time a millisecond from now, once that has come.
fn present_time() -> String {
    let time = WallClock::System.now().0 + 1;
    wait_until("the millisecond is over", || WallClock::System.now().0 > time);
    chrono::DateTime::from_timestamp_millis(time.cast_signed()).unwrap().format("%FT%T%.3fZ").to_string()
}

/// A cluster with a continuous backup, and a mistake between two of its moments.
struct Mistake {
    store: tempfile::TempDir,
    port: u16,
    times: String,
    _backup: Transfer,
    _cluster: Cluster,
}

impl Mistake {
    fn new(before: &[&str], mistake: &[&str]) -> Self {
        Self::in_cluster(&Layout::of(3), before, mistake)
    }

    fn in_cluster(layout: &Layout, before: &[&str], mistake: &[&str]) -> Self {
        let store = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(layout);
        let port = cluster.ports[0];
        run(port, before);
        let backup = begin(&format!("--to {}", store.path().display()), port);
        let good = next_moment(store.path());
        run(port, mistake);
        let times = format!("--at {good} --changed-until {}", next_moment(store.path()));
        Self { store, port, times, _backup: backup, _cluster: cluster }
    }

    fn undo(&self, options: &str) -> Transfer {
        undo(self.store.path(), &format!("{} --yes {options}", self.times), self.port)
    }

    fn replies(&self, commands: &[&str]) -> Vec<String> {
        let text = |reply: &Reply| match reply {
            Reply::Integer(number) => number.to_string(),
            other => other.text(),
        };
        run(self.port, commands).iter().map(text).collect()
    }
}

#[test]
fn renewals_polls_and_later_writes_of_other_members_stay() {
    let mistake = Mistake::new(
        &[
            "SET session good EX 900",
            "SET logged-out good",
            "HSET user mail good age 1 visits 1",
            "HEXPIREAT user 9000000000 FIELDS 1 mail",
            "SADD tags a b",
            "ZADD ranks 0.1 a inf b",
            "XADD events 1-0 a b",
            "XGROUP CREATE events workers $",
        ],
        &[
            "MSET session bad logged-out bad",
            "HSET user mail bad age 0 added 1",
            "EXPIRE user 9999",
            "SREM tags a",
            "ZADD ranks 0.3 a -inf b",
            "XTRIM events MAXLEN 0",
        ],
    );
    let later = [
        "EXPIREAT session 9000000000",
        "DEL logged-out",
        "HSET user age 2 visits 2",
        "SADD tags c",
        "XREADGROUP GROUP workers idle STREAMS events >",
    ];
    run(mistake.port, &later);

    // Another client keeps one of the collections busy.
    let is_done = AtomicBool::new(false);
    let increments = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut client = RawClient::connect(mistake.port);
            let replies = std::iter::repeat_with(|| client.ask(&["ZINCRBY", "ranks", "1", "c"]));
            replies.take_while(|_| !is_done.load(Ordering::Relaxed)).count() + 1
        });
        let mut undo = mistake.undo("--match *");
        undo.exit_code();
        is_done.store(true, Ordering::Relaxed);
        undo.expect(1, "members that were written again later, and are left alone: 1 key, such as key 'user'");
        writer.join().unwrap().to_string()
    });

    let session = mistake.replies(&["GET session", "EXPIRETIME session", "EXISTS logged-out", "XLEN events"]);
    assert_eq!(session, ["good", "9000000000", "0", "1"]);
    let user = mistake.replies(&["HGET user mail", "HGET user age", "HGET user visits", "HLEN user", "TTL user"]);
    assert_eq!(user, ["good", "2", "2", "3", "-1"]);
    assert_eq!(ask(mistake.port, "HEXPIRETIME user FIELDS 1 mail"), Reply::Array(vec![Reply::Integer(9_000_000_000)]));
    let sets = mistake.replies(&["SCARD tags", "ZSCORE ranks a", "ZSCORE ranks b", "ZSCORE ranks c"]);
    assert_eq!(sets, ["3", "0.1", "inf", &increments]);
}

#[test]
fn collections_with_more_edits_than_one_script_takes_are_undone_beside_small_ones() {
    let fill = |value: &str| {
        [("a", 1), ("b", 255), ("c", 700), ("d", 2)].map(|(key, count)| {
            let pairs: Vec<String> = (0..count).map(|field| format!("{field} {value}{field}")).collect();
            format!("HSET {key} {}", pairs.join(" "))
        })
    };
    let [before, mistake] = ["good", "bad"].map(fill);
    let mistake = Mistake::new(&before.each_ref().map(String::as_str), &mistake.each_ref().map(String::as_str));
    mistake.undo("--match *").expect(0, "Put back 4 keys");
    let replies = mistake.replies(&["HGET a 0", "HGET b 254", "HGET c 0", "HGET c 699", "HGET d 1"]);
    assert_eq!(replies, ["good0", "good254", "good0", "good699", "good1"]);
    mistake.undo("--match *").expect(0, "There is nothing to put back");
}

#[test]
fn keys_of_different_replicas_are_undone_even_where_no_transaction_spans_nodes() {
    let fill = |value: &str| -> Vec<String> {
        (0..20).flat_map(|key| [format!("SET text:{key} {value}"), format!("HSET hash:{key} field {value}")]).collect()
    };
    let [before, mistake] = ["good", "bad"].map(fill);
    let [before, mistake] = [&before, &mistake].map(|commands| commands.iter().map(String::as_str).collect::<Vec<_>>());
    // With one copy, each moment of the backup takes the longest pause, which is half of this timeout.
    let unreplicated = Layout { replication_factor: 1, write_quorum: 1, request_timeout_ms: 1000, ..Layout::of(3) };
    for layout in [Layout::of(5), unreplicated] {
        let mistake = Mistake::in_cluster(&layout, &before, &mistake);
        mistake.undo("--match *").expect(0, "Put back 40 keys");
        for key in 0..20 {
            assert_eq!(mistake.replies(&[&format!("GET text:{key}"), &format!("HGET hash:{key} field")]), ["good"; 2]);
        }
    }
}

#[test]
fn one_field_in_one_database_is_undone_beside_good_writes_of_the_same_keys() {
    let mistake = Mistake::new(
        &["HSET a mail good balance 9", "HSET b mail good balance 1", "SELECT 1", "HSET a mail good"],
        &["HSET a mail bad balance 5", "HSET b mail bad balance 5", "SELECT 1", "HSET a mail new"],
    );
    mistake.undo("--match a --match b --database 0 --field mail").expect(0, "Put back 2 keys");
    let replies = mistake.replies(&["HGET a mail", "HGET b mail", "HGET a balance", "SELECT 1", "HGET a mail"]);
    assert_eq!(replies, ["good", "good", "5", "OK", "new"]);
}

#[test]
fn a_queue_that_is_in_use_again_comes_back_beside_it_and_a_lost_index_is_named() {
    let mistake = Mistake::new(&["RPUSH queue a b", "HSET job data 1", "FT.CREATE jobs SCHEMA data TAG"], &["FLUSHDB"]);
    ask(mistake.port, "RPUSH queue c");
    let mut undo = mistake.undo("--match *");
    undo.expect(1, "left alone: 1 key, such as key 'queue'");
    undo.expect(1, "send FT.CREATE 'jobs' 'SCHEMA' 'data' 'TAG'");
    ask(mistake.port, "FT.CREATE jobs SCHEMA data TAG");
    for text in ["Put back 1 key", "There is nothing to put back"] {
        mistake.undo("--match queue --into old:").expect(0, text);
    }
    ask(mistake.port, "LPOP old:queue");
    mistake.undo("--match queue --into old:").expect(1, "another value has the new name");
    mistake.undo("--match queue --into-database 2").expect(0, "Put back 1 key");
    let replies = mistake.replies(&["HGET job data", "LLEN queue", "LLEN old:queue", "SELECT 2", "LLEN queue"]);
    assert_eq!(replies, ["1", "1", "1", "OK", "2"]);
}

#[test]
fn the_times_are_rounded_outward_and_busy_keys_cause_a_warning() {
    let store = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    run(port, &["MSET busy 0 quiet good"]);
    let _backup = begin(&format!("--to {}", store.path().display()), port);
    ask(port, "INCR busy");
    next_moment(store.path());
    let before = present_time();
    run(port, &["INCR busy", "SET quiet bad"]);
    let times = format!("--at {before} --changed-until {}", present_time());
    next_moment(store.path());
    undo(store.path(), &format!("--match * {times} --dry-run"), port)
        .expect(0, "Warning: usually about 1 key of these");
    undo(store.path(), &format!("--match quiet {times} --yes"), port).expect(0, "Usually none of them changes");
    assert_eq!(ask(port, "GET quiet").text(), "good");
    let future = format!("--match * --at {before} --changed-until 2999-01-01T00:00Z");
    undo(store.path(), &future, port).expect(1, "no moment has been stored from 2999");
}

#[test]
fn an_overwritten_prefix_is_found_and_put_back_beside_other_clients() {
    let store = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&Layout::of(5));
    let port = cluster.ports[0];
    let bank = Bank::open(&cluster.ports[1..3]);
    set_users(port, "good");
    let members: Vec<String> = (0..2000).map(|number| format!("m{number}")).collect();
    run(
        port,
        &["SET user:lasting 1 EX 9999", "HSET user:hash field before", "RPUSH user:list a b", "XADD user:stream * a b"],
    );
    run(port, &[&format!("SADD user:set {}", members.join(" ")), "FT.CREATE users PREFIX 1 user: SCHEMA field TEXT"]);
    run(port, &["SET user:untouched 1", "SELECT 3", "SET user:other 1"]);
    let mut backup = begin(&format!("--to {}", store.path().display()), port);
    let good = next_moment(store.path());
    let before = run(port, &[&["QUORUM READ 2"][..], &READS].concat());
    set_users(port, "bad");
    run(port, &["PERSIST user:lasting", "HSET user:hash field after", "DEL user:list user:stream", "SREM user:set m1"]);
    run(port, &["SET user:new 1", "SELECT 3", "SET user:other 2"]);
    let bad = next_moment(store.path());
    run(port, &["SET user:7 later", "SET user:untouched later"]);

    list(store.path(), "").expect(0, "changed in 'user:*'");
    let left = store.path().join("left");
    let undo = |options: &str| undo(store.path(), &format!("--match user:* --at {good} {options}"), port);
    let only_mistake = format!("--changed-until {bad}");
    let mut dry_run = undo(&format!("{only_mistake} --dry-run"));
    for line in [
        "to replace: 601 keys",
        "create again: 2 keys",
        "member by member: 2 keys",
        "kept (--delete-created): 1 key\n    key 'user:new'",
        "left alone: 1 key\n    key 'user:7'",
        "changed fields (--field): 'field' in 1 key",
    ] {
        dry_run.expect(0, line);
    }
    let whole = format!("restore --from {} --at {good} --flush-target", store.path().display());
    Transfer::start(&format!("{whole} --dry-run"), port).expect(2, "--dry-run");
    Transfer::start(&format!("{whole} --match user:*"), port).expect(2, "use `ringkv undo`");
    undo(&only_mistake).expect(1, "add --yes");
    assert_eq!(users_with(port, "bad"), USERS - 1);

    undo(&format!("{only_mistake} --delete-created --yes")).expect(1, "Put back 606 keys");
    assert_eq!(fs::read_to_string(&left).unwrap(), "0\twritten again later, and left alone\tuser:7\n");
    assert_eq!(run(port, &[&["QUORUM READ 2"][..], &READS].concat()), before);
    assert_eq!(run(port, &["GET user:7", "GET user:untouched"]), [Reply::bulk("later"), Reply::bulk("later")]);
    undo(&format!("{only_mistake} --exclude user:7 --yes")).expect(0, "There is nothing to put back");
    ask(port, "SET user:newest 1");
    undo("--yes").expect(0, "Put back 2 keys");
    assert_eq!(run(port, &["GET user:7", "EXISTS user:newest"]), [Reply::bulk("good"), Reply::Integer(1)]);

    let transfers = bank.work();
    next_moment(store.path());
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    let copy = Cluster::start(&Layout::of(1));
    Transfer::start(&format!("restore --from {}", store.path().display()), copy.ports[0])
        .expect(0, "The cluster serves");
    bank.audit(copy.ports[0], transfers);
    bank.close();
}

#[test]
fn a_key_that_changes_after_it_was_counted_is_left_alone() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&Layout::of(3));
    let [first, port, _] = cluster.ports[..] else { panic!("there are three nodes") };
    set_users(port, "good");
    Transfer::start(&format!("backup --to {} --keep 1 --max-pause 2000", store.path().display()), port)
        .expect(0, "Wrote");
    set_users(port, "bad");
    let from = store.path().display();
    let arguments = format!("undo --from {from} --match user:* --not-undone {from}/left --addr 127.0.0.1:{first}");
    let mut command = ringkv_command(None);
    command.args(arguments.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut restore = command.spawn().unwrap();
    let mut said = BufReader::new(restore.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.any(|line| line.contains("Put back 600 keys?")));
    ask(port, "SET user:300 meanwhile");
    // The node that it uses dies, too.
    cluster.kill(0);
    restore.stdin.take().unwrap().write_all(b"yes\n").unwrap();
    let rest = said.collect::<Vec<_>>().join("\n");
    assert_eq!(restore.wait().unwrap().code(), Some(1), "{rest}");
    assert!(rest.contains("not undone in 1 key") && rest.contains("'user:300'"), "{rest}");
    assert_eq!(run(port, &["QUORUM READ 2", "GET user:300"])[1], Reply::bulk("meanwhile"));
    wait_until("this node has all writes", || users_with(port, "good") == USERS - 1);
}

#[test]
fn a_chain_of_the_last_release_at_a_remote_gives_one_key_back() {
    require!(Rclone);
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    run(port, &["MSET step 9 other 1"]);
    let (second, _) = &increments(Path::new(SAMPLE))[1];
    let restore = |options: &str| Transfer::start(&format!("undo --remote :local:{SAMPLE} --yes {options}"), port);
    restore(&format!("--match ste --at {second}")).expect(1, "no key matches 'ste', neither at");
    restore("--match step --at 2020-01-01T00:00Z").expect(1, "outside of what is kept");
    restore(&format!("--match step --at {second} --changed-until {second}")).expect(2, "has to be later");
    assert_eq!(ask(port, "GET step").text(), "9");
    restore(&format!("--match step --at {second}")).expect(0, "Put back 1 key");
    assert_eq!(run(port, &["GET step", "DBSIZE"]), [Reply::bulk("1"), Reply::Integer(2)]);
}

#[test]
fn the_list_of_one_key_is_its_history() {
    let mut history = list(Path::new(SAMPLE), "--match deleted");
    history.expect(0, "created  changed  deleted");
    let text = history.text();
    let counts = |line: &str| line.split_whitespace().rev().take(3).collect::<String>();
    assert_eq!(text.lines().filter(|line| counts(line) == "100").count(), 1, "{text}");
    list(Path::new(SAMPLE), "--match Deleted*").expect(1, "no key matches 'Deleted*'");
}
