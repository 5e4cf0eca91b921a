//! The bytes that nodes exchange and save for Search. Later releases have to read them.

use std::fmt::Debug;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::value::wire::Reader;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_search::{Cell, Definition, Page, Partial, Rank, Reduced, Row, Rows, Statistics, Summary, Verb};
use ringkv_store::{Position, Prefixes, TransactionWrite};

use super::definitions::Entry;
use super::messages::{Answer, Cursor, Description, Failure, Order, Part, Question, Request, Task};
use super::wire::Wire;
use crate::services::named_table::Named;

/// The bytes of a message in hexadecimal, once it was found that only all of them decode, and to the same message.
fn line_of<T: Wire + PartialEq + Debug>(message: &T) -> String {
    let bytes = Bytes::from(message.encode());
    assert_eq!(T::decode(bytes.clone()).as_ref(), Some(message));
    for length in 0..bytes.len() {
        assert_eq!(T::decode(bytes.slice(..length)), None);
    }
    assert_eq!(T::decode([&bytes[..], &[0]].concat().into()), None);
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.concat() + "\n"
}

#[test]
fn messages_keep_their_bytes() {
    let id = Version::new(Hlc(1), NodeNumber(2), Incarnation::new(3));
    let cursor = Cursor { log: id, listed: Position(4), position: 5 };
    let (prefixes, keys) = (Prefixes(vec!["p".into()]), vec!["k".into()]);
    let rank = Rank { value: Cell::Number(1.5), written_at: 6, key: "k".into() };
    let statistics = Statistics { documents: 7, words: 8, holders: vec![9], best: None };
    let page = Page { from: Some(rank.clone()), skip: 1, count: 2, is_loaded: true };
    let order = |task| Order { epoch: 1, index: ("i".to_owned(), id), shards: vec![3], waits: true, task };
    let requests = [
        Request::Changes(Question { epoch: 1, reader: id, prefixes, cursor: Some(cursor), keys }),
        Request::Start(id, order(Task::Describe)),
        Request::Start(id, order(Task::Statistics((Verb::Search, vec!["q".into()])))),
        Request::Start(id, order(Task::Rows((Verb::Aggregate, vec!["q".into()]), page, Some(statistics.clone())))),
        Request::Poll(id),
        Request::Outcome(id, "piece".into(), true),
    ];
    let shown = vec![("k".into(), id)];
    let answer = Answer { is_new: true, cursor, end: 6, shown, definitions: 7, transaction_writes: Vec::new() };
    let cells = vec![Cell::Missing, Cell::Text("t".into())];
    let row = Row { rank, score: 2.0, distance: 0.5, cells, content: vec![("f".into(), "v".into())] };
    let summary = Summary { documents: 1, faults: 2, last_fault: Some(("k".into(), "why".to_owned())) };
    let outcomes = [
        Ok(Part::Description(Description { summary, percent: Some(40) })),
        Ok(Part::Statistics(statistics)),
        Ok(Part::Rows(Rows { total: 1, rows: vec![row] })),
        Err(Failure::Refused("why".to_owned())),
        Err(Failure::Outdated),
        Err(Failure::Building),
        Err(Failure::Unavailable("why".to_owned())),
    ];
    let answers = [Ok(answer), Err("why".to_owned())];
    let lines = requests.iter().map(line_of).chain(answers.iter().map(line_of)).chain(outcomes.iter().map(line_of));
    let text: String = lines.collect();
    assert!(text == include_str!("../../../../../tests/golden/search.txt"), "the bytes are now:\n{text}");
}

#[test]
fn the_writes_of_transactions_follow_the_bytes_of_an_answer_without_them() {
    let version = Version::of_writer(Hlc(1), 2);
    let cursor = Cursor { log: version, listed: Position::END, position: 5 };
    let shown = vec![("k".into(), version)];
    let without = Answer { is_new: false, cursor, end: 5, shown, definitions: 7, transaction_writes: Vec::new() };
    let write = TransactionWrite { version, is_ballot: true };
    let with = |position| Answer { transaction_writes: vec![(position, write)], ..without.clone() };
    let added = ["00000001", "0000000000000000", "00000000000000010000000000000002", "01"].concat();
    let digits: Vec<String> = with(0).encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(digits.concat(), format!("{}{added}", line_of(&without).trim_end()));
    assert_eq!(Answer::decode(with(0).encode().into()), Some(with(0)));
    assert_eq!(Answer::decode(with(1).encode().into()), None);
}

#[test]
fn reductions_keep_their_bytes() {
    let task = Task::Reduce((Verb::Aggregate, vec!["q".into()]), None);
    assert_eq!(line_of(&task), "030100000001000000017100\n");
    assert_eq!(line_of(&Cell::List(vec![Cell::Missing])), "030000000100\n");
    assert_eq!(Cell::decode(Cell::List(vec![Cell::List(Vec::new())]).encode().into()), None);
    let partials = [
        (Partial::Total(1, 2.0, 0.5), "00000000000000000140000000000000003fe0000000000000"),
        (Partial::Numbers(vec![2.0]), "01000000014000000000000000"),
        (Partial::Values(vec![Cell::Text("t".into())], Vec::new()), "020000000102000000017400000000"),
        (Partial::First(Vec::new()), "0300000000"),
    ];
    for (partial, bytes) in partials {
        let part = Part::Reduced(Reduced { rows: Rows { total: 7, rows: Vec::new() }, partials: vec![vec![partial]] });
        assert_eq!(line_of(&part), format!("030000000000000007000000000000000100000001{bytes}\n"));
    }
}

#[test]
fn the_question_about_a_temporary_index_keeps_its_bytes() {
    assert_eq!(line_of(&Request::IsUnused("i".to_owned())), "060000000169\n");
}

#[test]
fn definitions_keep_their_bytes() {
    let index = Entry::Index(Definition::parse(["SCHEMA", "t", "TAG"].map(Bytes::from).into()).unwrap().into());
    for (entry, expected) in [(index, &b"\x03\x06SCHEMA\x01t\x03TAG"[..]), (Entry::Alias("i".to_owned()), b"\0\x01i")] {
        for entry in [entry, Entry::decode("name", &mut Reader(expected)).unwrap()] {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            assert_eq!(bytes, expected);
        }
    }
}
