//! A transaction as one update: its keys, and its run.

use bytes::Bytes;
use foldhash::{HashSet, HashSetExt};
use smallvec::SmallVec;

use crate::codec::reply;
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::limits::REPLY_BYTES_MAX;
use crate::command::metrics::ScriptTrace;
use crate::command::scripting;
use crate::coordinator::{Keys, StepRef, Traits, Transaction, WatchedKey};
use crate::handler::UpdateContext;

use super::context::TransactionContext;
use super::queue::is_message;

/// The clock is read after so many commands, each of which takes about a millisecond at most.
const COMMANDS_PER_TIME_CHECK: usize = 8;
/// Room for a reply such as OK or a number. Most commands of transactions have one.
const SHORT_REPLY_BYTES: usize = 8;
/// Up to so many keys are compared with each other rather than hashed.
const FEW_KEYS: usize = 8;

/// The keys that a transaction names, each once: the watched ones, then those of its commands and scripts. Also its traits.
pub(in crate::command) fn describe(transaction: &Transaction) -> (Keys, Traits) {
    let mut traits = Traits::empty();
    let mut named: SmallVec<[&Bytes; FEW_KEYS]> = transaction.watched.iter().map(|watched| &watched.key).collect();
    for step in transaction.steps() {
        match step {
            StepRef::Script(call) => {
                traits |= Traits::OPEN | Traits::PUSH;
                named.extend(call.keys());
            }
            StepRef::Command(words) => {
                if let Ok(spec) = table::resolve(words.iter().map(|word| &**word))
                    && !is_message(spec.id)
                {
                    if spec.pushes() {
                        traits |= Traits::PUSH;
                    }
                    named.extend(spec.key_positions(words).into_iter().map(|argument| &words[argument]));
                }
            }
        }
    }
    (distinct(named), traits)
}

/// The first of each key.
fn distinct(named: SmallVec<[&Bytes; FEW_KEYS]>) -> Keys {
    if named.len() <= FEW_KEYS {
        let is_first = |&(place, key): &(usize, &&Bytes)| !named[..place].contains(key);
        return named.iter().enumerate().filter(is_first).map(|(_, &key)| key.clone()).collect();
    }
    let mut known = HashSet::with_capacity(named.len());
    named.into_iter().filter(|&key| known.insert(key)).cloned().collect()
}

/// Runs a transaction and replies as EXEC does, with nil if a watched key has changed.
pub(in crate::command) fn apply(
    transaction: &Transaction,
    mut context: TransactionContext<'_>,
    update: &mut UpdateContext<'_>,
) -> Result<(), CommandError> {
    if transaction.watched.iter().any(|WatchedKey { key, version }| context.version_of(key) != *version) {
        reply::null_array(update.out, update.protocol);
        return Ok(());
    }
    let (mut trace, reply_at) = (ScriptTrace::default(), update.out.len());
    update.out.reserve((1 + transaction.steps.len()) * SHORT_REPLY_BYTES);
    reply::array(update.out, transaction.steps.len());
    for (done, step) in transaction.steps().enumerate() {
        if done > 0 && done.is_multiple_of(COMMANDS_PER_TIME_CHECK) {
            context.check_time();
        }
        let is_stopped = match step {
            _ if context.is_stopped() => true,
            StepRef::Script(call) => {
                scripting::execute(&mut context, call, &mut trace, update.protocol, update.out)?;
                context.is_stopped()
            }
            StepRef::Command(words) => {
                let args: SmallVec<[&[u8]; 8]> = words.iter().map(|word| &**word).collect();
                context.execute(&args, update.protocol, update.out).is_err()
            }
        };
        if is_stopped {
            break;
        }
        if update.out.len() - reply_at > REPLY_BYTES_MAX {
            update.out.truncate(reply_at);
            return Err(CommandError::RepliesTooLarge);
        }
    }
    trace.attach(update.out, reply_at);
    context.finish(update)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::Step;

    #[test]
    fn each_key_is_named_once() {
        for line in ["SET a 1 MGET b a w PING", "SET a 1 MGET b a w b a w b a w PING"] {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            let (watched, lengths) = (vec![WatchedKey { key: "w".into(), version: None }], [3, words.len() - 4, 1]);
            assert_eq!(
                describe(&Transaction { watched, steps: lengths.map(Step::Command).into(), words }).0[..],
                ["w", "a", "b"]
            );
        }
    }
}
