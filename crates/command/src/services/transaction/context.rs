//! Several commands as one update: each one sees what those before it have changed, and has the reply that it has
//! outside.
//!
//! An update gets the current values of its keys once, and returns all changes together. A [`TransactionContext`] keeps
//! a working copy of each key in between. Every command on keys runs on these copies: the handlers of
//! [`crate::request::updates`] and the replies of [`crate::data::key::read_query`] serve a single command and a
//! transaction alike. A copy is made only of a key that changes.
//!
//! A command may name a key that the update was not given. Then it works on this node's own copy where that is possible,
//! and otherwise the run stops. In both cases [`TransactionContext::finish`] requests the key.

mod cold_values;
mod further_keys;
mod growth;
mod limits;
mod listing;
mod missing_keys;
mod node;
mod streams;
mod working_copies;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::config::EventClasses;
use ringkv_base::hash_tags::Tagging;
use ringkv_base::memory::job::{self, Use};
use ringkv_base::memory::working::Need;
use ringkv_base::pubsub::{Accesses, Message, OwnedMessage};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::stopwatch::Stopwatch;
use ringkv_base::value::limits::in_place_bytes_max;
use ringkv_base::value::{Value, ValueRef};
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{GroupKeys, RunScope, Seen, WatchedKey};
use ringkv_cluster::handler::{Change, CurrentValue, Interruption, StreamedReplies, StreamedReply, UpdateContext};
use smallvec::SmallVec;

use crate::admin::client::connection;
use crate::admin::config::config_get;
use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::catalog::table;
use crate::data::key::qualify::parse_database_below;
use crate::data::key::read_query::{self, ReadQuery};
use crate::errors::CommandError;
use crate::request::updates::{self, Handler};

use super::queue::{is_executable, is_message};
use cold_values::{Access, ColdValues};
use growth::Growth;
use streams::Streams;
use working_copies::{Source, WorkingCopies, WorkingCopy, names_of};

pub(crate) use node::{Caller, NodeCommands, Serving, is_about_node};

/// For up to so many keys, a new list of the changes is quicker than shrinking the memory of the copies.
const COPIED_CHANGES_MAX: usize = 64;
/// The memory of all that the scripts of an update publish.
const PUBLISHED_BYTES_MAX: usize = 64 << 20;
/// A quick run reserves nothing, so it is repeated as a job once its commands have produced more than this.
const QUICK_BYTES_MAX: usize = 4 << 20;

/// A command names keys that the update was not given. It has had no effect and has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MissingKeys;

/// The keys of an update while its commands are carried out.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct TransactionContext<'a> {
    /// First so many that the update was `given`, in their order, then further ones.
    keys: WorkingCopies<'a>,
    given: usize,
    missing: BTreeSet<Bytes>,
    now: UnixMs,
    scope: Option<RunScope<'a>>,
    node: Option<&'a Weak<dyn NodeCommands>>,
    events: Option<EventClasses>,
    pub(crate) tagging: &'a Tagging,
    /// The positions of the keys that were absent and have been written.
    created: Vec<usize>,
    messages: Vec<OwnedMessage>,
    published_bytes: usize,
    listed_bytes: usize,
    /// The replies and the large results of its commands so far.
    produced_bytes: usize,
    /// Whether its node uses cold values.
    has_cold_values: bool,
    cold: ColdValues,
    /// Whether all its commands only ask if their keys exist.
    ignores_values: bool,
    /// It runs since the first script began.
    stopwatch: Option<Stopwatch>,
    /// By which SCRIPT KILL ends its scripts.
    kill_switch: Option<Arc<AtomicBool>>,
    has_read_clock: bool,
    /// Whether its commands come from a script at present.
    pub(crate) is_in_script: bool,
    /// Whether its listings may come from this node's own store, once a listing has asked that.
    are_copies_complete: Option<bool>,
    has_asked_for_subscribers: bool,
    interruption: Option<Interruption>,
    /// The keys whose blocked clients a script that yields has overtaken.
    overtaken: BTreeSet<Bytes>,
    /// Why a flush could not list all its keys. The whole update fails then, since no later step may find them.
    flush_error: Option<CommandError>,
    /// How many keys its commands have read that had no value, and how many that had one.
    pub(crate) lookups: [u64; 2],
    /// As [`UpdateContext::shared_bytes`].
    shared_bytes: usize,
    /// Set if large replies may be streamed.
    streams: Option<Box<Streams>>,
    /// Set in a job, and if the node has a `maxmemory`.
    growth: Option<Box<Growth<'a>>>,
    /// The sum of what its commands have added, as far as they report that. It stands for `growth` where that is not set.
    growth_max: usize,
}

