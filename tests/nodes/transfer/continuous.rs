//! Continuous backups: going back to a time, a standby, and files that are missing or damaged.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::bank::Bank;
use super::setup::{Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require, wait_until};

/// A chain of 0.5.0. Its four increments have `step` from 0 to 3.
pub(super) const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/nodes/transfer/chain");

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect()
}

fn copy_sample(store: &Path) {
    for file in files_below(Path::new(SAMPLE)) {
        let copy = store.join(file.strip_prefix(SAMPLE).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).and_then(|()| fs::copy(file, &copy)).unwrap();
    }
}

/// The increments in a store with their times, the oldest first.
pub(super) fn increments(store: &Path) -> Vec<(String, PathBuf)> {
    let with_time = |path: PathBuf| {
        Some((path.file_name()?.to_str()?.strip_suffix(".changes")?.rsplit_once('-')?.0.to_owned(), path))
    };
    let mut found: Vec<_> = files_below(store).into_iter().filter_map(with_time).collect();
    found.sort();
    found
}

/// Waits for a moment that begins after the call, and returns its time.
pub(super) fn next_moment(store: &Path) -> String {
    let count = increments(store).len() + 2;
    wait_until("a moment is stored", || increments(store).len() >= count);
    increments(store).pop().unwrap().0
}

pub(super) fn begin(options: &str, port: u16) -> Transfer {
    let mut backup = Transfer::start(&format!("backup {options} --keep 1 --every 1 --max-pause 2000"), port);
    backup.wait_for("Stored the moment");
    backup
}

fn error_of(reply: Reply) -> String {
    let Reply::Error(text) = reply else { panic!("{reply:?} is no error") };
    text
}

/// `to` and `from` name the same store, which lies in `store`.
fn goes_back_to_the_moment_before_a_flush(store: &Path, to: &str, from: &str) {
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    run(port, &["MSET kept 1 deleted 2", "SET lasting 3 EX 9999"]);
    let mut backup = begin(to, port);
    run(port, &["DEL deleted", "PERSIST lasting", "HSET doc title word", "FT.CREATE docs SCHEMA title TEXT"]);
    run(
        port,
        &["CLUSTER SET databases 32", "ACL SETUSER app on >sesame ~* +get (+set ~own)", "SELECT 20", "RPUSH list a b"],
    );
    let time = next_moment(store);
    run(port, &["FLUSHALL", "SET later 1"]);
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    for file in files_below(store).iter().filter(|file| !file.ends_with("keys.json")) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{}", file.display());
    }
    Transfer::start_in(&[], &format!("restore {from} --list")).expect(0, "  4  ");
    Transfer::start(&format!("restore {from} --at {time}"), port).expect(1, "--flush-target");

    let other = Cluster::start(&Layout::of(3));
    for port in [port, other.ports[0]] {
        let mut waiting = RawClient::connect(port);
        waiting.send("BLPOP absent 0\r\n");
        Transfer::start(&format!("restore {from} --at {time} --flush-target"), port).expect(0, "with 4 keys");
        assert!(error_of(waiting.reply()).starts_with("UNBLOCKED"));
        let replies = run(
            port,
            &["EXISTS deleted later", "TTL lasting", "FT.SEARCH docs word LIMIT 0 0", "SELECT 20", "LLEN list"],
        );
        assert_eq!(
            replies,
            [
                Reply::Integer(0),
                Reply::Integer(-1),
                Reply::Array(vec![Reply::Integer(1)]),
                Reply::ok(),
                Reply::Integer(2)
            ]
        );
        assert_eq!(run(port, &["AUTH app sesame", "SET own 1", "GET kept"])[2].text(), "1");
    }

    // Of two chains that began before the time to keep, only the later one reaches into it.
    for year in ["2020", "2021"] {
        let mut names = fs::read_dir(store).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let name = names.find(|name| name.starts_with('2') && !name.starts_with("2020")).unwrap();
        fs::rename(store.join(&name), store.join(format!("{year}-01-01{}", &name[10..]))).unwrap();
        let mut backup = begin(to, port);
        backup.interrupt();
        backup.expect(0, "Stored the last moment");
    }
    let mut years: Vec<_> = fs::read_dir(store)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy()[..4].to_owned())
        .collect();
    years.sort();
    assert!(years.len() == 2 && years[0] == "2021", "{years:?}");
}

