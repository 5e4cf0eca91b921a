//! Random edits of documents on both sides of the size at which their form changes, beside a plain tree.
//!
//! An independent implementation of paths finds the values that the model changes.

use std::fmt;

use fastrand::Rng;
use ringkv_base::value::delta;
use serde_json_path::{JsonPath, PathElement};

use super::*;

#[derive(Clone, PartialEq, Debug)]
enum Model {
    Null,
    Boolean(bool),
    Integer(i64),
    String(String),
    Array(Vec<Self>),
    Object(Vec<(String, Self)>),
}

impl fmt::Display for Model {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |string: &String| serde_json::to_string(string).unwrap();
        match self {
            Self::Null => write!(out, "null"),
            Self::Boolean(value) => write!(out, "{value}"),
            Self::Integer(value) => write!(out, "{value}"),
            Self::String(value) => write!(out, "{}", quoted(value)),
            Self::Array(all) => write!(out, "[{}]", all.iter().map(Self::to_string).collect::<Vec<_>>().join(",")),
            Self::Object(all) => {
                let members: Vec<_> = all.iter().map(|(name, value)| format!("{}:{value}", quoted(name))).collect();
                write!(out, "{{{}}}", members.join(","))
            }
        }
    }
}

fn random_name(rng: &mut Rng) -> String {
    char::from(b'a' + rng.u8(..6)).to_string()
}

fn random_string(rng: &mut Rng) -> String {
    let len = [3, 3, 3, 100, 700, 3000][rng.usize(..6)];
    (0..rng.usize(..len)).map(|_| ['a', 'a', ',', ']', 'é', '"', '\\', '\u{1}'][rng.usize(..8)]).collect()
}

impl Model {
    fn random(rng: &mut Rng, depth: usize) -> Self {
        match rng.usize(..if depth == 0 { 5 } else { 12 }) {
            0 => [Self::Null, Self::Boolean(true), Self::Boolean(false)][rng.usize(..3)].clone(),
            1 | 2 => Self::Integer(rng.i64(-2..1000)),
            3 | 4 => Self::String(random_string(rng)),
            5 => Self::Array((0..rng.usize(..400)).map(|_| Self::Integer(rng.i64(0..9999))).collect()),
            6..9 => Self::Array((0..rng.usize(..5)).map(|_| Self::random(rng, depth - 1)).collect()),
            _ => Self::random_object(rng, depth),
        }
    }

    fn random_object(rng: &mut Rng, depth: usize) -> Self {
        let mut object = Self::Object(Vec::new());
        for _ in 0..rng.usize(..6) {
            object.put(&random_name(rng), Self::random(rng, depth - 1));
        }
        object
    }

    fn put(&mut self, name: &str, value: Self) {
        let Self::Object(members) = self else { return };
        match members.iter_mut().find(|member| member.0 == name) {
            Some(member) => member.1 = value,
            None => members.push((name.to_owned(), value)),
        }
    }

    fn child(&mut self, position: usize) -> &mut Self {
        match self {
            Self::Array(elements) => &mut elements[position],
            Self::Object(members) => &mut members[position].1,
            _ => panic!("a scalar has no children"),
        }
    }

    fn at(&mut self, location: &[usize]) -> &mut Self {
        location.iter().fold(self, |value, &position| value.child(position))
    }

    fn remove(&mut self, position: usize) {
        match self {
            Self::Array(elements) => drop(elements.remove(position)),
            Self::Object(members) => drop(members.remove(position)),
            _ => panic!("a scalar has no children"),
        }
    }

    /// RFC 7396.
    fn merge(&mut self, patch: &Self) {
        let Self::Object(changes) = patch else { return *self = patch.clone() };
        if !matches!(self, Self::Object(_)) {
            *self = Self::Object(Vec::new());
        }
        for (name, change) in changes {
            let Self::Object(members) = self else { unreachable!() };
            let mut member =
                members.iter().find(|member| member.0 == *name).map_or(Self::Null, |found| found.1.clone());
            member.merge(change);
            match change {
                Self::Null => members.retain(|member| member.0 != *name),
                _ => self.put(name, member),
            }
        }
    }

    /// The distinct places of the values that a path selects, the last one first.
    fn locations(&mut self, path: &str) -> Vec<Vec<usize>> {
        let json: serde_json::Value = serde_json::from_str(&self.to_string()).unwrap();
        let mut locations = Vec::new();
        for found in JsonPath::parse(path).unwrap().query_located(&json).locations() {
            let mut location = Vec::new();
            for step in found.iter() {
                let position = match (step, self.at(&location)) {
                    (PathElement::Name(name), Self::Object(all)) => all.iter().position(|one| one.0 == *name).unwrap(),
                    (step, _) => step.as_index().unwrap(),
                };
                location.push(position);
            }
            locations.push(location);
        }
        locations.sort_by(|one, other| other.cmp(one));
        locations.dedup();
        locations
    }

    /// A path that mostly leads to values, and seldom to many.
    fn random_path(&mut self, rng: &mut Rng) -> String {
        let (mut path, mut value) = ("$".to_owned(), self);
        while path == "$" || rng.usize(..3) > 0 {
            let (position, step) = match &*value {
                Self::Array(all) if !all.is_empty() => Some(rng.usize(..all.len())).map(|at| (at, at.to_string())),
                Self::Object(all) if !all.is_empty() => {
                    Some(rng.usize(..all.len())).map(|at| (at, format!("'{}'", all[at].0)))
                }
                _ => None,
            }
            .unwrap_or_default();
            if step.is_empty() {
                break;
            }
            let segment = match rng.usize(..16) {
                0 => "[*]".to_owned(),
                1 => format!("..[{step}]"),
                2 => format!("[{step},0,{step},::-97]"),
                _ => format!("[{step}]"),
            };
            path.push_str(&segment);
            value = value.child(position);
        }
        path
    }
}

