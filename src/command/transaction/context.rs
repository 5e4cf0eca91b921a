//! Several commands as one update: each one sees what those before it have changed, and has the reply that it has
//! outside.
//!
//! An update gets the current values of its keys once, and returns all changes together. A [`TransactionContext`] keeps
//! a working copy of each key in between. Every command on keys runs on these copies: the handlers of
//! [`crate::command::updates`] and the replies of [`crate::command::read_query`] serve a single command and a
//! transaction alike. A copy is made only of a key that changes.
//!
//! A command may name a key that the update was not given. It is not carried out, and the update has to start again
//! with that key ([`TransactionContext::finish`] requests it).

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use foldhash::fast::RandomState;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::command::errors::CommandError;
use crate::command::read_query::{self, ReadQuery};
use crate::command::spec::{CommandId, CommandSpec};
use crate::command::{bitfield, config_get, connection, lcs, table, updates};
use crate::coordinator::{Change, Changes, CurrentValue, UpdateContext};
use crate::time::UnixMs;
use crate::version::Version;

/// A command names keys that the update was not given. It has had no effect and has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::command) struct MissingKeys;

/// The keys of an update while its commands are carried out.
#[derive(Debug)]
pub(in crate::command) struct TransactionContext<'a> {
    /// In the order of [`UpdateContext::keys`]. Of a key that occurs there twice the first is used.
    keys: Vec<WorkingCopy<'a>>,
    positions: HashMap<&'a [u8], usize, RandomState>,
    missing: BTreeSet<Bytes>,
    now: UnixMs,
}

/// What a key held when the update began, and how the commands so far have changed it.
#[derive(Debug)]
struct WorkingCopy<'a> {
    before: Option<CurrentValue<'a>>,
    change: Option<Change>,
}

impl WorkingCopy<'_> {
    fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        match &self.change {
            None => self.before,
            Some(Change::Put { value, expires_at }) if expires_at.is_none_or(|at| now < at) => {
                let version = self.before.map(|before| before.version).unwrap_or_default();
                Some(CurrentValue { value: value.as_ref(), expires_at: *expires_at, version })
            }
            &Some(Change::Expire(expires_at)) if expires_at.is_none_or(|at| now < at) => {
                self.before.map(|before| CurrentValue { expires_at, ..before })
            }
            Some(_) => None,
        }
    }

    fn apply(&mut self, change: Change) {
        match (&mut self.change, change) {
            (Some(Change::Put { expires_at, .. }), Change::Expire(at)) => *expires_at = at,
            (earlier, change) => *earlier = Some(change),
        }
    }

    /// The change to carry out. A key that was absent and is absent again does not change.
    fn into_change(self, now: UnixMs) -> Option<Change> {
        let is_absent = self.before.is_none() && self.current(now).is_none();
        self.change.filter(|_| !is_absent)
    }
}

/// Whether [`TransactionContext::execute`] carries out this command: all on keys that the client names, and those that
/// need neither keys nor the node.
pub(in crate::command) fn is_executable(spec: &CommandSpec) -> bool {
    let needs_nothing = matches!(spec.id, CommandId::Ping | CommandId::Echo | CommandId::Time);
    let has_keys = spec.keys.is_some_and(|keys| keys.are_keys());
    !spec.is_internal() && spec.id != CommandId::Watch && (has_keys || needs_nothing)
}

impl<'a> TransactionContext<'a> {
    /// Begins with the values that the update was given.
    pub(in crate::command) fn new(update: &UpdateContext<'a>) -> Self {
        let mut positions = HashMap::with_capacity_and_hasher(update.keys.len(), RandomState::default());
        for (position, key) in update.keys.iter().enumerate() {
            positions.entry(*key).or_insert(position);
        }
        let keys = update.current.iter().map(|&before| WorkingCopy { before, change: None }).collect();
        Self { keys, positions, missing: BTreeSet::new(), now: update.now }
    }

    /// The version of a key's record; `None` if it has no value, or is no key of the update.
    pub(super) fn version_of(&self, key: &[u8]) -> Option<Version> {
        let position = *self.positions.get(key)?;
        self.keys[position].before.map(|before| before.version)
    }

    /// Carries out a command and appends its reply, which may be an error. `args` begin with its name.
    ///
    /// # Errors
    /// The update lacks keys of this command.
    pub(in crate::command) fn execute(
        &mut self,
        args: &[&[u8]],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), MissingKeys> {
        let spec = match table::resolve(args.iter().copied()) {
            Ok(spec) if is_executable(spec) => spec,
            Ok(spec) => return reply_error(out, &CommandError::NotInUpdate(spec.name)),
            Err(error) => return reply_error(out, &error),
        };
        let keys = self.find_keys(key_names(spec, args))?;
        let reply_at = out.len();
        if let Err(error) = self.run(spec, args, &keys, protocol, out) {
            out.truncate(reply_at);
            return reply_error(out, &error);
        }
        if self.missing.is_empty() { Ok(()) } else { Err(MissingKeys) }
    }

    /// Ends the update: moves the changes into it, or the keys that it lacks.
    pub(in crate::command) fn finish(self, update: &mut UpdateContext<'_>) {
        let Self { keys, missing, now, .. } = self;
        let changed = keys.into_iter().enumerate();
        update.changes = match missing.is_empty() {
            true => changed.filter_map(|(position, key)| Some((position, key.into_change(now)?))).collect(),
            false => Changes::new(),
        };
        update.more_keys = missing.into_iter().collect();
    }

