//! The words of a blocking command: which keys it waits for, for how long, and the same command for one of them.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, strings_of};
use ringkv_base::database::name_of;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use smallvec::SmallVec;

use crate::catalog::spec::{Awaited, Blocking, CommandSpec, Flags, KeySearch, PutBack};

use super::blocked_keys::{BlockedKeys, blocked_name};

/// A consumer that asks for its pending entries above this ID gets none. The very highest ID would stand for `>`.
const LAST_ID: &str = "18446744073709551615-18446744073709551614";

/// A command that waits until one of its keys has something for it.
#[derive(Clone, Debug)]
pub struct BlockingCommand {
    pub(super) spec: &'static CommandSpec,
    blocking: &'static Blocking,
    pub(super) words: Vec<Bytes>,
    /// The words that are the keys it waits for.
    pub(super) keys: Range<usize>,
    /// `None` waits for ever. Zero is for a read of streams without BLOCK.
    pub(super) timeout: Option<Duration>,
    pub(super) protocol: Protocol,
    /// Whether its connection is strict.
    pub(super) is_strict: bool,
}

impl PartialEq for BlockingCommand {
    /// Compares the words, from which all else follows.
    fn eq(&self, other: &Self) -> bool {
        (&self.words, self.protocol) == (&other.words, other.protocol)
    }
}

impl Eq for BlockingCommand {}

