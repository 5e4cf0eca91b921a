//! Tests of rules, of their stored form, and of merging changes. The conformance cases compare the replies with Redis.

use ringkv_base::config::{AclPubsubDefault, Secret};
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::UserDirectory;

use crate::catalog::table;
use crate::testing::{TestBench, request};

use super::change::UserChange;
use super::rule::RuleSource;
use super::shortcuts::Shortcuts;
use super::user::{User, hash};
use super::{DEFAULT_USER, Permissions, Users};

const OPERATOR: RuleSource = RuleSource::Operator(AclPubsubDefault::ResetChannels);

#[rustfmt::skip]
const RULES: &[&str] = &[
    "on", "off", "reset", "nopass", "resetpass", ">a", ">b\tc\n", "<a", "~*", "~", "~a*", "%R~*", "%W~*", "%R~b)", "%W~a*",
    "resetkeys", "&*", "&a?", "resetchannels", "+@all", "-@all", "+@read", "-@fast", "+@admin", "+get", "-get", "+get|a",
    "+get|a\t+@all", "+config", "-config", "+config|get", "-config|set", "-debug", "+debug|a\n", "(+set ~a) &b)", "()",
    "clearselectors", "skip-sanitize-payload",
];

fn version(time: u64, node: u16) -> Version {
    Version::new(Hlc(time), NodeNumber(node), Incarnation::new(1))
}

/// Applies some random rules, and skips those that are refused.
fn randomized(mut user: User, random: &mut fastrand::Rng) -> User {
    for _ in 0..random.usize(..16) {
        let mut changed = user.clone();
        if changed.apply(RULES[random.usize(..RULES.len())].as_bytes(), OPERATOR).is_ok() {
            user = changed;
        }
    }
    user
}

#[test]
fn a_user_means_the_same_on_another_node_and_in_a_script() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..500 {
        let user = randomized(User::default(), &mut random);
        let line = UserChange { version: version(1, 0), name: b"u".to_vec(), user: Some(user.clone()) }.encode();
        let received = UserChange::decode_all(&line, |_, _| true).unwrap().remove(0).user.unwrap();
        assert_eq!(received.shown_rules(), user.shown_rules());
        let in_script = Permissions::decode(&user.permissions.encode()).unwrap();
        for request in ["get a", "get b)", "set a 1", "incr c", "config get a", "config set a b", "publish ab 1"] {
            let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let spec = table::resolve(args.iter().copied()).unwrap();
            let verdicts = [&user.permissions, &received.permissions, &in_script]
                .map(|permissions| permissions.check(spec, &args, |name| name));
            assert_eq!(verdicts, [verdicts[0]; 3], "{request}: {}", line.escape_ascii());
        }
        assert!(UserChange::decode_all(&line[..random.usize(1..line.len())], |_, _| true).is_err());
    }
}

#[test]
fn nodes_agree_whatever_the_order_of_their_messages_and_their_clocks() {
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (nodes, mut messages) = ([(); 3].map(|()| Users::new(None)), Vec::new());
        for step in 0..20 {
            // No two turns of a node have the same time.
            let (node, name, time) = (random.u16(..3), [random.u8(b'a'..=b'c')], 20 * random.u64(..10) + step);
            let users = &nodes[usize::from(node)];
            users
                .change(&name, version(time, node), |user| Ok(random.bool().then(|| randomized(user, &mut random))))
                .unwrap();
            messages.push(users.changes());
            nodes[random.usize(..3)].merge(&messages[random.usize(..messages.len())]).unwrap();
        }
        let states = nodes.map(|users| {
            random.shuffle(&mut messages);
            messages.iter().try_for_each(|message| users.merge(message)).unwrap();
            users.all().iter().map(|account| (account.name.clone(), account.user.shown_rules())).collect::<Vec<_>>()
        });
        assert!(states[0] == states[1] && states[1] == states[2], "seed {seed}");
    }
}

#[test]
fn a_change_of_permissions_leaves_each_node_its_requirepass() {
    let (open, closed) = (Users::new(None), Users::new(Some(&Secret::new("sesame".to_owned()))));
    let edit = |mut user: User| {
        user.apply(b"-flushall", OPERATOR).unwrap();
        Ok(Some(user))
    };
    open.change(DEFAULT_USER, version(1, 0), edit).unwrap();
    closed.merge(&open.changes()).unwrap();
    let user = &closed.default_account().user;
    assert!(user.accepts(&hash(b"sesame")) && !user.accepts(&hash(b"sesam")));
    assert_eq!(user.shown_rules().join(&b' '), b"on #(hidden) ~* &* +@all -flushall");
    assert_eq!(closed.changes(), open.changes());
}

