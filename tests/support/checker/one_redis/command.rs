//! The commands that the model knows, in a short notation.
//!
//! `GET a` is a plain command. `MULTI GET a, SET b v` is a whole transaction. `EVAL` or `EVAL_RO` in place of `MULTI` makes it a
//! script that returns the replies of these calls, and `EVAL_OPEN` a script that declares only its first key.

use std::fmt;

/// In a value, this stands for the padding that makes it long.
pub(crate) const LONG: &str = "~";

/// What has to take effect in one step.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub(crate) form: Form,
    pub(super) calls: Vec<Call>,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    Plain,
    Transaction,
    Script,
    ReadOnlyScript,
    OpenScript,
}

/// The words of one Redis command.
#[derive(Clone, Debug)]
pub(super) struct Call(pub(super) Vec<String>);

impl Command {
    pub(crate) fn parse(text: &str) -> Self {
        let (form, calls) = match text.split_once(' ') {
            Some(("MULTI", calls)) => (Form::Transaction, calls),
            Some(("EVAL", calls)) => (Form::Script, calls),
            Some(("EVAL_RO", calls)) => (Form::ReadOnlyScript, calls),
            Some(("EVAL_OPEN", calls)) => (Form::OpenScript, calls),
            _ => (Form::Plain, text),
        };
        let calls = calls.split(", ").map(|call| Call(call.split(' ').map(String::from).collect())).collect();
        Self { form, calls, text: text.to_owned() }
    }

    /// What a client sends for it. The reply to the last request is that of the command.
    pub(crate) fn requests(&self) -> Vec<String> {
        let calls = self.calls.iter().map(|call| call.0.join(" "));
        match self.form {
            Form::Plain => calls.collect(),
            Form::Transaction => ["MULTI".to_owned()].into_iter().chain(calls).chain(["EXEC".to_owned()]).collect(),
            Form::Script | Form::ReadOnlyScript | Form::OpenScript => {
                let keys = self.declared_keys();
                let (script, arguments) = self.script();
                vec![format!("{script} {} {} {}", keys.len(), keys.join(" "), arguments.join(" "))]
            }
        }
    }

    pub(crate) fn may_write(&self) -> bool {
        self.calls.iter().any(Call::may_write)
    }

    pub(crate) fn is_watch(&self) -> bool {
        self.calls[0].name() == "WATCH"
    }

    /// Each of its keys once.
    pub(crate) fn keys(&self) -> Vec<&str> {
        let mut keys = Vec::new();
        for key in self.calls.iter().flat_map(Call::keys) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    /// Whether both declare one and the same key.
    pub(super) fn shares_key_with(&self, other: &Self) -> bool {
        self.declared_keys().iter().any(|key| other.declared_keys().contains(key))
    }

    fn declared_keys(&self) -> Vec<&str> {
        let mut keys = self.keys();
        if self.form == Form::OpenScript {
            keys.truncate(1);
        }
        keys
    }

    /// The command's name with the source, and the arguments after the keys.
    fn script(&self) -> (String, Vec<&str>) {
        let keys = self.declared_keys();
        let mut arguments = Vec::new();
        let mut calls = Vec::new();
        for call in &self.calls {
            let mut words = vec![format!("'{}'", call.name())];
            for word in &call.0[1..] {
                if let Some(place) = keys.iter().position(|key| key == word) {
                    words.push(format!("KEYS[{}]", place + 1));
                } else {
                    arguments.push(word.as_str());
                    words.push(format!("ARGV[{}]", arguments.len()));
                }
            }
            calls.push(format!("redis.call({})", words.join(", ")));
        }
        let name = if self.form == Form::ReadOnlyScript { "EVAL_RO" } else { "EVAL" };
        (format!("{name} \"return {{{}}}\"", calls.join(", ")), arguments)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Call {
    fn name(&self) -> &str {
        &self.0[0]
    }

    pub(super) fn may_write(&self) -> bool {
        !matches!(
            self.name(),
            "GET" | "MGET" | "STRLEN" | "EXISTS" | "HGET" | "HGETALL" | "SUNION" | "LRANGE" | "DBSIZE" | "WATCH"
        )
    }

    /// Whether what it does to one key may depend on another.
    pub(super) fn links_keys(&self) -> bool {
        matches!(self.name(), "RENAME" | "COPY" | "LMOVE" | "MSETNX" | "BLPOP")
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let arguments = &self.0[1..];
        let (end, step) = match self.name() {
            "MGET" | "EXISTS" | "DEL" | "UNLINK" | "SUNION" => (arguments.len(), 1),
            "MSET" | "MSETNX" => (arguments.len(), 2),
            "RENAME" | "COPY" | "LMOVE" => (2, 1),
            "BLPOP" => (arguments.len() - 1, 1),
            "PUBLISH" | "DBSIZE" => (0, 1),
            _ => (1, 1),
        };
        arguments[..end].iter().step_by(step).map(String::as_str)
    }
}