impl BlockingCommand {
    /// Reads a request; `None` if its keys or its timeout are malformed.
    pub(super) fn parse<'a>(
        spec: &'static CommandSpec,
        blocking: &'static Blocking,
        args: impl Iterator<Item = &'a [u8]>,
        protocol: Protocol,
    ) -> Option<Self> {
        let args: SmallVec<[&[u8]; 8]> = args.collect();
        let timeout = (blocking.timeout)(&args).ok()?;
        let mut positions = spec.keys?.positions_in(&args);
        let first = positions.next()?;
        // Every such command has an argument behind its keys.
        let keys = Some(first..first + 1 + positions.len()).filter(|keys| keys.end < args.len())?;
        // They are kept for long, and their buffer is not.
        let words = args.into_iter().map(Bytes::copy_from_slice).collect();
        Some(Self { spec, blocking, words, keys, timeout, protocol, is_strict: false })
    }

    /// Whether it reads all of its streams, and has an ID for each. Any other command pops from one of its keys.
    pub(super) fn reads_streams(&self) -> bool {
        self.finds_keys_by(KeySearch::Streams)
    }

    /// Whether it changes what it finds, as all but XREAD do.
    pub(super) fn writes(&self) -> bool {
        self.spec.flags.contains(Flags::WRITE)
    }

    /// What it waits for.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        self.awaited_at(self.keys.start)
    }

    /// What it waits for in the key at this position.
    pub(super) fn awaited_at(&self, key: usize) -> Option<Awaited> {
        let words = self.for_key(key);
        (self.blocking.awaited)(&words.iter().map(|word| &**word).collect::<SmallVec<[&[u8]; 8]>>()).ok()
    }

    /// The consumer group for which XREADGROUP reads.
    pub(super) fn group(&self) -> Option<Bytes> {
        self.awaited()?.group().cloned()
    }

    /// The positions of its keys on which clients are blocked that it could overtake.
    pub(super) fn blocked_keys(&self, blocked: &BlockedKeys) -> SmallVec<[usize; 4]> {
        if !blocked.has_any() || !self.writes() {
            return SmallVec::new();
        }
        let group = self.reads_streams().then(|| self.group()).flatten();
        let takes = |key: usize| !self.reads_streams() || self.words[key + self.keys.len()] == ">";
        let is_blocked = |&key: &usize| takes(key) && blocked.contains(&blocked_name(&self.words[key], group.as_ref()));
        self.keys.clone().filter(is_blocked).collect()
    }

    /// XREADGROUP for the stream at this position, so that it takes nothing. It still finds a missing group, and adds its consumer.
    pub(super) fn dry_read(&self, key: usize) -> Vec<Bytes> {
        let mut words = self.for_key(key);
        words.pop();
        words.push(LAST_ID.into());
        words
    }

    fn finds_keys_by(&self, search: KeySearch) -> bool {
        self.spec.keys.is_some_and(|keys| keys.search == search)
    }

    pub(super) fn waits(&self) -> bool {
        !self.reads_streams() || self.timeout != Some(Duration::ZERO)
    }

    /// Whether it reads streams that no node has all. Then each is read alone, so that none has to travel.
    pub(super) fn is_divided(&self, coordinator: &ConsistentHashingKvStore) -> bool {
        self.reads_streams() && !coordinator.have_same_replicas(self.slots())
    }

    /// Whether it reads several streams, and has to find them as they are at one moment.
    pub(super) fn needs_one_moment(&self) -> bool {
        self.is_strict && self.reads_streams() && self.keys.len() > 1
    }

    /// Whether these rules give one of its names another key.
    pub(super) fn is_misplaced(&self, rules: &HashTags) -> bool {
        self.spec.key_positions(&self.words).iter().any(|&key| rules.is_misplaced(&self.words[key]))
            && !is_on(Mutation::WaiterKeepsFormerKeys)
    }

    /// The first of the keys that it waits for, in the order of its arguments.
    #[must_use]
    pub fn first_key(&self) -> &[u8] {
        &self.words[self.keys.start]
    }

    /// The slots that it may change.
    #[must_use]
    pub fn updated_slots(&self) -> SmallVec<[Slot; 2]> {
        if self.writes() { self.slots() } else { SmallVec::new() }
    }

    pub(super) fn slots(&self) -> SmallVec<[Slot; 2]> {
        self.spec.key_positions(&self.words).iter().map(|&key| Slot::of_key(&self.words[key])).collect()
    }

    /// The same command for the key at this position alone.
    pub(super) fn for_key(&self, key: usize) -> Vec<Bytes> {
        self.for_keys(key..key + 1)
    }

    /// The same for the keys at these positions.
    pub(super) fn for_keys(&self, keys: Range<usize>) -> Vec<Bytes> {
        let mut words = Vec::with_capacity(self.words.len() - self.keys.len() + keys.len());
        words.extend_from_slice(&self.words[..self.keys.start]);
        if self.finds_keys_by(KeySearch::Counted) {
            words[self.keys.start - 1] = keys.len().to_string().into();
        }
        words.extend_from_slice(&self.words[keys.clone()]);
        match self.reads_streams() {
            true => words.extend_from_slice(&self.words[self.keys.len()..][keys]),
            false => words.extend_from_slice(&self.words[self.keys.end..]),
        }
        words
    }

    /// The position of the key from which a pop has taken what is in `reply`.
    pub(super) fn key_of(&self, reply: &Bytes) -> Option<usize> {
        let strings = strings_of(reply);
        self.keys.clone().find(|&key| strings.first().is_some_and(|name| name == name_of(&self.words[key])))
    }

    /// The command that puts back what `reply` has taken from `key`; `None` if it is not lost without its client.
    pub(super) fn put_back(&self, key: &Bytes, reply: &Bytes) -> Option<Vec<Bytes>> {
        let mut taken = strings_of(reply);
        taken.reverse();
        // The first string of the reply is the name of the key.
        taken.pop()?;
        let args: SmallVec<[&[u8]; 8]> = self.words.iter().map(|word| &**word).collect();
        let PutBack { name, options } = self.blocking.put_back?(&args);
        let options = options.iter().copied().map(Bytes::from);
        Some([name.into(), key.clone()].into_iter().chain(options).chain(taken).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::table;
    use crate::testing;

    fn parse(line: &str) -> Option<BlockingCommand> {
        let requests = testing::request(line);
        let request = requests.first();
        let spec = table::resolve(request.args()).unwrap();
        BlockingCommand::parse(spec, spec.blocking.unwrap(), request.args(), Protocol::Resp2)
    }

    fn line(words: &[Bytes]) -> String {
        String::from_utf8(words.join(&b' ')).unwrap()
    }

    #[test]
    fn a_command_is_narrowed_to_one_key() {
        for (whole, last) in [
            ("BLPOP a b 1.5", "BLPOP b 1.5"),
            ("BLMOVE a b LEFT RIGHT 0", "BLMOVE a b LEFT RIGHT 0"),
            ("BZMPOP 0 2 a b MIN COUNT 3", "BZMPOP 0 1 b MIN COUNT 3"),
            ("XREAD BLOCK 5 STREAMS a b 1 2", "XREAD BLOCK 5 STREAMS b 2"),
            (
                "XREADGROUP GROUP streams block STREAMS count streams 0 >",
                "XREADGROUP GROUP streams block STREAMS streams >",
            ),
        ] {
            let command = parse(whole).unwrap();
            assert_eq!(line(&command.for_key(command.keys.end - 1)), last);
        }
        for request in ["BLPOP a -1", "BLPOP a soon", "BLMPOP 0 2 a LEFT", "BLMPOP 0 0 a LEFT", "XREAD STREAMS a b 0"] {
            assert_eq!(parse(request), None, "{request}");
        }
    }

    #[test]
    fn what_was_taken_goes_back_to_its_place() {
        for (request, reply, undone) in [
            ("BRPOP k 0", "*2\r\n$1\r\nk\r\n$3\r\na\r\n\r\n", Some("RPUSH k a\r\n")),
            ("BLMPOP 0 1 k left COUNT 2", "*2\r\n$1\r\nk\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n", Some("LPUSH k b a")),
            ("BZPOPMIN k 0", "*3\r\n$1\r\nk\r\n$1\r\na\r\n,1.5\r\n", Some("ZADD k NX 1.5 a")),
            ("BRPOPLPUSH k other 0", "$1\r\na\r\n", None),
            ("BLPOP k 0", "-NOQUORUM\r\n", None),
        ] {
            let words = parse(request).unwrap().put_back(&"k".into(), &reply.into());
            assert_eq!(words.as_deref().map(line).as_deref(), undone);
        }
    }
}