impl<'a> TransactionContext<'a> {
    /// Begins with the values that the update was given.
    pub(crate) fn new(
        update: &UpdateContext<'a>,
        scope: Option<RunScope<'a>>,
        node: Option<&'a Weak<dyn NodeCommands>>,
    ) -> Self {
        // A slow update has a group of its own, with all keys that an earlier run has found.
        let expected_keys =
            scope.filter(|scope| scope.may_block).and_then(|scope| scope.group).map_or(0, GroupKeys::count);
        let mut keys = WorkingCopies::new(update.keys, update.current, expected_keys);
        for key in (0..).map_while(|place| scope?.given_key(place)) {
            keys.push(Source::Group(key));
        }
        Self {
            given: keys.all.len(),
            keys,
            missing: BTreeSet::new(),
            now: update.now,
            scope,
            node,
            events: update.events,
            tagging: scope.map_or(Tagging::none(), |scope| &scope.replica.topology.tagging),
            created: Vec::new(),
            messages: Vec::new(),
            published_bytes: 0,
            listed_bytes: 0,
            produced_bytes: 0,
            has_cold_values: scope.is_some_and(|scope| scope.replica.store.cold().is_in_use()),
            cold: ColdValues::default(),
            ignores_values: update.ignores_values,
            stopwatch: None,
            kill_switch: None,
            has_read_clock: false,
            is_in_script: false,
            are_copies_complete: None,
            has_asked_for_subscribers: false,
            interruption: None,
            overtaken: BTreeSet::new(),
            flush_error: None,
            lookups: [0; 2],
            shared_bytes: 0,
            streams: None,
            growth_max: 0,
            growth: scope
                .filter(|scope| scope.may_block || scope.node.memory.limit() > 0)
                .map(|scope| Box::new(Growth::new(&scope.node.memory))),
        }
    }

    /// Whether the run cannot go on.
    pub(crate) fn is_stopped(&self) -> bool {
        self.interruption.is_some() || !self.missing.is_empty()
    }

    /// Checks that the scripts of the update may publish one more message.
    pub(crate) fn count_message(&mut self, channel: &[u8], payload: &[u8]) -> Result<(), CommandError> {
        self.published_bytes += size_of::<OwnedMessage>() + channel.len() + payload.len();
        if self.published_bytes > PUBLISHED_BYTES_MAX {
            return Err(CommandError::text(
                "ERR a script can publish 64 MB at most: divide its work among several calls",
            ));
        }
        Ok(())
    }

    /// Has a message published if the update takes effect, and replies with the number of subscribers. Outside of scripts,
    /// those of other nodes are left to `messages.rs`.
    fn publish(&mut self, message: Message<'_>, out: &mut Vec<u8>) {
        let here = self.scope.map_or(0, |scope| scope.node.subscriptions.receiver_count(message));
        let elsewhere = if self.is_in_script { self.remote_receivers(message) } else { 0 };
        if self.may_block() {
            self.reserve_changes();
        }
        self.messages.push(message.into());
        reply::count(out, here + elsewhere);
    }

    /// Whether a watched key is as WATCH has seen it.
    pub(super) fn is_unchanged(&self, watched: &WatchedKey) -> bool {
        let before =
            self.keys.position_of(&watched.key).and_then(|position| self.keys[position].version_before(self.now));
        match before {
            Some(before) => watched.seen() == Seen::Value(before),
            None => self.scope.is_some_and(|scope| missing_keys::has_stayed_missing(watched, scope)),
        }
    }

    /// Carries out a command and appends its reply, which may be an error. `args` begin with its name.
    ///
    /// # Errors
    /// The update lacks keys of this command, or has to run on another thread.
    pub(crate) fn execute(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), MissingKeys> {
        match table::resolve(args.iter().copied()) {
            Ok(spec) => self.execute_command(spec, args, protocol, out),
            Err(error) => reply_error(out, &error),
        }
    }