/// Applies a random edit to the model, and returns its command.
fn random_edit(model: &mut Model, rng: &mut Rng) -> Vec<String> {
    let path = model.random_path(rng);
    let mut locations = model.locations(&path);
    let depth = if locations.len() > 20 { 0 } else { 2 };
    let value = if depth > 0 && rng.bool() { Model::random_object(rng, depth) } else { Model::random(rng, depth) };
    let (suffix, (start, stop)) = (random_string(rng), (rng.usize(..2), rng.usize(..300)));
    let (name, args) = match rng.usize(..14) {
        _ if path == "$" || rng.usize(..8) == 0 => {
            let name = random_name(rng);
            let (path, text) = (format!("$.{name}"), value.to_string());
            model.put(&name, value);
            return ["JSON.SET", "k", &path, &text].map(String::from).into();
        }
        0 if !locations.is_empty() => ("SET", vec![value.to_string()]),
        1 | 2 if !locations.is_empty() && value != Model::Null => ("MERGE", vec![value.to_string()]),
        3 => ("DEL", vec![]),
        4 => ("CLEAR", vec![]),
        5 => ("NUMINCRBY", vec!["99".to_owned()]),
        6 => ("TOGGLE", vec![]),
        7 | 8 => ("STRAPPEND", vec![Model::String(suffix.clone()).to_string()]),
        9 => ("ARRINSERT", vec!["0".to_owned(), value.to_string(), "7".to_owned()]),
        10 => ("ARRPOP", vec![stop.to_string()]),
        11 => ("ARRTRIM", vec![start.to_string(), stop.to_string()]),
        _ => ("ARRAPPEND", vec![value.to_string()]),
    };
    if name == "MERGE" {
        let all = locations.clone();
        locations.retain(|inner| !all.iter().any(|outer| outer != inner && inner.starts_with(outer)));
    }
    for location in locations {
        match (name, model.at(&location)) {
            ("SET", target) => *target = value.clone(),
            ("MERGE", target) => target.merge(&value),
            ("DEL", _) => model.at(&location[..location.len() - 1]).remove(location[location.len() - 1]),
            ("CLEAR", Model::Array(elements)) => elements.clear(),
            ("CLEAR", Model::Object(members)) => members.clear(),
            ("CLEAR", Model::Integer(number)) => *number = 0,
            ("NUMINCRBY", Model::Integer(number)) => *number += 99,
            ("TOGGLE", Model::Boolean(value)) => *value = !*value,
            ("STRAPPEND", Model::String(string)) => string.push_str(&suffix),
            ("ARRINSERT", Model::Array(elements)) => drop(elements.splice(0..0, [value.clone(), Model::Integer(7)])),
            ("ARRPOP", Model::Array(elements)) if !elements.is_empty() => {
                elements.remove(stop.min(elements.len() - 1));
            }
            ("ARRTRIM", Model::Array(elements)) => *elements = elements.drain(..).take(stop + 1).skip(start).collect(),
            ("ARRAPPEND", Model::Array(elements)) => elements.push(value.clone()),
            _ => {}
        }
    }
    [format!("JSON.{name}"), "k".to_owned(), path].into_iter().chain(args).collect()
}

/// The value as another node gets it, which checks all rules of its form.
fn transferred(value: &Value) -> Value {
    let mut bytes = Vec::new();
    value.as_ref().encode(&mut bytes);
    Value::decode_collection(bytes.into()).unwrap()
}

#[test]
fn edits_change_what_they_change_in_a_plain_tree_and_a_replica_follows_by_their_deltas() {
    let (mut flat, mut trees, mut deltas) = (0, 0, 0);
    for seed in 0..40 {
        let rng = &mut Rng::with_seed(seed);
        let mut model = Model::random_object(rng, 3);
        let mut value = document(&model.to_string());
        let mut replica = transferred(value.as_ref().unwrap());
        for step in 0..100 {
            let (before, command) = (value.clone().unwrap(), random_edit(&mut model, rng));
            let words: Vec<&str> = command.iter().map(String::as_str).collect();
            let (reply, case) =
                (run(&mut value, &words, Protocol::Resp2), format!("seed {seed}, step {step}: {:?}", &words[..3]));
            assert!(!reply.starts_with('-'), "{case}: {reply}");
            assert!(text_of(&mut value) == model.to_string(), "{case}");
            let after = value.as_ref().unwrap();
            let delta = delta::diff(before.as_ref(), after.as_ref());
            deltas += usize::from(delta.is_some());
            replica = delta.map_or_else(|| transferred(after), |delta| delta::apply(replica.as_ref(), &delta).unwrap());
            assert!(replica == *after && transferred(after) == *after, "{case}");
            *(if matches!(after, Value::Flat(_)) { &mut flat } else { &mut trees }) += 1;
        }
    }
    assert!(flat > 500 && trees > 500 && deltas > 2000, "{flat} flat, {trees} trees, {deltas} deltas");
}