#[test]
fn a_directory_has_the_moment_before_a_flush() {
    let store = tempfile::tempdir().unwrap();
    let path = store.path().display();
    goes_back_to_the_moment_before_a_flush(store.path(), &format!("--to {path}"), &format!("--from {path}"));
}

#[test]
fn a_remote_has_the_moment_before_a_flush() {
    require!(Rclone);
    let store = tempfile::tempdir().unwrap();
    let remote = format!("--remote :local:{}", store.path().display());
    goes_back_to_the_moment_before_a_flush(store.path(), &remote, &remote);
}

#[test]
fn a_standby_follows_across_a_kill_and_further_bases_and_then_takes_over() {
    let store = tempfile::tempdir().unwrap();
    let restore = format!("restore --from {}", store.path().display());
    let (mut source, standby) = (Cluster::start(&Layout::of(3)), Cluster::start(&Layout::of(3)));
    let (bank, port) = (Bank::open(&source.ports[1..]), standby.ports[0]);
    let mut queued = RawClient::connect(standby.ports[1]);
    assert_eq!([queued.ask(&["MULTI"]), queued.ask(&["SET", "a", "1"])].map(|reply| reply.text()), ["OK", "QUEUED"]);
    let mut backup = begin(&format!("--to {} --base-every 1", store.path().display()), source.ports[0]);
    let mut follower = Transfer::start(&format!("{restore} --follow"), port);
    follower.wait_for("The standby has the moment");
    assert!(error_of(queued.ask(&["EXEC"])).contains("LOADING"));
    for words in
        [&["GET", "a"][..], &["EVAL", "return 1", "0"], &["SCAN", "0"], &["FLUSHALL"], &["CAPTURE", "MOMENT", "100"]]
    {
        assert!(error_of(queued.ask(words)).starts_with("LOADING"), "{words:?}");
    }
    Transfer::start("status", port).wait_for("is a standby, with the state of");

    source.kill(0);
    let bases = backup.text().matches("Wrote and checked").count();
    wait_until("a further base is stored", || backup.text().matches("Wrote and checked").count() > bases);
    let transfers = bank.work();
    ask(source.ports[1], "ACL SETUSER marker");
    follower.wait_for("Applied the user marker");
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    Transfer::start(&restore, port).expect(1, "use `ringkv takeover`");
    let takeover = restore.replacen("restore", "takeover", 1);
    Transfer::start(&takeover, port).expect(0, "The cluster serves");
    Transfer::start(&takeover, port).expect(1, "has taken over already");
    follower.expect(1, "another restore has taken over");
    assert_eq!(follower.text().matches("Loading ").count(), 1, "{}{}", follower.text(), backup.text());
    bank.audit(port, transfers);
    bank.close();
    ask(port, "FLUSHALL");
    Transfer::start(&format!("{restore} --follow"), port).expect(1, "has taken over from these backups");
}

#[test]
fn a_standby_loads_a_new_chain_but_not_that_of_a_cluster_that_has_lost_its_data() {
    let store = tempfile::tempdir().unwrap();
    let [to, restore] = ["--to", "restore --from"].map(|words| format!("{words} {}", store.path().display()));
    let (mut source, standby) = (Cluster::start(&Layout::of(1)), Cluster::start(&Layout::of(1)));
    run(source.ports[0], &["MSET a 1 b 2", "ACL SETUSER former"]);
    let backup = begin(&to, source.ports[0]);
    let mut follower = Transfer::start(&format!("{restore} --follow"), standby.ports[0]);
    follower.wait_for("The standby has the moment");
    drop(backup);
    run(source.ports[0], &["DEL a", "ACL DELUSER former"]);
    let _backup = begin(&to, source.ports[0]);
    follower.wait_for("Applied the deletion of the user former");
    source.kill(0);
    source.spawn(0);
    follower.wait_for("the standby does not follow them");
    Transfer::start(&format!("{restore} --if-new --or-take-over"), standby.ports[0]).expect(0, "with 1 key");
    assert_eq!(ask(standby.ports[0], "GET b").text(), "2");
}