    /// The positions of a command's keys.
    fn find_keys<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> Result<SmallVec<[usize; 4]>, MissingKeys> {
        let mut found = SmallVec::new();
        for key in keys {
            match self.positions.get(key) {
                Some(&position) => found.push(position),
                None => drop(self.missing.insert(Bytes::copy_from_slice(key))),
            }
        }
        if self.missing.is_empty() { Ok(found) } else { Err(MissingKeys) }
    }

    /// Carries out a command on the keys at these positions.
    fn run(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        keys: &[usize],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        use CommandId as Id;
        match spec.id {
            Id::Ping => connection::write_pong(args, out)?,
            Id::Echo => reply::bulk(out, args[1]),
            Id::Time => config_get::write_time(self.now, out),
            Id::MGet => {
                reply::array(out, keys.len());
                for &key in keys {
                    self.write_reply(ReadQuery::ValueOrNil, key, protocol, out);
                }
            }
            Id::MSet => self.put_all(args, keys, out)?,
            Id::Exists | Id::Touch => write_count(keys.iter().filter(|&&key| self.current(key).is_some()).count(), out),
            Id::Del | Id::Unlink => write_count(keys.iter().filter(|&&key| self.delete(key)).count(), out),
            Id::BitFieldRo => {
                let operations = bitfield::parse_operations(args[2..].iter().copied())?;
                let fields = bitfield::read_only_fields(&operations).ok_or(CommandError::BitfieldReadOnly)?;
                bitfield::write_reply(&fields, self.string(keys[0]).ok_or(CommandError::WrongType)?, out);
            }
            Id::Lcs => {
                let (one, other) =
                    self.string(keys[0]).zip(self.string(keys[1])).ok_or(CommandError::text(lcs::NO_STRINGS))?;
                let options = lcs::parse_options(args[3..].iter().copied())?;
                lcs::compare_at_once(one, other, options, protocol, out);
            }
            _ => match ReadQuery::parse(spec, args, self.now)? {
                Some(query) => self.write_reply(query, keys[0], protocol, out),
                None => self.update(spec, args, keys, protocol, out)?,
            },
        }
        Ok(())
    }

    /// Runs the handler of an update, and applies its changes to the working copies.
    fn update(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        keys: &[usize],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let handler = updates::handler_of(spec).ok_or(CommandError::NotInUpdate(spec.name))?;
        let (mut keys, mut further, reply_at) = (SmallVec::<[usize; 4]>::from(keys), Vec::<Bytes>::new(), out.len());
        loop {
            let (changes, more_keys) = {
                let names: SmallVec<[&[u8]; 4]> =
                    key_names(spec, args).chain(further.iter().map(|key| &**key)).collect();
                let current: SmallVec<[Option<CurrentValue<'_>>; 4]> =
                    keys.iter().map(|&key| self.current(key)).collect();
                let mut context = UpdateContext::new(args, &names, &current, self.now, protocol, out);
                handler(&mut context)?;
                (context.changes, context.more_keys)
            };
            if more_keys.is_empty() {
                for (position, change) in changes {
                    self.keys[keys[position]].apply(change);
                }
                return Ok(());
            }
            out.truncate(reply_at);
            let Ok(found) = self.find_keys(more_keys.iter().map(|key| &**key)) else { return Ok(()) };
            keys.extend(found);
            further.extend(more_keys);
        }
    }

    fn current(&self, key: usize) -> Option<CurrentValue<'_>> {
        self.keys[key].current(self.now)
    }

    /// The string of a key; an absent one counts as empty. `None` if it holds a collection.
    fn string(&self, key: usize) -> Option<&[u8]> {
        self.current(key).map_or(Some(&[]), |current| current.value.as_string())
    }

    fn write_reply(&self, query: ReadQuery, key: usize, protocol: Protocol, out: &mut Vec<u8>) {
        let live = self.current(key).map(|current| (current.value, current.expires_at));
        read_query::write_reply(query, live, protocol, out);
    }

    /// MSET: of a key that is named twice the last value counts.
    fn put_all(&mut self, args: &[&[u8]], keys: &[usize], out: &mut Vec<u8>) -> Result<(), CommandError> {
        let (pairs, []) = args[1..].as_chunks::<2>() else { return Err(CommandError::WrongArity("mset")) };
        for (&key, [_, value]) in keys.iter().zip(pairs) {
            self.keys[key].change = Some(Change::Put { value: Bytes::copy_from_slice(value).into(), expires_at: None });
        }
        reply::ok(out);
        Ok(())
    }

    /// Deletes a key. Returns whether it had a value.
    fn delete(&mut self, key: usize) -> bool {
        let has_value = self.current(key).is_some();
        if has_value {
            self.keys[key].change = Some(Change::Delete);
        }
        has_value
    }
}

/// The keys of a command, in order.
pub(in crate::command) fn key_names<'a>(spec: &CommandSpec, args: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    spec.key_positions(args).into_iter().map(|argument| args[argument])
}

#[expect(clippy::unnecessary_wraps, reason = "an error is a reply, so the command was carried out")]
fn reply_error(out: &mut Vec<u8>, error: &CommandError) -> Result<(), MissingKeys> {
    reply::error(out, &error.to_string());
    Ok(())
}

fn write_count(count: usize, out: &mut Vec<u8>) {
    reply::integer(out, i64::try_from(count).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests;
