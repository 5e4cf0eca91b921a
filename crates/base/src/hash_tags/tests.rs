//! Tests of the rules, and of the keys that they give to names.

use super::*;
use crate::ring::Slot;

fn rules(text: &str) -> HashTags {
    text.parse().unwrap()
}

#[test]
fn the_longest_prefix_decides_unless_the_name_has_a_tag() {
    let rules = rules("a=job:,!job:log: b=job:mail:,ü listed=");
    for (name, hashed) in [
        ("job:1", "a"),
        ("job:{}", "a"),
        ("job:mail:1", "b"),
        ("über", "b"),
        ("job:{c}", "c"),
        ("job:log:1", "job:log:1"),
        ("job", "job"),
        ("", ""),
    ] {
        let key = rules.key_of(Database::DEFAULT, name.as_bytes());
        assert_eq!(
            [Slot::of_key(&key), rules.slot_of(name.as_bytes())],
            [Slot::of_key(hashed.as_bytes()); 2],
            "{name}"
        );
        assert!(name_of(&key) == name.as_bytes() && !rules.is_misplaced(&key));
        assert_eq!(HashTags::default().is_misplaced(&key), ["a", "b"].contains(&hashed));
    }
    assert!(!rules.is_misplaced(&Database::INTERNAL.qualify(b"job:1")));
    assert_eq!(rules.to_string().parse(), Ok(rules));
}

#[test]
fn the_prefixes_of_libraries_never_change() {
    assert_eq!(
        rules("BullMQ celery rq jobs=@sidekiq").to_string(),
        "bullmq=bull: celery=!celery-task-meta-,!celery-taskset-meta-,_kombu.,celery,unacked jobs=queue:,queues rq=rq:"
    );
}

#[test]
fn mistakes_are_named() {
    let long = format!("a={}", "x".repeat(3000));
    for (text, error) in [
        ("resque", "one of bullmq,"),
        ("a=x b=x", "ambiguous"),
        ("a=x,!x", "ambiguous"),
        ("rq a=rq:", "ambiguous"),
        ("a=x*", "no wildcards"),
        ("a=,", "all keys"),
        ("a=!", "all keys"),
        ("a={x}", "of its own"),
        ("{a}=x", "letters"),
        ("=x", "letters"),
        ("a=\x1b", "control"),
        (&long, "longer than"),
    ] {
        assert!(text.parse::<HashTags>().is_err_and(|found| found.contains(error)), "{text}");
    }
    assert!(rules("rq").after(&[RuleChange::Drop("qr".into())]).is_err());
    assert!(serde_json::from_str::<HashTags>(r#"{"a":[""]}"#).is_err());
}