#[test]
fn a_missing_or_damaged_file_restores_nothing_wrong() {
    let store = tempfile::tempdir().unwrap();
    copy_sample(store.path());
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let restore = |options: &str| {
        Transfer::start(&format!("restore --flush-target --from {} {options}", store.path().display()), port)
    };
    let [_, (second, _), (third, file), (_, last)] = &increments(store.path())[..] else {
        panic!("the sample has changed")
    };
    restore("").expect(0, "Applied the user app");
    let replies = run(port, &["GET step", "EXISTS deleted", "FCALL one 0", "FT.INFO docs"]);
    assert_eq!((replies[0].text().as_str(), &replies[1..3]), ("3", &[0, 1].map(Reply::Integer)[..]));
    for time in ["2020-01-01T00:00Z", "2999-01-01T00:00Z"] {
        restore(&format!("--at {time}")).expect(1, "name a time from 2027-");
    }
    restore("--at 2027-01-01T00:00").expect(2, "no time zone");
    Transfer::start(&format!("import {}", file.display()), port).expect(1, "only `ringkv restore` can apply");

    let bytes = fs::read(file).unwrap();
    let mut flipped = bytes.clone();
    flipped[bytes.len() - 10] ^= 1;
    for content in [Some(flipped), Some(bytes[..bytes.len() / 2].to_vec()), Some(fs::read(last).unwrap()), None] {
        content.map_or_else(|| fs::remove_file(file), |content| fs::write(file, content)).unwrap();
        for options in [String::new(), format!("--at {third}")] {
            restore(&options).expect(1, &format!("{}; give that to --at", &second[15..]));
            assert_eq!(ask(port, "GET step").text(), "3");
        }
    }
    restore(&format!("--at {second}")).expect(0, "The cluster serves");
    assert_eq!(ask(port, "GET step").text(), "1");
}