    /// The same for a command that was looked up.
    ///
    /// # Errors
    /// As [`Self::execute`].
    pub(crate) fn execute_command(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), MissingKeys> {
        if is_message(spec.id) {
            let message = Message { is_sharded: spec.id == CommandId::SPublish, channel: args[1], payload: args[2] };
            self.publish(message, out);
            return Ok(());
        } else if spec.id == CommandId::RTrack {
            self.keys.write_uses(self.now, out);
            return Ok(());
        } else if !is_executable(spec) {
            return reply_error(out, &CommandError::NotInUpdate(spec.name));
        }
        let keys = self.find_keys(key_names(spec, args), self.access_of(spec))?;
        if spec.flags.contains(Flags::READONLY) {
            for &key in &keys {
                self.keys[key].reads |= Accesses::READ_LAST;
            }
        }
        if spec.flags.contains(Flags::READONLY) || spec.counts_lookup {
            for &key in &keys {
                self.lookups[usize::from(self.keys[key].exists(self.now))] += 1;
            }
        }
        let reply_at = out.len();
        if let Err(error) = self.run(spec, args, &keys, protocol, out) {
            out.truncate(reply_at);
            reply::error(out, &error.to_string());
        }
        self.produced_bytes += out.len() - reply_at;
        if self.may_block() {
            if spec.flags.contains(Flags::READONLY) {
                self.check_measured_read(&keys);
            }
            self.reserve_changes();
        } else if self.produced_bytes > QUICK_BYTES_MAX {
            self.time_out();
        }
        if self.is_stopped() { Err(MissingKeys) } else { Ok(()) }
    }

    /// Ends the run: moves its changes and messages into the update, and the keys that it was not given.
    ///
    /// # Errors
    /// Its scripts have used up all the time that they can get, or were killed; or it does not fit into `maxmemory`; or too
    /// few replicas can log its changes; or a flush has failed.
    pub(crate) fn finish(mut self, update: &mut UpdateContext<'_>) -> Result<(), CommandError> {
        if (self.growth.is_some() || self.growth_max > 0) && !self.is_stopped() {
            Need { bytes: update.pending_bytes, growth: update.growth } = self.reserve_changes();
        }
        if let Err(error) = self.check_limits() {
            return Err(self.fail(error, update));
        }
        if self.tagging.former.is_some() {
            self.keep_former_keys();
        }
        if self.has_cold_values {
            self.free_copies();
        }
        let is_stopped = self.is_stopped();
        if !is_stopped {
            update.shared_bytes = self.shared_bytes;
            if let Some(streams) = self.streams.take() {
                streams.keep();
            }
        }
        let Self { keys, given, missing, now, messages, interruption, .. } = self;
        let keys = keys.into_all();
        report_further_keys(&keys[given..], now, update);
        if !missing.is_empty() {
            update.more_keys.extend(missing);
        }
        update.interruption = interruption;
        if !is_stopped {
            let count = keys.len();
            let changed = keys.into_iter().enumerate();
            let changes = changed.filter_map(|(position, key)| Some((position, key.into_change(now)?)));
            if count <= COPIED_CHANGES_MAX {
                update.changes.reserve_exact(count);
                update.changes.extend(changes);
            } else {
                // A `Vec` is collected in the memory of the copies.
                update.changes = changes.collect::<Vec<_>>().into();
            }
            update.messages = messages;
        }
        Ok(())
    }

    /// Ends the run with an error. Like a reply, that counts only if the replicas confirm the keys that it was not given.
    #[cold]
    pub(crate) fn fail(self, error: CommandError, update: &mut UpdateContext<'_>) -> CommandError {
        if let Some(scope) = self.scope.filter(|scope| !scope.replica.topology.is_unreplicated()) {
            report_further_keys(&self.keys.all[self.given..], self.now, update);
            // Replicas that cannot log promise nothing. A run that has come to such a key fails whatever it holds.
            let has_logs =
                |key: &[u8]| scope.node.persistence.check_logs_for_update(std::iter::once(Slot::of_key(key))).is_ok();
            let further = std::mem::take(&mut update.more_keys).into_iter().zip(std::mem::take(&mut update.peeked));
            (update.more_keys, update.peeked) = further.filter(|(key, _)| has_logs(key)).unzip();
            if let Some(guesses) = scope.guesses {
                guesses.note_limit();
            }
        }
        error
    }

