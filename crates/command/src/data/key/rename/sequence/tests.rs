//! Moves step by step, with other clients and failures in between.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;
use ringkv_cluster::handler::{Change, CurrentValue, UpdateContext};

use super::*;

const NOW: UnixMs = UnixMs(1000);

/// The values of all keys.
type Keyspace = BTreeMap<Bytes, MovedValue>;

fn content(value: &str, expires_at: Option<u64>) -> MovedValue {
    MovedValue { is_collection: false, value: Bytes::from(value.to_owned()), expires_at: expires_at.map(UnixMs) }
}

fn task(kind: MoveKind) -> Move {
    Move { kind, source: Bytes::from("source"), destination: Bytes::from("destination") }
}

/// A keyspace that contains only the source.
fn keyspace(source: &MovedValue) -> Keyspace {
    Keyspace::from([(Bytes::from("source"), source.clone())])
}

/// Runs an update, as the coordinator does.
fn apply(keyspace: &mut Keyspace, update: &Update) -> Bytes {
    let mut out = Vec::new();
    let changes = {
        let as_held =
            |content: &'_ MovedValue| -> (Bytes, Option<UnixMs>) { (content.value.clone(), content.expires_at) };
        let found: Vec<_> = update.keys.iter().map(|key| keyspace.get(key).map(as_held)).collect();
        let current: Vec<_> = found
            .iter()
            .map(|found| {
                let version = Version::default();
                found.as_ref().map(|(value, expires_at)| CurrentValue {
                    value: ValueRef::String(value),
                    ..CurrentValue::placeholder(*expires_at, version)
                })
            })
            .collect();
        let args: Vec<&[u8]> = update.words().iter().map(|word| &**word).collect();
        let keys: Vec<&[u8]> = update.keys.iter().map(|key| &**key).collect();
        let protocol = update.protocol;
        let mut context = UpdateContext::new(&args, &keys, &current, NOW, protocol, &mut out);
        ringkv_cluster::coordinator::Executor::run(&crate::Commands::default(), None, &mut context, None);
        context.changes
    };
    for (position, change) in changes {
        let key = update.keys[position].clone();
        match change {
            Change::Put { value, expires_at } => {
                let value = Bytes::copy_from_slice(&value.as_ref().as_string().unwrap().to_bytes());
                keyspace.insert(key, MovedValue { value, is_collection: false, expires_at });
            }
            Change::Expire(expires_at) => keyspace.get_mut(&key).unwrap().expires_at = expires_at,
            Change::Edit(_) => panic!("no value is cold"),
            Change::Delete => drop(keyspace.remove(&key)),
        }
    }
    out.into()
}

/// Runs a move. `meanwhile` is what other clients do before each step; steps are counted from 0.
fn run(
    kind: MoveKind,
    number: u64,
    keyspace: &mut Keyspace,
    mut meanwhile: impl FnMut(usize, &mut Keyspace),
) -> String {
    let (mut sequence, mut update) = MoveSequence::begin(task(kind), number);
    for step in 0..100 {
        meanwhile(step, keyspace);
        match sequence.next(apply(keyspace, &update)) {
            NextStep::Update(next) => update = next,
            NextStep::Reply(reply) => return String::from_utf8(reply.to_vec()).unwrap(),
        }
    }
    panic!("a move has an end")
}

fn set(keyspace: &mut Keyspace, key: &'static str, content: MovedValue) {
    keyspace.insert(Bytes::from(key), content);
}

#[test]
fn undisturbed_moves_end_with_the_true_expiry() {
    for expires_at in [None, Some(5000)] {
        let moved = content("v", expires_at);
        for kind in [MoveKind::Rename, MoveKind::RenameNx, MoveKind::Copy { replace: false }] {
            let mut keyspace = keyspace(&moved);
            let reply = run(kind, 77, &mut keyspace, |_, _| {});
            assert_eq!(reply, if kind == MoveKind::Rename { "+OK\r\n" } else { ":1\r\n" });
            assert_eq!(keyspace.get("destination".as_bytes()), Some(&moved));
            assert_eq!(keyspace.contains_key("source".as_bytes()), matches!(kind, MoveKind::Copy { .. }));
        }
    }
}

#[test]
fn a_source_that_changes_before_it_is_deleted_is_moved_as_it_is_then() {
    for kind in [MoveKind::Rename, MoveKind::RenameNx] {
        let mut keyspace = keyspace(&content("old", None));
        run(kind, 1, &mut keyspace, |step, keyspace| {
            if step == 2 {
                set(keyspace, "source", content("new", Some(9000)));
            }
        });
        assert_eq!(keyspace, Keyspace::from([(Bytes::from("destination"), content("new", Some(9000)))]));
    }
}

#[test]
fn a_source_that_never_rests_keeps_its_name() {
    for kind in [MoveKind::Rename, MoveKind::RenameNx] {
        let mut keyspace = keyspace(&content("v", None));
        let reply = run(kind, 1, &mut keyspace, |step, keyspace| {
            set(keyspace, "source", content(&step.to_string(), None));
        });
        assert!(reply.starts_with("-TRYAGAIN the key kept changing"), "{reply}");
        assert_eq!(keyspace.keys().collect::<Vec<_>>(), ["source"]);
    }
}