#[test]
fn a_renewed_deletion_outranks_a_change_that_has_missed_it() {
    let (users, rival) = (Users::new(None), Users::new(None));
    users.change(b"u", version(1, 0), |_| Ok(None)).unwrap();
    rival.change(b"u", version(2, 1), |user| Ok(Some(user))).unwrap();
    users.renew(b"u", version(3, 0));
    users.renew(b"unknown", version(3, 0));
    rival.merge(&users.changes()).unwrap();
    assert_eq!(rival.deleted(), [(b"u".to_vec(), 3)]);
}

#[test]
fn users_are_bounded_but_can_always_be_deleted() {
    let (users, mut large) = (Users::new(None), User::default());
    large.apply(&vec![b'~'; 1 << 20], OPERATOR).unwrap();
    let create = |name: &[u8]| users.change(name, version(1, 0), |_| Ok(Some(large.clone())));
    assert!(create(b"a").is_ok() && create(b"b").is_err() && !users.contains(b"b"));
    users.change(b"a", version(1, 0), |_| Ok(None)).unwrap();
    assert!(create(b"b").is_ok());
}

#[test]
fn the_log_groups_equal_denials_and_is_bounded() {
    let mut bench = TestBench::single_node();
    for number in (0..200).chain([198]) {
        bench.ask(&format!("AUTH user-{number} sesame"));
    }
    let log = bench.ask("ACL LOG 1000");
    assert!(
        log.starts_with("*128\r\n*20\r\n$5\r\ncount\r\n:2\r\n$6\r\nreason\r\n$4\r\nauth\r\n")
            && !log.contains("sesame")
    );
    let first_id = log.split("entry-id\r\n").nth(1).unwrap();
    assert!(first_id.starts_with(":198\r\n$17\r\ntimestamp-created\r\n:1700000000123\r\n"), "{first_id}");
    assert!(bench.ask("INFO stats").contains("acl_access_denied_auth:201\r\nacl_access_denied_cmd:0\r\n"));
    bench.ask("ACL LOG RESET");
    assert_eq!(bench.ask("ACL LOG"), "*0\r\n");
}

#[test]
fn a_shortcut_allows_nothing_that_the_full_check_denies() {
    let (mut random, mut taken) = (fastrand::Rng::with_seed(2), 0);
    for pattern in ["~a*", "%R~a*", "%W~a*", "~abcdefgh*", "~abcdefghi*", "~a?*", "~*"].iter().cycle().take(42) {
        let mut user = User::default();
        ["+@all", pattern].iter().try_for_each(|rule| user.apply(rule.as_bytes(), OPERATOR)).unwrap();
        let permissions = if random.bool() { randomized(user, &mut random) } else { user }.permissions;
        let shortcuts = Shortcuts::of(&permissions.root);
        for key in ["a", "b", "abcdefghi", "abcdefghx", "bbcdefghi"] {
            let requests = request(&format!("any {key} 1 get set store other"));
            let args: Vec<&[u8]> = requests.first().args().collect();
            for spec in table::everything().filter(|spec| shortcuts.allow(spec.id, &requests.first())) {
                assert_eq!(permissions.check(spec, &args, |name| name), Ok(()), "{} {key}: {permissions:?}", spec.name);
                taken += 1;
            }
        }
    }
    assert!(taken > 1_000, "{taken}");
}

#[test]
fn rules_of_later_servers_are_taken_unless_they_would_allow_more() {
    let mut user = User::default();
    let mut apply = |rule: &str| user.apply(rule.as_bytes(), OPERATOR).map_err(|error| error.to_string());
    for rule in
        ["alldbs", "(~a resetchannels alldbs +get)", "+hexpire", "-JSON.SET", "+commandlog|get", "+@bloom", "-@array"]
    {
        assert_eq!(apply(rule), Ok(()), "{rule}");
    }
    for rule in ["db=0,1", "resetdbs", "(db=1 +get)"] {
        assert!(apply(rule).unwrap_err().contains("cannot be limited to some databases"), "{rule}");
    }
    let stored = String::from_utf8(user.stored_rules().join(&b' ')).unwrap();
    assert!(stored.contains("-@all +hexpire -json.set +commandlog|get (") && !stored.contains("dbs"), "{stored}");
}
