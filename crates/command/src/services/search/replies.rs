//! The replies to searches, in the forms of Redis Stack 7.4. That of FT.HYBRID is from Redis 8.4.

use std::time::Duration;

use ringkv_base::codec::{Protocol, reply};
use ringkv_search::{Cell, Options, Outcome, Row, Verb, number_text};

pub(super) fn write(verb: Verb, options: &Options, outcome: &Outcome, cursor: u64, protocol: Protocol) -> Vec<u8> {
    let mut reply = Reply { verb, options, outcome, protocol, out: Vec::with_capacity(256) };
    if options.cursor.is_some() {
        reply::array(&mut reply.out, 2);
    }
    match protocol {
        _ if verb == Verb::Tags => reply.write_tags(),
        Protocol::Resp2 => reply.write_array(),
        Protocol::Resp3 => reply.write_map(),
    }
    if options.cursor.is_some() {
        reply::count(&mut reply.out, cursor);
    }
    reply.out
}

/// The reply to FT.HYBRID, which has taken this `time`.
pub(super) fn write_hybrid(options: &Options, outcome: &Outcome, time: Duration, protocol: Protocol) -> Vec<u8> {
    let mut reply = Reply { verb: Verb::HybridText, options, outcome, protocol, out: Vec::new() };
    reply::map(&mut reply.out, protocol, 4);
    reply::simple(&mut reply.out, "total_results");
    reply::count(&mut reply.out, outcome.total);
    reply::simple(&mut reply.out, "results");
    reply::array(&mut reply.out, outcome.rows.len());
    for row in &outcome.rows {
        reply.write_fields(row);
    }
    reply.write_empty("warnings");
    reply::simple(&mut reply.out, "execution_time");
    reply::double(&mut reply.out, protocol, time.as_secs_f64() * 1000.0);
    reply.out
}

struct Reply<'a> {
    verb: Verb,
    options: &'a Options,
    outcome: &'a Outcome,
    protocol: Protocol,
    out: Vec<u8>,
}

/// A part of a row.
#[derive(Clone, Copy)]
enum Item {
    Key,
    Score,
    /// No document has one.
    Payload,
    Fields,
}

impl Reply<'_> {
    /// What each row has, with its name in RESP3.
    fn items(&self) -> Vec<(&'static str, Item)> {
        let is_search = self.verb == Verb::Search;
        let items = [
            is_search.then_some(("id", Item::Key)),
            (is_search && self.options.has_scores).then_some(("score", Item::Score)),
            self.options.has_payloads.then_some(("payload", Item::Payload)),
            self.options.has_fields.then_some(("extra_attributes", Item::Fields)),
        ];
        items.into_iter().flatten().collect()
    }

    fn write_array(&mut self) {
        let (items, Outcome { total, rows, .. }) = (self.items(), self.outcome);
        reply::array(&mut self.out, 1 + rows.len() * items.len());
        reply::count(&mut self.out, *total);
        for row in rows {
            for &(_, item) in &items {
                self.write_item(row, item);
            }
        }
    }

    fn write_map(&mut self) {
        let (items, Outcome { total, rows, .. }) = (self.items(), self.outcome);
        reply::map(&mut self.out, self.protocol, 5);
        self.write_empty("attributes");
        reply::simple(&mut self.out, "total_results");
        reply::count(&mut self.out, *total);
        for word in ["format", "STRING", "results"] {
            reply::simple(&mut self.out, word);
        }
        reply::array(&mut self.out, rows.len());
        for row in rows {
            reply::map(&mut self.out, self.protocol, items.len() + 1);
            for &(name, item) in &items {
                reply::simple(&mut self.out, name);
                self.write_item(row, item);
            }
            self.write_empty("values");
        }
        self.write_empty("warning");
    }

    fn write_tags(&mut self) {
        reply::set(&mut self.out, self.protocol, self.outcome.rows.len());
        for row in &self.outcome.rows {
            self.write_item(row, Item::Key);
        }
    }

    fn write_empty(&mut self, name: &str) {
        reply::simple(&mut self.out, name);
        reply::array(&mut self.out, 0);
    }

    fn write_item(&mut self, row: &Row, item: Item) {
        match item {
            Item::Key => reply::bulk(&mut self.out, &row.rank.key),
            Item::Score => reply::double(&mut self.out, self.protocol, row.score),
            Item::Payload => reply::null(&mut self.out, self.protocol),
            Item::Fields => self.write_fields(row),
        }
    }

    /// The columns that have values, and then the fields of the document that no column has replaced.
    fn write_fields(&mut self, row: &Row) {
        let Outcome { names, grouped_by, .. } = self.outcome;
        let columns = names.iter().zip(&row.cells).enumerate();
        let columns = columns.filter(|(position, (_, cell))| position < grouped_by || **cell != Cell::Missing);
        let content = row.content.iter().filter(|(name, _)| !names.contains(name));
        reply::map(&mut self.out, self.protocol, columns.clone().count() + content.clone().count());
        for (_, (name, cell)) in columns {
            reply::bulk(&mut self.out, name);
            self.write_cell(cell);
        }
        for (name, value) in content {
            reply::bulk(&mut self.out, name);
            reply::bulk(&mut self.out, value);
        }
    }

    fn write_cell(&mut self, cell: &Cell) {
        match cell {
            Cell::Missing => reply::null(&mut self.out, self.protocol),
            Cell::Number(number) => reply::bulk(&mut self.out, number_text(*number).as_bytes()),
            Cell::Text(text) => reply::bulk(&mut self.out, text),
            Cell::List(cells) => {
                reply::array(&mut self.out, cells.len());
                for cell in cells {
                    self.write_cell(cell);
                }
            }
        }
    }
}