#[test]
fn of_two_renames_of_one_key_one_is_done() {
    for steps_ahead in 0..4 {
        let mut keyspace = keyspace(&content("v", None));
        let (mut first, mut update) = MoveSequence::begin(task(MoveKind::Rename), 1);
        for _ in 0..steps_ahead {
            let NextStep::Update(next) = first.next(apply(&mut keyspace, &update)) else {
                panic!("it takes four steps")
            };
            update = next;
        }
        let second = run(MoveKind::Rename, 2, &mut keyspace, |_, _| {});
        let first = loop {
            match first.next(apply(&mut keyspace, &update)) {
                NextStep::Update(next) => update = next,
                NextStep::Reply(reply) => break reply,
            }
        };
        let replies = [&*first, second.as_bytes()];
        assert_eq!(replies.iter().filter(|reply| **reply == b"+OK\r\n").count(), 1, "{replies:?}");
        assert!(replies.contains(&&b"-ERR no such key\r\n"[..]), "{replies:?}");
        assert_eq!(keyspace, Keyspace::from([(Bytes::from("destination"), content("v", None))]));
    }
}

#[test]
fn a_source_that_is_deleted_in_between_leaves_nothing_under_the_new_name() {
    for kind in [MoveKind::Rename, MoveKind::RenameNx] {
        let mut keyspace = keyspace(&content("v", None));
        let reply = run(kind, 1, &mut keyspace, |step, keyspace| {
            if step == 2 {
                keyspace.remove("source".as_bytes());
            }
        });
        assert_eq!((reply.as_str(), keyspace.len()), ("-ERR no such key\r\n", 0));
    }
}

#[test]
fn what_others_write_to_the_destination_stays() {
    let theirs = content("theirs", None);
    for (kind, step) in [
        (MoveKind::RenameNx, 1),
        (MoveKind::Copy { replace: false }, 1),
        (MoveKind::Rename, 3),
        (MoveKind::RenameNx, 3),
    ] {
        let mut keyspace = keyspace(&content("v", None));
        let reply = run(kind, 1, &mut keyspace, |now, keyspace| {
            if now == step {
                set(keyspace, "destination", theirs.clone());
            }
        });
        assert_eq!(keyspace.get("destination".as_bytes()), Some(&theirs), "{kind:?}");
        assert_eq!(reply == ":0\r\n", step == 1, "{kind:?}");
    }
}

#[test]
fn a_step_that_fails_ends_the_move_with_its_error() {
    for failing in 0..4 {
        let mut keyspace = keyspace(&content("v", None));
        let (mut sequence, mut update) = MoveSequence::begin(task(MoveKind::Rename), 1);
        for _ in 0..failing {
            let NextStep::Update(next) = sequence.next(apply(&mut keyspace, &update)) else {
                panic!("it takes four steps")
            };
            update = next;
        }
        let error = Bytes::from("-NOQUORUM 1 of 2 acks; reverted\r\n");
        let NextStep::Reply(reply) = sequence.next(error.clone()) else { panic!("it goes on after an error") };
        assert_eq!(reply, error);
        assert!(keyspace.values().any(|content| content.value == "v"));
    }
}

#[test]
fn temporary_expiries_are_no_earlier_than_the_true_ones() {
    for id in [0, 1, 4095, u64::MAX] {
        let sequence = MoveSequence::begin(task(MoveKind::Rename), id).0;
        for at in [1, 5000, i64::MAX.unsigned_abs()] {
            let temp_expiry = sequence.temp_expiry_for(&content("v", Some(at))).0;
            assert!((at..=at + 4096).contains(&temp_expiry) && i64::try_from(temp_expiry).is_ok());
        }
        assert!(sequence.temp_expiry_for(&content("v", None)).0 >= TEMP_EXPIRY_MIN);
    }
}

proptest! {
    /// Runs several moves of one key, to one destination or several, with their steps in any order and some steps
    /// failing with or without effect. The value is never lost, and without failures it ends under one name.
    #[test]
    fn a_value_is_never_lost(
        schedule in prop::collection::vec((0..3_usize, 0..20_u8), 0..40),
        kinds in prop::array::uniform3(prop_oneof![Just(MoveKind::Rename), Just(MoveKind::RenameNx)]),
        places in prop::array::uniform3(0..2_u8),
        fails: bool,
    ) {
        let mut keyspace = keyspace(&content("v", None));
        let mut moves: Vec<_> = (0..3_u8)
            .map(|number| {
                let at = usize::from(number);
                let destination = Bytes::from(format!("place {}", places[at]));
                let task = Move { destination, ..task(kinds[at]) };
                Some(MoveSequence::begin(task, u64::from(number)))
            })
            .collect();
        let rest = (0..120).map(|step| (step % 3, 9));
        let (mut done, mut failed) = (0, 0);
        for (at, chance) in schedule.into_iter().chain(rest) {
            let Some((mut sequence, update)) = moves[at].take() else { continue };
            let error = Bytes::from("-INDETERMINATE\r\n");
            let reply = match chance {
                0 if fails => error,
                1 if fails => {
                    apply(&mut keyspace, &update);
                    error
                }
                _ => apply(&mut keyspace, &update),
            };
            match sequence.next(reply) {
                NextStep::Update(next) => moves[at] = Some((sequence, next)),
                NextStep::Reply(reply) if reply == "+OK\r\n" || reply == ":1\r\n" => done += 1,
                NextStep::Reply(reply) => failed += u8::from(reply.starts_with(b"-INDETERMINATE")),
            }
            prop_assert!(keyspace.values().any(|content| content.value == "v"), "the value is lost");
        }
        prop_assert!(moves.iter().all(Option::is_none), "a move has an end");
        if failed == 0 {
            prop_assert_eq!(done, 1);
            prop_assert!(keyspace.values().all(|value| *value == content("v", None)), "{keyspace:?}");
            // If two moves share a destination and the third has another one, a move that finds its value already there
            // cannot know which was first.
            let is_clear = places == [places[0]; 3] || kinds == [MoveKind::RenameNx; 3];
            prop_assert!(keyspace.len() == 1 || !is_clear && keyspace.len() == 2, "{keyspace:?}");
        }
    }
}
