//! A model of one Redis, for clients that use each key with one type.

use std::collections::{BTreeMap, BTreeSet};

use super::command::{Call, Command, Form, LONG};
use super::reply::Reply;
use crate::clients::PADDING;

/// A string as one element, the elements of a list, or sorted members. Those of a hash are `field=value`. A missing key has none.
pub(crate) type Value = Vec<String>;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Redis {
    values: BTreeMap<String, Value>,
    /// Whether each watched key was written, by the number of its transaction and the key.
    watches: BTreeMap<(usize, String), bool>,
}

impl Redis {
    pub(crate) fn run(&mut self, command: &Command) -> Reply {
        let mut replies: Vec<Reply> = command.calls.iter().map(|call| self.call(call)).collect();
        if command.form == Form::Plain { replies.remove(0) } else { Reply::Array(replies) }
    }

    pub(crate) fn value(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn store(&mut self, key: &str, value: Value) {
        for ((_, watched), is_written) in &mut self.watches {
            *is_written |= watched == key;
        }
        match value.is_empty() {
            true => self.values.remove(key),
            false => self.values.insert(key.to_owned(), value),
        };
    }

    pub(super) fn watch(&mut self, transaction: usize, key: &str) {
        self.watches.entry((transaction, key.to_owned())).or_default();
    }

    /// Ends the watches of a transaction, and returns whether it may run.
    pub(super) fn unwatch(&mut self, transaction: usize) -> bool {
        let ended: Vec<_> = self.watches.extract_if(.., |(owner, _), _| *owner == transaction).collect();
        ended.iter().all(|(_, is_written)| !is_written)
    }

    fn call(&mut self, call: &Call) -> Reply {
        let words: Vec<&str> = call.0.iter().map(String::as_str).collect();
        if call.may_write() { self.write(&words) } else { self.read(&words) }
    }

    fn read(&self, words: &[&str]) -> Reply {
        match words {
            ["GET", key] => self.first(key),
            ["MGET", keys @ ..] => Reply::Array(keys.iter().map(|key| self.first(key)).collect()),
            ["STRLEN", key] => {
                let text = self.value(key).concat();
                Reply::Integer(text.len() + text.matches(LONG).count() * (PADDING.len() - LONG.len()))
            }
            ["EXISTS", keys @ ..] => Reply::Integer(keys.iter().filter(|key| self.has(key)).count()),
            ["HGET", key, field] => self.fields(key).get(field).copied().map_or(Reply::Nil, Reply::text),
            ["HGETALL", key] => {
                let pair = |(field, value)| vec![Reply::text(field), Reply::text(value)];
                Reply::Unordered(self.fields(key).into_iter().map(pair).collect())
            }
            ["SUNION", keys @ ..] => {
                let members: BTreeSet<_> = keys.iter().flat_map(|key| self.value(key)).collect();
                Reply::Unordered(members.into_iter().map(|member| vec![Reply::text(member)]).collect())
            }
            ["LRANGE", key, "0", "-1"] => Reply::Array(self.value(key).iter().cloned().map(Reply::Text).collect()),
            ["DBSIZE"] => Reply::Any,
            ["WATCH", _] => Reply::text("OK"),
            _ => panic!("the model lacks {words:?}"),
        }
    }

    fn write(&mut self, words: &[&str]) -> Reply {
        match words {
            ["SET", key, _, "NX"] if self.has(key) => Reply::Nil,
            ["SET", key, value] | ["SET", key, value, "NX"] => self.set(&[key, value]),
            ["MSET", pairs @ ..] => self.set(pairs),
            ["MSETNX", pairs @ ..] if pairs.iter().step_by(2).any(|key| self.has(key)) => Reply::Integer(0),
            ["MSETNX", pairs @ ..] => {
                self.set(pairs);
                Reply::Integer(1)
            }
            ["INCR", key] => {
                let count = self.value(key).first().map_or(0, |digits| digits.parse().expect("a counter")) + 1;
                self.store(key, vec![format!("{count}")]);
                Reply::Integer(count)
            }
            ["APPEND", key, value] => {
                self.store(key, vec![self.value(key).concat() + value]);
                self.read(&["STRLEN", key])
            }
            ["DEL" | "UNLINK", keys @ ..] => Reply::Integer(keys.iter().filter_map(|key| self.take(key)).count()),
            ["RENAME", from, to] => {
                let Some(value) = self.take(from) else { return Reply::Error("ERR no such key".to_owned()) };
                self.store(to, value);
                Reply::text("OK")
            }
            ["COPY", from, ..] if !self.has(from) => Reply::Integer(0),
            ["COPY", _, to] if self.has(to) => Reply::Integer(0),
            ["COPY", from, to] | ["COPY", from, to, "REPLACE"] => {
                self.store(to, self.value(from).to_vec());
                Reply::Integer(1)
            }
            _ => self.write_collection(words),
        }
    }

    fn write_collection(&mut self, words: &[&str]) -> Reply {
        match words {
            ["HSET", key, field, value] => {
                let mut fields = self.fields(key);
                let is_new = fields.insert(field, value).is_none();
                self.store(key, fields.iter().map(|(field, value)| format!("{field}={value}")).collect());
                Reply::Integer(is_new.into())
            }
            ["SADD", key, member] => {
                let mut members: BTreeSet<String> = self.value(key).iter().cloned().collect();
                let is_new = members.insert((*member).to_owned());
                if is_new {
                    self.store(key, members.into_iter().collect());
                }
                Reply::Integer(is_new.into())
            }
            ["RPUSH", key, element] => self.push(key, element),
            ["LPOP", key] => self.pop(key),
            ["BLPOP", keys @ .., _] => match keys.iter().find(|key| self.has(key)) {
                Some(key) => Reply::Array(vec![Reply::text(key), self.pop(key)]),
                None => Reply::Nil,
            },
            ["LMOVE", from, to, "LEFT", "RIGHT"] => {
                let popped = self.pop(from);
                if let Reply::Text(element) = &popped {
                    self.push(to, element);
                }
                popped
            }
            _ => panic!("the model lacks {words:?}"),
        }
    }

    fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    fn first(&self, key: &str) -> Reply {
        self.value(key).first().cloned().map_or(Reply::Nil, Reply::Text)
    }

    fn fields(&self, key: &str) -> BTreeMap<&str, &str> {
        self.value(key).iter().map(|pair| pair.split_once('=').expect("a hash")).collect()
    }

    fn set(&mut self, pairs: &[&str]) -> Reply {
        for pair in pairs.chunks(2) {
            self.store(pair[0], vec![pair[1].to_owned()]);
        }
        Reply::text("OK")
    }

    fn take(&mut self, key: &str) -> Option<Value> {
        let value = self.values.get(key)?.clone();
        self.store(key, Value::new());
        Some(value)
    }

    fn push(&mut self, key: &str, element: &str) -> Reply {
        self.store(key, [self.value(key), &[element.to_owned()]].concat());
        Reply::Integer(self.value(key).len())
    }

    fn pop(&mut self, key: &str) -> Reply {
        let first = self.first(key);
        if let [_, rest @ ..] = self.value(key) {
            self.store(key, rest.to_vec());
        }
        first
    }
}
