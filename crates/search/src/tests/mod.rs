//! Indexes and plans together, without nodes.

mod aggregations;
mod errors;
mod hybrid;
mod json;
mod model;
mod options;
mod parameters;
mod queries;
mod vectors;

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::json::{Budget, Text};
use ringkv_base::value::{Hash, Value};
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_store::{NewValue, StoredRecord};

use super::error::Result;
use super::{Cell, Definition, Index, Outcome, Plan, Selection, Shard, Statistics, Verb, Work};

const SHARDS: [Shard; 3] = [0, 1, 2];
const NOW: UnixMs = UnixMs(1000);

/// An index whose documents are spread over three shards.
struct Bench {
    index: Index,
    writes: u64,
}

fn words(text: &str) -> Vec<Bytes> {
    text.split_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Bench {
    fn new(definition: &str) -> Self {
        Self { index: Index::new(Arc::new(Definition::parse(words(definition)).unwrap())), writes: 0 }
    }

    fn put(&mut self, key: &str, value: &Value) {
        self.writes += 1;
        let version = Version::new(Hlc(self.writes), NodeNumber(0), Incarnation::new(1));
        let record = StoredRecord::detached(Record::new(key.as_bytes(), Some(NewValue::from(value)), None), version);
        self.index.put(record, (SHARDS[Slot::of_key(key.as_bytes()).as_usize() % 3], true), NOW, &mut |_| true);
    }

    fn put_hash(&mut self, key: &str, fields: &[(&str, impl AsRef<[u8]>)]) {
        let mut hash = Hash::open(None).unwrap();
        for (name, value) in fields {
            hash.insert(name.as_bytes(), value.as_ref());
        }
        self.put(key, &hash.into_value().unwrap());
    }

    fn put_json(&mut self, key: &str, json: &str) {
        self.put(key, &Text::parse(json.as_bytes(), &mut Budget::default()).unwrap().to_value());
    }

    /// Carries out a request with one searcher for each of these groups of shards.
    fn run_on(&self, groups: &[&[Shard]], verb: Verb, words: &[Bytes]) -> Result<Outcome> {
        let (plan, work) = (Plan::parse(&self.index.definition, verb, words)?, &mut Work::new(&|| true));
        let (mut statistics, page) = (Statistics::default(), plan.page_after(0));
        for shards in groups {
            statistics.add(&Statistics::collect(&self.index, &plan, shards, work)?);
        }
        if plan.needs_best_score() {
            statistics = statistics.with_best_score(&self.index, &plan, &SHARDS, work)?;
        }
        let mut parts = Vec::new();
        for shards in groups {
            parts.push(
                Selection::new((&self.index, shards), (&plan, &page), Some(&statistics), work)?.load(&plan, work)?,
            );
        }
        let outcome = plan.finish(parts, 0, work)?;
        if plan.is_reducible() && !words.iter().any(|word| word == "RANDOM_SAMPLE") {
            let parts =
                groups.iter().map(|shards| super::Reduced::of((&self.index, shards), &plan, Some(&statistics), work));
            let reduced = plan.finish_reduced(parts.collect::<Result<_>>()?, work)?;
            assert_eq!((reduced.total, &reduced.rows), (outcome.total, &outcome.rows), "{words:?}");
        }
        Ok(outcome)
    }

    /// The outcome of a request, which has to be the same with one searcher and with three.
    fn run(&self, verb: Verb, words: &[Bytes]) -> Result<Outcome> {
        let (whole, merged) = (self.run_on(&[&SHARDS], verb, words)?, self.run_on(&[&[0], &[1], &[2]], verb, words)?);
        assert_eq!((whole.total, &whole.rows), (merged.total, &merged.rows), "{words:?}");
        Ok(whole)
    }

    fn search(&self, query: &str, options: &str) -> Result<Outcome> {
        self.run(Verb::Search, &[vec![Bytes::copy_from_slice(query.as_bytes())], words(options)].concat())
    }

    /// The work of a search, in about half milliseconds.
    fn work_of(&self, words: &[Bytes], times: usize) -> usize {
        let plan = Plan::parse(&self.index.definition, Verb::Search, words).unwrap();
        let checks = std::cell::Cell::new(0);
        let count = || {
            checks.set(checks.get() + 1);
            true
        };
        let work = &mut Work::new(&count);
        for _ in 0..times {
            Selection::new((&self.index, &SHARDS), (&plan, &plan.page_after(0)), None, work).unwrap();
        }
        checks.get()
    }

    /// The keys that a search finds, in their order.
    fn keys(&self, query: &str, options: &str) -> Vec<String> {
        keys_of(&self.search(query, options).unwrap_or_else(|error| panic!("{query}: {error}")))
    }
}

fn keys_of(outcome: &Outcome) -> Vec<String> {
    outcome.rows.iter().map(|row| String::from_utf8(row.rank.key.to_vec()).unwrap()).collect()
}

/// The cells of all rows, with spaces between them, and commas between the rows.
fn table_of(outcome: &Outcome) -> String {
    fn text(cell: &Cell) -> String {
        match cell {
            Cell::List(cells) => format!("[{}]", line(cells)),
            cell => String::from_utf8(cell.to_text().unwrap_or("-".into()).to_vec()).unwrap(),
        }
    }
    fn line(cells: &[Cell]) -> String {
        cells.iter().map(text).collect::<Vec<_>>().join(" ")
    }
    outcome.rows.iter().map(|row| line(&row.cells)).collect::<Vec<_>>().join(", ")
}