#[test]
fn the_first_site_learns_of_a_takeover_and_serves_again_without_a_loss() {
    let [first_store, second_store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [of_first, of_second] = [&first_store, &second_store].map(|store| store.path().display());
    let sites = [(); 2].map(|()| Cluster::start(&Layout::of(3)));
    let [first, second] = [0, 1].map(|site| sites[site].ports[0]);
    let is_replaced = |port| {
        let mut status = Transfer::start("status", port);
        status.exit_code();
        status.text().contains("a standby has taken over")
    };
    let stop = |mut backup: Transfer| {
        backup.interrupt();
        backup.expect(0, "Stored the last moment");
    };
    let follow = |store: &dyn std::fmt::Display, options: &str, port| {
        Transfer::start(&format!("restore --from {store} --follow {options}"), port)
    };
    ask(first, "SET total 1");
    follow(&of_second, "--flush-target", first).expect(1, "has no sound backup yet");
    let backup = begin(&format!("--to {of_first}"), first);
    let mut follower = follow(&of_first, "--if-new", second);
    follower.wait_for("The standby has the moment");
    Transfer::start(&format!("takeover --from {of_first}"), second).expect(0, "The cluster serves");
    assert_eq!(follower.exit_code(), Some(1));
    follow(&of_first, "--if-new", second).expect(0, "not made a standby");
    ask(first, "SET stray 1");
    stop(backup);
    assert!(is_replaced(first) && !is_replaced(second));
    stop(begin(&format!("--to {of_first}"), first));
    assert!(is_replaced(first));

    // Each site is the standby of the other in turn, and the second one has been that before.
    let turns = [(second, &of_second, first), (first, &of_first, second)];
    for (total, (serving, store, standby)) in (2..).zip(turns) {
        let backup = begin(&format!("--to {store}"), serving);
        assert!(!is_replaced(serving));
        follow(store, "", standby).expect(1, "add --flush-target");
        follow(store, "--flush-target", serving).expect(1, "is its own");
        let mut follower = follow(store, "--flush-target", standby);
        follower.wait_for("The standby has the moment");
        assert!(error_of(RawClient::connect(standby).ask(&["GET", "total"])).starts_with("LOADING"));
        assert!(!ask(standby, "INFO persistence").text().contains("last_backup_age_seconds"));
        assert_eq!(ask(serving, "INCR total"), Reply::Integer(total));
        stop(backup);
        Transfer::start(&format!("takeover --from {store}"), standby).expect(0, "The cluster serves");
        let replies = run(standby, &["QUORUM READ 2", "GET total", "EXISTS stray"]);
        assert_eq!(replies[1..], [Reply::bulk(&total.to_string()), Reply::Integer(0)]);
        ask(serving, "SET stray 1");
    }
}

#[test]
fn a_standby_fetches_no_file_again_behind_a_missing_one() {
    require!(Rclone);
    let store = tempfile::tempdir().unwrap();
    copy_sample(store.path());
    let [_, (_, missing), (_, next), _] = &increments(store.path())[..] else { panic!("the sample has changed") };
    let saved = fs::read(missing).unwrap();
    fs::remove_file(missing).unwrap();
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let arguments = format!("restore --follow --remote :local:{} --addr 127.0.0.1:{port}", store.path().display());
    let mut follower = Transfer::start_in(&[("RCLONE_VERBOSE", "2")], &arguments);
    follower.wait_for("the standby waits");
    let count = |text: &str| follower.text().lines().filter(|line| line.contains(text)).count();
    let looks = count("\"lsf\"");
    wait_until("it has looked again", || count("\"lsf\"") >= looks + 6);
    let name = next.file_name().unwrap().to_str().unwrap();
    assert!((1..=2).contains(&count(&format!("{name}: Copied"))), "{}", follower.text());
    assert_eq!(count("not found - using defaults"), 0);
    let position = || ask(port, "CAPTURE RESTORE POSITION");
    let before = position();
    let partial = store.path().join("partial");
    fs::write(&partial, saved).and_then(|()| fs::rename(&partial, missing)).unwrap();
    wait_until("it goes on", || position() != before);
    follower.interrupt();
    follower.expect(0, "stays a standby");
}

#[test]
fn the_warning_of_a_drop_ends_when_the_keys_are_back() {
    let store = tempfile::tempdir().unwrap();
    let to = format!("--to {}", store.path().display());
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let fill = || run(port, &(0..200).map(|number| format!("SET k{number} 1")).collect::<Vec<_>>());
    let warns = || ask(port, "INFO persistence").text().contains("last_backup_shrunk:1");
    fill();
    let mut backup = begin(&to, port);
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    run(port, &["FLUSHALL", "SET new 1"]);
    let mut backup = begin(&to, port);
    assert!(warns());
    fill();
    wait_until("the warning ends", || !warns());
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    let mut restore = Transfer::start(&format!("restore --flush-target --from {}", store.path().display()), port);
    restore.expect(0, "with 201 keys");
    assert!(!restore.text().contains("dropped"), "{}", restore.text());
}

#[test]
fn a_whole_backup_brings_users_and_settings_and_locks_nobody_out() {
    let directory = tempfile::tempdir().unwrap();
    let (source, target) = (Cluster::start(&Layout::of(1)), Cluster::start(&Layout::of(1)));
    let port = target.ports[0];
    run(
        source.ports[0],
        &[
            "SET k v",
            "CLUSTER SET timeout 77",
            "ACL SETUSER admin on >old +@all ~*",
            "ACL SETUSER app on >sesame +get ~*",
            "ACL SETUSER default off",
        ],
    );
    Transfer::start(
        &format!("backup --user admin --password old --to {}", directory.path().display()),
        source.ports[0],
    )
    .expect(0, "1 key");
    ask(port, "ACL SETUSER admin on >new +@all ~*");
    let mut restore =
        Transfer::start(&format!("restore --user admin --password new --from {}", directory.path().display()), port);
    for line in [
        "Applied the setting timeout = \"77\"",
        "Applied the user app",
        "Left out the user admin",
        "Left out the user default",
    ] {
        restore.expect(0, line);
    }
    assert_eq!(run(port, &["GET k", "AUTH admin new", "AUTH app sesame", "GET k"])[3].text(), "v");
}

/// Harms the store of a running backup, which has to notice that and make its newest moment restorable again.
fn takes_a_whole_backup_after(harm: fn(&Path), is_remote: bool, complaint: &str) {
    let (store, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&Layout::of(1)));
    let (path, port) = (store.path().display(), cluster.ports[0]);
    let place = |flag: &str| if is_remote { format!("--remote :local:{path}") } else { format!("{flag} {path}") };
    ask(port, "SET a 1");
    let mut backup = begin(&place("--to"), port);
    next_moment(store.path());
    harm(store.path());
    backup.wait_for(&format!("{complaint}; a whole backup comes next"));
    wait_until("a further base is stored", || backup.text().matches("Wrote and checked").count() == 2);
    ask(port, "SET b 2");
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    assert_eq!(cluster.node(0).info("last_backup_status").as_deref(), Some("ok"));
    Transfer::start(&format!("restore {} --flush-target", place("--from")), port).expect(0, "with 2 keys");
}

