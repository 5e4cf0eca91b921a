//! The command by which a transaction reaches the node that carries it out: REXEC header [key version ...] word ...
//!
//! An update is forwarded by its words, so a transaction needs to be one list of words. The watched keys come first,
//! each with the version that the client's node has seen, or `-` if there was no value. Then follow the words of all
//! commands. The header says how many watched keys there are, and how many words each command has: `1 3 2` is one
//! watched key, a command of three words, and one of two. The words of the client stay as they are, without a copy.

use std::collections::HashSet;

use bytes::Bytes;
use foldhash::fast::RandomState;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::limits::REPLY_BYTES_MAX;
use crate::command::{scripting, updates};
use crate::coordinator::{RunScope, UpdateCommand};
use crate::handler::UpdateContext;
use crate::ring::Slot;
use crate::version::Version;

use super::context::TransactionContext;
use super::queue::is_message;
use super::watch::WatchedKey;

const NAME: Bytes = Bytes::from_static(b"REXEC");
/// The version of a watched key that had no value.
const ABSENT: Bytes = Bytes::from_static(b"-");
/// The words before the watched keys.
const HEADER_WORDS: usize = 2;
/// The clock is read after so many commands, each of which takes about a millisecond at most.
const COMMANDS_PER_TIME_CHECK: usize = 8;

/// The division of a transaction's words into watched keys and commands.
#[derive(PartialEq, Eq, Debug)]
struct Layout {
    watched: usize,
    /// The number of words of each command.
    commands: Vec<usize>,
}

impl Layout {
    fn to_header(&self) -> Bytes {
        let mut header = self.watched.to_string();
        let mut number = itoa::Buffer::new();
        for &words in &self.commands {
            header.push(' ');
            header.push_str(number.format(words));
        }
        header.into()
    }

    /// The layout of these words; `None` if the header does not fit them.
    fn parse(args: &[impl AsRef<[u8]>]) -> Option<Self> {
        let header = std::str::from_utf8(args.get(1)?.as_ref()).ok()?;
        let mut numbers = header.split(' ').map(|number| number.parse::<usize>().ok());
        let watched = numbers.next()??;
        let commands = numbers.collect::<Option<Vec<usize>>>()?;
        let start = watched.checked_mul(2)?.checked_add(HEADER_WORDS)?;
        let end = commands.iter().try_fold(start, |end, &words| end.checked_add(words))?;
        (end == args.len() && !commands.contains(&0)).then_some(Self { watched, commands })
    }

    /// The watched keys among `args`, each with the text of its version.
    fn watched<'a, Word>(&self, args: &'a [Word]) -> &'a [[Word; 2]] {
        args[HEADER_WORDS..HEADER_WORDS + 2 * self.watched].as_chunks().0
    }

    /// The words of each command among `args`.
    fn commands<'a, Word>(&self, args: &'a [Word]) -> impl Iterator<Item = &'a [Word]> {
        let mut rest = &args[HEADER_WORDS + 2 * self.watched..];
        self.commands.iter().map(move |&words| rest.split_off(..words).expect("the layout fits the words"))
    }
}

/// The update that carries out a transaction if the watched keys have not changed. `words` are those of all its
/// commands, and `lengths` says how many each one has.
pub(super) fn build_update(
    watched: &[WatchedKey],
    lengths: Vec<usize>,
    words: Vec<Bytes>,
    protocol: Protocol,
) -> UpdateCommand {
    let layout = Layout { watched: watched.len(), commands: lengths };
    let mut args = Vec::with_capacity(HEADER_WORDS + 2 * watched.len() + words.len());
    args.extend([NAME, layout.to_header()]);
    for WatchedKey { key, version } in watched {
        args.extend([key.clone(), version.map_or(ABSENT, |version| Bytes::copy_from_slice(&version.to_text()))]);
    }
    args.extend(words);
    update_of(&layout, args, protocol)
}

/// Parses a transaction that another node has forwarded.
///
/// # Errors
/// The words do not fit together.
pub(in crate::command) fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let layout = Layout::parse(&args).ok_or(CommandError::Syntax)?;
    Ok(update_of(&layout, args, protocol))
}

fn update_of(layout: &Layout, args: Vec<Bytes>, protocol: Protocol) -> UpdateCommand {
    let mut keys: SmallVec<[Bytes; 1]> = layout.watched(&args).iter().map(|[key, _]| key.clone()).collect();
    for command in layout.commands(&args) {
        if let Some(declared) = scripting::declared_keys(command) {
            keys.extend(declared.iter().cloned());
        } else if let Ok(spec) = table::resolve(command.iter().map(|word| &**word))
            && !is_message(spec.id)
        {
            let named = spec.key_positions(command).into_iter();
            keys.extend(named.map(|argument| command[argument].clone()));
        }
    }
    if keys.len() > 1 {
        let mut known = HashSet::with_capacity_and_hasher(keys.len(), RandomState::default());
        keys.retain(|key| known.insert(key.clone()));
    }
    let slot = keys.first().map_or(Slot::FIRST, |key| Slot::of_key(key));
    UpdateCommand { slot, keys, args, protocol, update_fn: updates::apply_update, propose_locally: false }
}

