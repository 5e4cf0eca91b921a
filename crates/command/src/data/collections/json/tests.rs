//! Tests of the commands on documents: their replies, and their edits beside a plain model.

mod costs;
mod model;
mod replies;
mod serving;

use ringkv_base::codec::Protocol;
use ringkv_base::value::Value;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::Executor;
use ringkv_cluster::handler::{Change, CurrentValue, UpdateContext};

use crate::Commands;
use crate::testing::NOW;

/// Runs a command whose only key holds `value`, and returns its reply.
fn run(value: &mut Option<Value>, words: &[&str], protocol: Protocol) -> String {
    let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let current = value.as_ref().map(|value| CurrentValue::new(value, None, Version::default()));
    let (current, mut out) = ([current], Vec::new());
    let mut context = UpdateContext::new(&args, &[b"k"], &current, NOW, protocol, &mut out);
    Commands::default().run(None, &mut context, None);
    match context.changes.pop() {
        Some((_, Change::Put { value: new, .. })) => *value = Some(new),
        Some(_) => *value = None,
        None => {}
    }
    String::from_utf8(out).unwrap()
}

fn document(json: &str) -> Option<Value> {
    let mut value = None;
    assert_eq!(run(&mut value, &["JSON.SET", "k", "$", json], Protocol::Resp2), "+OK\r\n");
    value
}

/// The text of a document, which is empty if there is none.
fn text_of(value: &mut Option<Value>) -> String {
    run(value, &["JSON.GET", "k"], Protocol::Resp2).lines().nth(1).unwrap_or_default().to_owned()
}
