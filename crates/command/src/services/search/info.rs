//! The reply to FT.INFO. Libraries rebuild schemas from it, partly by position, so the order is the one that node-redis 4 expects.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::value::Kind;
use ringkv_search::{Definition, Field, FieldKind, number_text};

use super::definitions::Defined;
use super::followed::State;
use super::messages::Description;

/// The statistics of Redis' inner structures. They have no values here, and keep the later items in their places.
#[rustfmt::skip]
const FOREIGN_STATISTICS: [&str; 14] = [
    "max_doc_id", "num_terms", "num_records", "inverted_sz_mb", "vector_index_sz_mb", "total_inverted_index_blocks",
    "offset_vectors_sz_mb", "doc_table_size_mb", "sortable_values_size_mb", "key_table_size_mb", "records_per_doc_avg",
    "bytes_per_record_avg", "offsets_per_term_avg", "offset_bits_per_record_avg",
];

/// A part of the reply.
enum Item {
    Null,
    Text(Bytes),
    Count(u64),
    /// RESP2 has its text.
    Number(f64),
    List(Vec<Self>),
    Map(Vec<(&'static str, Self)>),
}

fn text(text: &str) -> Item {
    Item::Text(Bytes::copy_from_slice(text.as_bytes()))
}

fn count(count: usize) -> Item {
    Item::Count(count as u64)
}

/// The reply, given what all searchers say of their shards, and the `own` state of the index at this node.
#[expect(clippy::cast_precision_loss, reason = "it is shown in megabytes")]
pub(super) fn write(index: &Defined, parts: &[Description], own: State, protocol: Protocol) -> Vec<u8> {
    let definition = &index.definition;
    let documents = parts.iter().map(|part| part.summary.documents).sum();
    let faults = parts.iter().map(|part| part.summary.faults).sum();
    let mut with_faults = parts.iter().filter(|part| part.summary.faults > 0);
    let (key, fault) =
        with_faults.find_map(|part| part.summary.last_fault.clone()).unwrap_or(("N/A".into(), "N/A".into()));
    let percent = parts.iter().filter_map(|part| part.percent).min();
    let is_dropped = own.is_out_of_memory;
    let mut items = vec![
        ("index_name", text(&index.name)),
        ("index_options", Item::List(definition.inert_options.iter().copied().map(text).collect())),
        ("index_definition", describe(definition)),
        ("attributes", Item::List(definition.fields.iter().map(|field| describe_field(field, protocol)).collect())),
        ("num_docs", Item::Count(documents)),
    ];
    items.extend(FOREIGN_STATISTICS.map(|name| (name, Item::Null)));
    items.extend([
        ("hash_indexing_failures", Item::Count(faults)),
        ("indexing", Item::Count((percent.is_some() && !is_dropped).into())),
        ("percent_indexed", Item::Number(f64::from(percent.unwrap_or(100)) / 100.0)),
        ("gc_stats", Item::Map(Vec::new())),
        ("cursor_stats", Item::Map(Vec::new())),
    ]);
    if let Some(words) = definition.stop_words.chosen() {
        items.push(("stopwords_list", Item::List(words.iter().map(|word| Item::Text(word.clone().into())).collect())));
    }
    items.push(("total_index_memory_sz_mb", Item::Number(own.memory as f64 / f64::from(1 << 20))));
    items.push(("open_keys", count(own.open_keys)));
    let methods = definition.fields.iter().filter_map(|field| match &field.kind {
        FieldKind::Vector(options) => {
            let method = if options.graph.is_some() { "scan of sign bits, then exact distances" } else { "exact scan" };
            Some(Item::Map(vec![("attribute", Item::Text(field.name.clone())), ("method", text(method))]))
        }
        _ => None,
    });
    items.push(("vector_methods", Item::List(methods.collect())));
    let status = is_dropped.then(|| ("background indexing status", text("OOM failure")));
    let errors = [("indexing failures", Item::Count(faults)), ("last indexing error", text(&fault))];
    items.push((
        "Index Errors",
        Item::Map(errors.into_iter().chain([("last indexing error key", Item::Text(key))]).chain(status).collect()),
    ));
    let mut out = Vec::new();
    Item::Map(items).write(&mut out, protocol);
    out
}

fn describe(definition: &Definition) -> Item {
    let mut items = vec![
        ("key_type", text(if definition.kind == Kind::Json { "JSON" } else { "HASH" })),
        ("prefixes", Item::List(definition.prefixes.iter().cloned().map(Item::Text).collect())),
    ];
    items.extend(definition.filter.clone().map(|filter| ("filter", Item::Text(filter))));
    items.extend(definition.language.chosen_name().map(|name| ("default_language", text(name))));
    items.push(("default_score", Item::Number(definition.score)));
    Item::Map(items)
}

/// In RESP2 the flags follow the pairs of names and values, in one list.
fn describe_field(field: &Field, protocol: Protocol) -> Item {
    let mut items = vec![
        ("identifier", Item::Text(field.identifier.clone())),
        ("attribute", Item::Text(field.name.clone())),
        ("type", text(field.kind.name())),
    ];
    match &field.kind {
        FieldKind::Text { weight } => items.push(("WEIGHT", Item::Number(*weight))),
        FieldKind::Tag { separator } => items.push(("SEPARATOR", Item::Text(separator.iter().copied().collect()))),
        FieldKind::Numeric | FieldKind::Geo => {}
        FieldKind::Vector(options) => {
            items.push(("algorithm", text(if options.graph.is_some() { "HNSW" } else { "FLAT" })));
            items.push(("data_type", text(options.element.name())));
            items.push(("dim", count(options.dimensions)));
            items.push(("distance_metric", text(options.metric.name())));
            items.extend(
                options
                    .graph
                    .iter()
                    .flat_map(|graph| [("M", count(graph.m)), ("ef_construction", count(graph.ef_construction))]),
            );
        }
    }
    let flags = field.flag_names().map(text);
    match protocol {
        Protocol::Resp2 => {
            Item::List(items.into_iter().flat_map(|(name, value)| [text(name), value]).chain(flags).collect())
        }
        Protocol::Resp3 => Item::Map(items.into_iter().chain([("flags", Item::List(flags.collect()))]).collect()),
    }
}

impl Item {
    fn write(&self, out: &mut Vec<u8>, protocol: Protocol) {
        match self {
            Self::Null => reply::null(out, protocol),
            Self::Text(text) => reply::bulk(out, text),
            Self::Count(count) => reply::count(out, *count),
            Self::Number(number) if protocol == Protocol::Resp2 => reply::bulk(out, number_text(*number).as_bytes()),
            Self::Number(number) => reply::double(out, protocol, *number),
            Self::List(items) => {
                reply::array(out, items.len());
                for item in items {
                    item.write(out, protocol);
                }
            }
            Self::Map(items) => {
                reply::map(out, protocol, items.len());
                for (name, item) in items {
                    reply::simple(out, name);
                    item.write(out, protocol);
                }
            }
        }
    }
}