/// REXEC: replies as EXEC does, with nil if a watched key has changed.
pub(in crate::command) fn apply(
    update: &mut UpdateContext<'_>,
    scope: Option<RunScope<'_>>,
) -> Result<(), CommandError> {
    let layout = Layout::parse(update.args).ok_or(CommandError::Syntax)?;
    let mut context = TransactionContext::new(update, scope);
    for [key, version] in layout.watched(update.args) {
        let seen = if **version == *ABSENT { None } else { Some(Version::parse(version).ok_or(CommandError::Syntax)?) };
        if context.version_of(key) != seen {
            reply::null_array(update.out, update.protocol);
            return Ok(());
        }
    }
    let reply_at = update.out.len();
    reply::array(update.out, layout.commands.len());
    for (done, command) in layout.commands(update.args).enumerate() {
        if done > 0 && done.is_multiple_of(COMMANDS_PER_TIME_CHECK) {
            context.check_time();
        }
        let is_stopped = if context.is_stopped() {
            true
        } else if scripting::declared_keys(command).is_some() {
            scripting::execute(&mut context, command, update.protocol, update.out)?;
            context.is_stopped()
        } else {
            context.execute(command, update.protocol, update.out).is_err()
        };
        if is_stopped {
            break;
        }
        if update.out.len() - reply_at > REPLY_BYTES_MAX {
            update.out.truncate(reply_at);
            return Err(CommandError::RepliesTooLarge);
        }
    }
    context.finish(update)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ring::NodeNumber;
    use crate::version::{Hlc, Incarnation};

    fn word() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..8).prop_map(Bytes::from)
    }

    fn watched_key() -> impl Strategy<Value = WatchedKey> {
        let version = (any::<u64>(), any::<u16>(), any::<u64>()).prop_map(|(hlc, node, incarnation)| {
            Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation))
        });
        (word(), prop::option::of(version)).prop_map(|(key, version)| WatchedKey { key, version })
    }

    proptest! {
        #[test]
        fn a_transaction_survives_the_way_to_another_node(
            watched in prop::collection::vec(watched_key(), 0..4),
            commands in prop::collection::vec(prop::collection::vec(word(), 1..5), 0..5),
        ) {
            let lengths = commands.iter().map(Vec::len).collect();
            let sent = build_update(&watched, lengths, commands.concat(), Protocol::Resp3);
            let layout = Layout::parse(&sent.args).unwrap();
            let received = update_of(&layout, sent.args.clone(), Protocol::Resp3);
            prop_assert_eq!(&received.keys, &sent.keys);
            prop_assert_eq!(received.slot, sent.slot);
            let arrived: Vec<&[Bytes]> = layout.commands(&received.args).collect();
            prop_assert_eq!(arrived, commands.iter().map(Vec::as_slice).collect::<Vec<_>>());
            for ([key, version], sent) in layout.watched(&received.args).iter().zip(&watched) {
                prop_assert_eq!((key, Version::parse(version)), (&sent.key, sent.version));
            }
        }
    }

    #[test]
    fn words_that_do_not_fit_the_header_are_refused() {
        for words in [
            "REXEC",
            "REXEC 0 1",
            "REXEC 0 1 GET k",
            "REXEC 1 2 k - GET",
            "REXEC 0 0",
            "REXEC x GET",
            "REXEC 18446744073709551615 1",
            "REXEC 0 18446744073709551615 GET",
        ] {
            let words: Vec<&str> = words.split(' ').collect();
            let header = words.get(1..words.len().min(3)).unwrap_or_default().join(" ");
            let rest = words.get(3..).unwrap_or_default().iter().copied();
            let args = [words[0], &header].into_iter().chain(rest).map(|word| Bytes::from(word.to_owned())).collect();
            assert!(parse_update(args, Protocol::Resp2).is_err(), "{words:?}");
        }
    }

    #[test]
    fn each_key_is_named_once() {
        let watched = [WatchedKey { key: Bytes::from_static(b"w"), version: None }];
        let words = ["SET", "a", "1", "MGET", "b", "a", "w", "PING"].map(|word| Bytes::from_static(word.as_bytes()));
        let update = build_update(&watched, vec![3, 4, 1], words.into(), Protocol::Resp2);
        assert_eq!(update.keys.as_slice(), ["w", "a", "b"]);
        assert_eq!(update.slot, Slot::of_key(b"w"));
    }
}
