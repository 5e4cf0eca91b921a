//! Reads the text of INFO, from which the metrics and the dashboard take their numbers.

use std::collections::BTreeMap;

/// Values by name: the lines of INFO, or the parts of one line.
pub(super) struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    pub(super) fn of_info(text: &'a str) -> Self {
        Self(text.lines().filter_map(|line| line.split_once(':')).collect())
    }

    /// The parts of a value such as `keys=3,expires=0`.
    pub(super) fn of_line(value: &'a str) -> Self {
        Self(value.split(',').filter_map(|part| part.split_once('=')).collect())
    }

    pub(super) fn with(mut self, name: &'a str, value: &'a str) -> Self {
        self.0.insert(name, value);
        self
    }

    /// A value, with the colons that INFO escapes; empty if there is none.
    pub(super) fn text(&self, name: &str) -> String {
        self.0.get(name).map(|value| value.replace("%3A", ":")).unwrap_or_default()
    }

    /// A value as a number. The states `ok` and `err` are 1 and 0.
    pub(super) fn number(&self, name: &str) -> Option<f64> {
        match *self.0.get(name)? {
            "ok" => Some(1.0),
            "err" => Some(0.0),
            value => value.parse().ok(),
        }
    }

    /// The lines whose names begin with `prefix`: the rest of each name, and the parts of its value.
    pub(super) fn lines(&self, prefix: &'a str) -> impl Iterator<Item = (&'a str, Self)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, Self::of_line(value))))
    }
}
