//! A transaction as one update: its keys, and its run.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, is_error, reply};
use ringkv_base::util::name_index::NameIndex;
use ringkv_base::util::short_list::collect_short;
use ringkv_cluster::coordinator::{Keys, StepRef, Traits, Transaction, Word};
use ringkv_cluster::handler::UpdateContext;
use smallvec::SmallVec;

use crate::admin::client::connection::parse_protocol;
use crate::admin::metrics::ScriptTrace;
use crate::catalog::spec::CommandId;
use crate::catalog::table;
use crate::errors::CommandError;
use crate::limits::REPLY_BYTES_MAX;
use crate::request::reserve;
use crate::services::scripting;

use super::context::TransactionContext;
use super::queue::is_message;

/// The clock is read after so many commands, each of which takes about a millisecond at most.
const COMMANDS_PER_TIME_CHECK: usize = 8;
/// Room for a reply such as OK or a number. Most commands of transactions have one.
const SHORT_REPLY_BYTES: usize = 8;
/// Up to so many keys are compared with each other rather than hashed.
const FEW_KEYS: usize = 8;

/// The name of the step after which the replies have another protocol.
const PROTOCOL_STEP: &[u8] = b"HELLO";

/// The step that makes the later steps reply in `protocol`. Its own reply means nothing.
pub(super) fn protocol_step(protocol: Protocol) -> [Bytes; 2] {
    [PROTOCOL_STEP.into(), if protocol == Protocol::Resp3 { "3" } else { "2" }.into()]
}

/// The keys that a transaction names, each once: the watched ones, then those of its commands and scripts. Also its traits.
pub(crate) fn describe(transaction: &Transaction) -> (Keys, Traits) {
    let mut traits = Traits::empty();
    let mut named = DistinctKeys::default();
    let mut ignores_values = !transaction.steps.is_empty();
    transaction.watched.iter().for_each(|watched| named.add((&watched.key).into()));
    for step in transaction.steps() {
        match step {
            StepRef::Script(call) => {
                traits |= Traits::OPEN | Traits::PUSH;
                ignores_values = false;
                call.keys().iter().for_each(|key| named.add(key.into()));
            }
            StepRef::Command(words) => {
                let words: SmallVec<[Word<'_>; 8]> = collect_short(words);
                if let Ok(spec) = table::resolve(words.iter().map(|word| word.bytes))
                    && !is_message(spec.id)
                {
                    ignores_values = ignores_values && (spec.passes_over_values() || spec.id == CommandId::RTrack);
                    if spec.pushes() {
                        traits |= Traits::PUSH;
                    }
                    spec.key_positions(&words).into_iter().for_each(|argument| named.add(words[argument]));
                }
            }
        }
    }
    traits.set(Traits::IGNORES_VALUES, ignores_values);
    (named.keys, traits)
}

/// The first of each key.
#[derive(Default)]
struct DistinctKeys {
    keys: Keys,
    /// Those beyond the first few.
    index: Option<NameIndex>,
}

impl DistinctKeys {
    #[inline]
    fn add(&mut self, key: Word<'_>) {
        if self.keys.iter().take(FEW_KEYS).any(|known| known == key.bytes) {
            return;
        }
        let position = self.keys.len();
        self.keys.push(key.handle());
        if position >= FEW_KEYS && !self.index.get_or_insert_default().insert(position, |position| &self.keys[position])
        {
            self.keys.pop();
        }
    }
}

/// Runs a transaction and replies as EXEC does, with nil if a watched key has changed.
pub(crate) fn apply(
    transaction: &Transaction,
    mut context: TransactionContext<'_>,
    update: &mut UpdateContext<'_>,
) -> Result<(), CommandError> {
    if let Some(changed) = transaction.watched.iter().find(|watched| !context.is_unchanged(watched)) {
        context.note_conflict(&changed.key);
        reply::null_array(update.out, update.protocol);
        return Ok(());
    }
    if let Some(streamed) = &transaction.streamed {
        context.stream_into(streamed);
    }
    let mut trace = ScriptTrace::default();
    let mut protocol = update.protocol;
    let reply_at = update.out.len();
    update.out.reserve((1 + transaction.steps.len()) * SHORT_REPLY_BYTES);
    reply::array(update.out, transaction.steps.len());
    for (done, step) in transaction.steps().enumerate() {
        if done > 0 && done.is_multiple_of(COMMANDS_PER_TIME_CHECK) {
            context.check_time();
        }
        let step_at = update.out.len();
        let mut args = SmallVec::<[&[u8]; 8]>::new();
        let is_stopped = match step {
            _ if context.is_stopped() => true,
            StepRef::Script(call) => {
                scripting::execute(&mut context, call, &mut trace, protocol, update.out)?;
                context.is_stopped()
            }
            StepRef::Command(words) => {
                for word in words.slices() {
                    args.push(word);
                }
                if let [PROTOCOL_STEP, version] = args[..] {
                    protocol = parse_protocol(version)?;
                    reply::ok(update.out);
                    continue;
                }
                context.execute(&args, protocol, update.out).is_err()
            }
        };
        if is_stopped {
            break;
        }
        if is_error(&update.out[step_at..]) && reported_step(transaction).is_none() {
            let spec = (!args.is_empty()).then(|| table::resolve(args.iter().copied()).ok()).flatten();
            trace.add_error(spec, &update.out[step_at..]);
        }
        if reserve::reply(update, 0).is_err() {
            context.time_out();
        }
        if update.out.len() - reply_at + context.streamed_bytes() > REPLY_BYTES_MAX {
            update.out.truncate(reply_at);
            return Err(context.fail(CommandError::RepliesTooLarge, update));
        }
    }
    if context.yield_if_overtaking(update.out, reply_at) {
        return Ok(());
    }
    if context.lookups != [0; 2] && !matches!(reported_step(transaction), Some(StepRef::Command(_))) {
        trace.lookups = context.lookups;
    }
    trace.further_keys = context.keys_with_due_events();
    trace.attach(update.out, reply_at);
    context.finish(update)
}

/// The command that a client has sent alone, if the transaction only adds a report of its keys (`client/own_writes.rs`).
/// The client's node counts that command. The report of a client's transaction has a third word.
fn reported_step(transaction: &Transaction) -> Option<StepRef<'_>> {
    let mut steps = transaction.steps();
    let (Some(first), Some(StepRef::Command(mut last)), None) = (steps.next(), steps.next(), steps.next()) else {
        return None;
    };
    (table::lookup(last.next()?.bytes)?.id == CommandId::RTrack && last.count() == 1).then_some(first)
}

#[cfg(test)]
mod tests {
    use ringkv_cluster::coordinator::{Seen, Step, WatchedKey, WordList};

    use super::*;

    #[test]
    fn each_key_is_named_once() {
        for (line, keys) in
            [("SET a 1 MGET b a w PING", "wab"), ("SET a 1 MGET b a w c d e f g h i g h i b PING", "wabcdefghi")]
        {
            let mut words = WordList::default();
            words.extend(line.split(' ').map(Into::into));
            let watched = vec![WatchedKey::new("w".into(), Seen::nothing(), None)];
            let steps = [3, words.words().count() - 4, 1].map(Step::command).into();
            assert_eq!(
                describe(&Transaction { watched, steps, words, ..Transaction::default() }).0.concat(),
                keys.as_bytes()
            );
        }
    }
}