    #[inline]
    fn check_limits(&self) -> Result<(), CommandError> {
        if self.interruption == Some(Interruption::TooSlow) && self.may_block() {
            return Err(self.time_out_error());
        }
        let is_stopped = self.is_stopped();
        if let Some(scope) = self.scope.filter(|_| !is_stopped) {
            if let Some(error) = &self.flush_error {
                return Err(error.clone());
            }
            let changed = self.keys.all.iter().filter(|key| key.change.is_some()).map(|key| Slot::of_key(key.name()));
            scope.node.persistence.check_logs_for_update(changed).map_err(CommandError::text)?;
        }
        Ok(())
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
            Id::Time => config_get::write_time(self.read_clock(), out),
            Id::Move if let Err(error) = parse_database_below(args[2], self.databases()) => return Err(error),
            Id::ObjectFreq if self.scope.is_some_and(|scope| scope.node.memory.policy().is_lfu()) => {
                self.write_frequency(keys[0], protocol, out);
            }
            _ if let Some(parse) = spec.read => self.read(parse(args, self.now)?, keys[0], protocol, out),
            _ => self.update(spec, args, keys, protocol, out)?,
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
        let handler = spec.handler.ok_or(CommandError::NotInUpdate(spec.name))?;
        if spec.writes_one_key() {
            return self.update_one_key(spec, handler, (args, protocol, out), keys[0]);
        }
        let (mut keys, reply_at) = (SmallVec::<[usize; 4]>::from(keys), out.len());
        loop {
            let pending_bytes;
            let shared_bytes;
            let growth;
            let mut streamed = None;
            let (result, interruption) = {
                let names: SmallVec<[&[u8]; 4]> = keys.iter().map(|&key| self.keys[key].name()).collect();
                let current: SmallVec<[Option<CurrentValue<'_>>; 4]> = match self.access_of(spec) == Some(Access::Skip)
                {
                    true => keys.iter().map(|&key| self.keys[key].current_unread(self.now)).collect(),
                    false => keys.iter().map(|&key| self.current(key)).collect(),
                };
                let mut context = UpdateContext::new(args, &names, &current, self.now, protocol, out);
                (context.events, context.is_interruptible) = (self.events, !self.may_block());
                context.is_in_script = self.is_in_script;
                context.is_nested = true;
                context.memory = self.memory();
                context.streamed = self.may_stream(&keys).then_some(&mut streamed);
                let result = updates::call(spec, handler, &mut context);
                pending_bytes = context.pending_bytes;
                shared_bytes = context.shared_bytes;
                growth = context.growth;
                (result.map(|()| (context.changes, context.more_keys, context.messages)), context.interruption)
            };
            self.interruption = self.interruption.or(interruption);
            self.produced_bytes += pending_bytes;
            self.shared_bytes += shared_bytes;
            self.growth_max += growth;
            let (changes, mut more_keys, messages) = result?;
            if more_keys.is_empty() {
                if let Some(end) = streamed {
                    self.add_streamed(end, out, reply_at);
                }
                self.messages.extend(messages);
                for (position, change) in changes {
                    self.apply(keys[position], change);
                }
                return Ok(());
            }
            out.truncate(reply_at);
            for key in &mut more_keys {
                self.tagging.rules.place(key);
            }
            let Ok(found) = self.find_keys(more_keys.iter().map(|key| &**key), Some(Access::Keep)) else {
                return Ok(());
            };
            keys.extend(found);
        }
    }

    /// The same by a shorter way, for a write whose only key is its first argument. Trees that an earlier command has made are
    /// changed where they are, unless keyspace events need their old value.
    fn update_one_key(
        &mut self,
        spec: &CommandSpec,
        handler: Handler,
        (args, protocol, out): (&[&[u8]], Protocol, &mut Vec<u8>),
        key: usize,
    ) -> Result<(), CommandError> {
        let memory = self.memory();
        let (now, events, is_interruptible, copy) = (self.now, self.events, !self.may_block(), &mut self.keys[key]);
        let is_small =
            |value: ValueRef<'_>| value.byte_len() < in_place_bytes_max(args.iter().map(|word| word.len()).sum());
        let (current, in_place) = match copy {
            WorkingCopy { change: Some(Change::Put { value: Value::Tree(trees), expires_at }), .. }
                if spec.in_place
                    && events.is_none()
                    && expires_at.is_none_or(|at| now < at)
                    && is_small(ValueRef::Tree(trees)) =>
            {
                ([Some(CurrentValue::placeholder(*expires_at, Version::default()))], Some(trees))
            }
            copy => ([copy.current(now)], None),
        };
        let mut context = UpdateContext::new(args, &args[1..2], &current, now, protocol, out);
        (context.in_place, context.events, context.is_interruptible) = (in_place, events, is_interruptible);
        context.is_nested = true;
        context.memory = memory;
        let result = updates::call(spec, handler, &mut context);
        let UpdateContext { changes, messages, interruption, pending_bytes, growth, .. } = context;
        self.produced_bytes += pending_bytes;
        self.growth_max += growth;
        self.interruption = self.interruption.or(interruption);
        result?;
        self.messages.extend(messages);
        for (_, change) in changes {
            self.apply(key, change);
        }
        Ok(())
    }

    fn apply(&mut self, key: usize, change: Change) {
        let copy = &mut self.keys[key];
        let is_first = copy.change.is_none();
        if is_first && copy.version_before(self.now).is_none() {
            self.created.push(key);
        }
        copy.apply(change);
        if let Some(growth) = &mut self.growth {
            growth.note(copy, is_first, self.now);
        }
    }

    /// The time for TIME, in microseconds. It is later than any that an earlier update has read.
    fn read_clock(&mut self) -> u64 {
        let Some(RunScope { replica, times, .. }) = self.scope else { return self.now.0.saturating_mul(1000) };
        let step = u64::from(!std::mem::replace(&mut self.has_read_clock, true));
        let read = || replica.clock.rising_micros(step, || replica.wall.exact_micros());
        times.map_or_else(read, |times| times.next_or(read))
    }

    fn current(&self, key: usize) -> Option<CurrentValue<'_>> {
        self.keys[key].current(self.now)
    }

