//! The rules of the table, and its bytes.

use proptest::prelude::*;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_lua::{Library, LibraryFunction, ScriptFlags};

use super::table::{BYTES_MAX, Edit, LibraryTable, Policy, too_large};
use crate::errors::CommandError;
use crate::services::named_table::{self, Change, Content, DELETIONS_MAX};

type Offer = named_table::Offer<Library>;

impl LibraryTable {
    /// Edits the table as a turn does whose node would stamp `version`.
    fn edit(&mut self, edit: Edit, version: Version) -> Result<(), CommandError> {
        let time = version.hlc().max(self.newest().hlc().next());
        let version = Version::new(time, version.node(), version.incarnation());
        self.decide(edit).map(|edit| self.apply(edit, version))
    }
}

fn library(name: &str, function: &str, source: &str) -> Library {
    let flags = ScriptFlags { no_writes: true, allow_stale: true, ..ScriptFlags::default() };
    let function = LibraryFunction { name: function.to_owned(), description: Some(b"text".to_vec()), flags };
    Library::new(name.to_owned(), source.as_bytes(), vec![function])
}

fn load(name: &str, function: &str, source: &str) -> Edit {
    Edit::Load(library(name, function, source), Policy::Replace)
}

fn version(node: usize, micros: u64) -> Version {
    Version::new(Hlc::of_micros(micros), NodeNumber(node.try_into().unwrap()), Incarnation::FIRST)
}

/// Synchronizes two tables, of whose three messages only so many arrive.
fn synchronize(tables: &mut [LibraryTable], (mut from, mut to): (usize, usize), arriving: usize) {
    let mut offer = tables[from].offer(None);
    for _ in 0..arriving {
        let received = Offer::decode(&offer.encode()).unwrap();
        tables[to].merge(&received);
        offer = tables[to].offer(Some(&received));
        (from, to) = (to, from);
    }
}

fn names(table: &LibraryTable) -> Vec<&str> {
    table.libraries().map(|library| library.name.as_str()).collect()
}

#[test]
fn a_node_that_was_away_brings_back_no_library() {
    for removal in [Edit::Delete("a".to_owned()), Edit::Restore(Vec::new(), Policy::Flush)] {
        let mut tables = <[LibraryTable; 2]>::default();
        tables[0].edit(load("a", "f", ""), version(0, 9000)).unwrap();
        synchronize(&mut tables, (0, 1), 3);
        // This node's clock is behind.
        tables[1].edit(removal, version(1, 1000)).unwrap();
        tables[1].edit(load("b", "g", ""), version(1, 1000)).unwrap();
        synchronize(&mut tables, (0, 1), 3);
        assert_eq!(tables.each_ref().map(names), [["b"]; 2]);
        assert!(tables[0].find(b"f").is_none() && tables[0].has("a", version(0, 9000)));
        assert_eq!(tables[0].find(b"G").unwrap().function(), &library("b", "g", "").functions[0]);
    }
}

#[test]
fn an_edit_that_fails_changes_nothing() {
    let mut table = LibraryTable::default();
    table.edit(load("a", "f", &" ".repeat(BYTES_MAX / 2)), version(0, 1000)).unwrap();
    assert_eq!(table.edit(load("b", "g", &" ".repeat(BYTES_MAX / 2)), version(0, 2000)), Err(too_large()));
    let conflict = Edit::Restore(vec![library("b", "g", ""), library("c", "F", "")], Policy::Replace);
    assert_eq!(table.edit(conflict, version(0, 3000)).unwrap_err().to_string(), "ERR Function F already exists");
    assert_eq!(names(&table), ["a"]);
}

#[test]
fn only_the_newest_deletions_are_kept() {
    let deletion = |number: u64| Change {
        name: format!("l{number}"),
        version: version(0, 1000 * (number + 1)),
        content: Content::Deleted,
    };
    let mut table = LibraryTable::default();
    let offer = Offer { changes: (0..).take(DELETIONS_MAX + 1).map(deletion).collect(), ..Offer::default() };
    table.merge(&offer);
    assert_eq!(table.offer(None).changes.len(), DELETIONS_MAX + 1);
    table.forget_oldest_deletions();
    assert!(!table.merge(&offer), "a forgotten deletion is not learned again");
    assert_eq!(table.offer(None).changes.len(), DELETIONS_MAX);
    assert!(!table.has("l0", deletion(0).version) && table.has("l1", deletion(1).version));
}

#[test]
fn an_offer_that_ends_within_a_change_is_refused() {
    let mut table = LibraryTable::default();
    let empty = table.offer(None).encode().len();
    table.edit(load("a", "f", "text"), version(0, 1000)).unwrap();
    let bytes = table.offer(Some(&Offer::default())).encode();
    for end in (0..bytes.len()).filter(|&end| end != empty) {
        assert!(Offer::decode(&bytes[..end]).is_none(), "{end}");
    }
}

proptest! {
    /// Nodes with wrong clocks make changes that conflict, lose messages, and restart without their tables.
    #[test]
    fn tables_become_equal_whatever_was_lost(
        steps in prop::collection::vec((0..8, 0..3_usize, 0..3_usize, 0..4_usize, 0..50_000_u64), 0..40),
    ) {
        let (mut tables, mut starts) = (<[LibraryTable; 3]>::default(), [Incarnation::FIRST; 3]);
        for (step, (kind, node, other, number, micros)) in steps.into_iter().enumerate() {
            let edit = match kind {
                0..3 => load(&format!("l{other}"), &format!("f{number}"), &step.to_string()),
                3 => Edit::Delete(format!("l{other}")),
                4 => Edit::Restore(vec![library("l0", "f0", &step.to_string())], Policy::Flush),
                5 => {
                    (tables[node], starts[node]) = (LibraryTable::default(), starts[node].next());
                    continue;
                }
                _ => {
                    synchronize(&mut tables, (node, other), number);
                    continue;
                }
            };
            let before = tables[node].offer(None).encode();
            let stamp = version(node, micros);
            let result = tables[node].edit(edit, Version::new(stamp.hlc(), stamp.node(), starts[node]));
            prop_assert_eq!(result.is_ok(), tables[node].offer(None).encode() != before);
        }
        for pair in [(0, 1), (1, 2), (2, 0)] {
            synchronize(&mut tables, pair, 3);
        }
        let state = |table: &LibraryTable| {
            let owners = ["f0", "f1", "f2", "f3"].map(|name| table.find(name.as_bytes()).map(|found| found.origin.clone()));
            (table.offer(Some(&Offer::default())).encode(), owners)
        };
        prop_assert!(tables.iter().all(|table| state(table) == state(&tables[0])));
    }
}
