//! Finding a mistake with `restore --list`, and undoing it with `restore --match` while the cluster serves.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Stdio;

use super::bank::Bank;
use super::continuous::{SAMPLE, begin, increments, next_moment};
use super::setup::{Transfer, ask, run};
use crate::harness::{Cluster, Layout, Reply, require, ringkv_command, wait_until};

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
    let restore = |options: &str| {
        Transfer::start(
            &format!("restore --from {} --match user:* --at {good} {options}", store.path().display()),
            port,
        )
    };
    let only_mistake = format!("--changed-until {bad}");
    let mut dry_run = restore(&format!("{only_mistake} --dry-run"));
    for line in [
        "to replace: 603 keys",
        "create again: 2 keys",
        "to delete: 1 key\n    key 'user:new'",
        "left alone: 1 key\n    key 'user:7'",
    ] {
        dry_run.expect(0, line);
    }
    for flags in ["--dry-run".to_owned(), format!("--changed-until {bad}")] {
        let whole = format!("restore --from {} --at {good} --flush-target {flags}", store.path().display());
        Transfer::start(&whole, port).expect(2, "needs --match");
    }
    restore(&only_mistake).expect(1, "add --yes");
    assert_eq!(users_with(port, "bad"), USERS - 1);

    restore(&format!("{only_mistake} --yes")).expect(0, "Put back 606 keys");
    assert_eq!(run(port, &[&["QUORUM READ 2"][..], &READS].concat()), before);
    assert_eq!(run(port, &["GET user:7", "GET user:untouched"]), [Reply::bulk("later"), Reply::bulk("later")]);
    restore(&format!("{only_mistake} --yes")).expect(0, "There is nothing to put back");
    ask(port, "SET user:newest 1");
    restore("--yes").expect(0, "Put back 3 keys");
    assert_eq!(
        run(port, &["QUORUM READ 2", "GET user:7", "EXISTS user:newest"])[1..],
        [Reply::bulk("good"), Reply::Integer(0)]
    );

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
    let arguments = format!("restore --from {} --match user:* --addr 127.0.0.1:{first}", store.path().display());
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
    assert!(rest.contains("1 key changed meanwhile") && rest.contains("'user:300'"), "{rest}");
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
    let restore = |options: &str| Transfer::start(&format!("restore --remote :local:{SAMPLE} --yes {options}"), port);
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