    /// The reply of OBJECT FREQ under an LFU policy: the counter of this node's copy, or 0 without one.
    fn write_frequency(&mut self, key: usize, protocol: Protocol, out: &mut Vec<u8>) {
        if self.current(key).is_none() {
            reply::null(out, protocol);
        } else if let Some(scope) = self.scope_without_locks() {
            let name = self.keys[key].name();
            reply::integer(out, scope.replica.store.frequency(Slot::of_key(name), name, self.now).unwrap_or(0).into());
        }
    }

    /// Lets a run that is a job put its large replies into `all`.
    pub(crate) fn stream_into(&mut self, all: &Arc<StreamedReplies>) {
        if self.may_block() {
            self.streams = Some(Box::new(Streams::new(Arc::clone(all))));
        }
    }

    /// About the size of the streamed replies so far.
    #[inline]
    pub(crate) fn streamed_bytes(&self) -> usize {
        self.streams.as_ref().map_or(0, |streams| streams.bytes)
    }

    /// Whether the reply to a command on the keys at these positions may be streamed. Cold values would all stay loaded for it,
    /// and each version that the run makes of a value would be kept beside the next one.
    #[inline]
    fn may_stream(&self, keys: &[usize]) -> bool {
        let is_stored =
            |&key: &usize| self.keys[key].cold_record(self.now).is_none() && !self.keys[key].has_new_value();
        self.streams.is_some() && keys.iter().all(is_stored)
    }

    #[cold]
    fn add_streamed(&mut self, end: StreamedReply, out: &mut Vec<u8>, reply_at: usize) {
        let streams = self.streams.as_mut().expect("only a run with streams lets its commands stream");
        if streams.add(end, out, reply_at).is_err() {
            self.time_out();
        }
    }

    /// Replies with a property of one key, unless that is too much work for this thread.
    fn read(&mut self, query: ReadQuery, key: usize, protocol: Protocol, out: &mut Vec<u8>) {
        let reply_at = out.len();
        if self.may_stream(&[key])
            && let Some(current) = self.current(key)
            && let Some(end) = streams::begin_read(query, (self.keys[key].name(), current), self.now, protocol, out)
        {
            return self.add_streamed(end, out, reply_at);
        }
        match self.current(key).map(|current| (current.value, current.expires_at)) {
            Some((value, _)) if !query.work(value).is_quick() && !self.may_block() => self.time_out(),
            Some((value, _))
                if self.may_block() && job::reserve(Use::Reply, 2 * out.len() + query.reply_bytes(value)).is_err() =>
            {
                self.time_out();
            }
            live => read_query::write_reply(query, live, protocol, out),
        }
    }
}

#[inline]
fn report_further_keys(further: &[WorkingCopy<'_>], now: UnixMs, update: &mut UpdateContext<'_>) {
    update.peeked = further.iter().map(|key| key.version_before(now)).collect();
    update.more_keys = names_of(further);
}

/// The keys of a command, in order.
pub(crate) fn key_names<'a>(spec: &CommandSpec, args: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    spec.key_positions(args).into_iter().map(|argument| args[argument])
}

#[expect(clippy::unnecessary_wraps, reason = "an error is a reply, so the command was carried out")]
fn reply_error(out: &mut Vec<u8>, error: &CommandError) -> Result<(), MissingKeys> {
    reply::error(out, &error.to_string());
    Ok(())
}

#[cfg(test)]
mod tests;