fn base_in(store: &Path) -> PathBuf {
    files_below(store).into_iter().find(|file| file.ends_with("dump.rdb")).unwrap()
}

fn cut_short(file: &Path) {
    let bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
}

fn notices_lost_files(is_remote: bool) {
    type Harm = fn(&Path);
    let harms: [(Harm, &str); 5] = [
        (|store| fs::remove_file(base_in(store)).unwrap(), "dump.rdb is gone"),
        (|store| cut_short(&base_in(store)), "bytes"),
        (|store| fs::remove_file(&increments(store)[1].1).unwrap(), ".changes is gone"),
        (|store| cut_short(&increments(store)[0].1), "bytes"),
        (|store| fs::rename(base_in(store).parent().unwrap(), store.join("other")).unwrap(), "dump.rdb is gone"),
    ];
    std::thread::scope(|scope| {
        for (harm, complaint) in harms {
            scope.spawn(move || takes_a_whole_backup_after(harm, is_remote, complaint));
        }
    });
}

#[test]
fn a_backup_notices_that_its_directory_has_lost_a_file() {
    notices_lost_files(false);
}

#[test]
fn a_backup_notices_that_its_remote_has_lost_a_file() {
    require!(Rclone);
    notices_lost_files(true);
}

#[test]
fn the_last_moment_is_restorable_and_each_base_keeps_the_interval_known() {
    let (store, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&Layout::of(1)));
    let (path, port) = (store.path().display(), cluster.ports[0]);
    ask(port, "SET a 1");
    let mut backup = Transfer::start(&format!("backup --to {path} --keep 1 --every 999"), port);
    backup.wait_for("Stored the moment");
    cut_short(&base_in(store.path()));
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    assert_eq!(cluster.node(0).info("backup_interval_seconds").as_deref(), Some("999"));
    Transfer::start(&format!("restore --from {path} --flush-target"), port).expect(0, "with 1 key");
}

#[test]
fn a_backup_that_was_cut_short_displaces_no_good_one() {
    let (store, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&Layout::of(1)));
    let back_up = || Transfer::start(&format!("backup --to {} --keep 2", store.path().display()), cluster.ports[0]);
    ask(cluster.ports[0], "SET a 1");
    back_up().expect(0, "with 1 key");
    let good = base_in(store.path());
    back_up().expect(0, "with 1 key");
    let cut = files_below(store.path()).into_iter().find(|file| file.ends_with("dump.rdb") && *file != good).unwrap();
    cut_short(&cut);
    back_up().expect(0, "cannot be restored");
    assert!(good.exists());
    back_up().expect(0, "Deleted");
    assert!(!good.exists() && !cut.exists());
}
