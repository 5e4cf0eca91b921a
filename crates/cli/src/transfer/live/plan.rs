//! Decides for each key in a batch of replicated writes whether its commands are replayed or its value is copied.

use std::collections::{BTreeMap, HashMap};

use crate::connection::{Reply, Request};

/// Commands on the one key that follows their name, whose effect depends on nothing but its value.
#[rustfmt::skip]
const REPLAYABLE: &[&str] = &[
    "SET", "SETNX", "GETSET", "APPEND", "SETRANGE", "SETBIT", "BITFIELD", "INCR", "INCRBY", "DECR", "DECRBY",
    "PEXPIREAT", "EXPIREAT", "PERSIST",
    "HSET", "HMSET", "HSETNX", "HDEL", "HINCRBY",
    "LPUSH", "RPUSH", "LPUSHX", "RPUSHX", "LPOP", "RPOP", "LSET", "LINSERT", "LREM", "LTRIM",
    "SADD", "SREM",
    "ZADD", "ZINCRBY", "ZREM", "ZPOPMIN", "ZPOPMAX", "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE", "ZREMRANGEBYLEX",
    "XADD", "XDEL", "XTRIM", "XACK", "XCLAIM", "XSETID",
];

type Words = Vec<Vec<u8>>;

/// The offset at which each key was last copied, by database and name.
pub(super) type CopyOffsets = HashMap<(u64, Vec<u8>), u64>;

/// A command of the replication stream.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) database: u64,
    /// The position in the stream behind it.
    pub(super) offset: u64,
    /// Its name in upper case, and its arguments.
    pub(super) words: Words,
}

/// How a key is brought up to date.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Action {
    Replay(Vec<Words>),
    Copy,
}

/// The actions of a batch, which are independent of each other.
pub(super) struct Plan<'a> {
    copied_at: &'a CopyOffsets,
    /// By database and key.
    pub(super) actions: BTreeMap<u64, BTreeMap<Vec<u8>, Action>>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(copied_at: &'a CopyOffsets) -> Self {
        Self { copied_at, actions: BTreeMap::new() }
    }

    /// Adds a write, or gives it back if only the source can tell its keys.
    pub(super) fn add(&mut self, write: Write) -> Option<Write> {
        let Write { database, offset, .. } = write;
        match (write.words[0].as_slice(), &write.words[1..]) {
            (b"DEL" | b"UNLINK", keys) => {
                for key in keys {
                    self.replay(database, key.clone(), offset, vec![b"DEL".to_vec(), key.clone()]);
                }
            }
            (b"MSET" | b"MSETNX", pairs) => {
                for pair in pairs.chunks_exact(2) {
                    self.replay(database, pair[0].clone(), offset, [&[b"SET".to_vec()], pair].concat());
                }
            }
            (b"MOVE", [key, destination, ..]) => {
                self.copy(database, key.clone(), offset);
                self.copy(number(destination).unwrap_or(database), key.clone(), offset);
            }
            (b"COPY", [_, key, options @ ..]) => {
                let destination = options.iter().rev().find_map(|word| number(word));
                self.copy(destination.unwrap_or(database), key.clone(), offset);
            }
            (b"XGROUP", [_, key, ..]) => self.replay(database, key.clone(), offset, write.words),
            (name, [key, ..]) if REPLAYABLE.iter().any(|known| known.as_bytes() == name) => {
                self.replay(database, key.clone(), offset, write.words);
            }
            _ => return Some(write),
        }
        None
    }

    /// Has a key copied because of the write at `offset`. The copy includes all other writes of the batch.
    pub(super) fn copy(&mut self, database: u64, key: Vec<u8>, offset: u64) {
        if let Some(action) = self.action(database, key, offset) {
            *action = Action::Copy;
        }
    }

    fn replay(&mut self, database: u64, key: Vec<u8>, offset: u64, words: Words) {
        if let Some(Action::Replay(commands)) = self.action(database, key, offset) {
            if overwrites(&words) {
                commands.clear();
            }
            commands.push(words);
        }
    }

    /// The action of a key, unless an earlier copy includes the write at `offset`.
    fn action(&mut self, database: u64, key: Vec<u8>, offset: u64) -> Option<&mut Action> {
        let name = (database, key);
        if self.copied_at.get(&name).is_some_and(|&copied_at| offset <= copied_at) {
            return None;
        }
        Some(self.actions.entry(database).or_default().entry(name.1).or_insert(Action::Replay(Vec::new())))
    }
}

pub(super) fn number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Whether the result of a command is the same whatever its key held before.
fn overwrites(words: &Words) -> bool {
    match (words[0].as_slice(), &words[1..]) {
        (b"DEL", _) | (b"SET", [_, _]) => true,
        (b"SET", [_, _, option, _]) => option.eq_ignore_ascii_case(b"PXAT"),
        _ => false,
    }
}

/// The request that replays the commands of a key. A transaction keeps their order when nodes fail, and an EXISTS before
/// each shows whether it met a value.
pub(super) fn replay_request(key: &[u8], commands: &[Words]) -> Request {
    let append = |request: Request, words: &Words| request.and(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    match commands {
        [words] if overwrites(words) => append(Request::default(), words),
        _ => commands
            .iter()
            .fold(Request::new(&[b"MULTI"]), |request, words| append(request.and(&[b"EXISTS", key]), words))
            .and(&[b"EXEC"]),
    }
}

/// Whether the replies to [`replay_request`] prove that the commands did what they did at the source. A missing key
/// proves nothing: it may be new, or have expired here since the source ran the command.
pub(super) fn was_replayed(commands: &[Words], replies: &[Reply]) -> bool {
    match replies {
        _ if replies.iter().any(|reply| reply.error().is_some()) => false,
        [_] => true,
        [.., Reply::Array(results)] => commands
            .iter()
            .zip(results.iter().step_by(2))
            .all(|(words, exists)| overwrites(words) || *exists == Reply::Integer(1)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Words {
        line.split(' ').map(Vec::from).collect()
    }

    fn replay(lines: &[&str]) -> Action {
        Action::Replay(lines.iter().copied().map(words).collect())
    }

    /// The plan of writes to database 0 at the offsets 1, 2 and so on.
    fn plan<'a>(copied_at: &'a CopyOffsets, lines: &[&str]) -> Plan<'a> {
        let mut plan = Plan::new(copied_at);
        for (offset, line) in (1..).zip(lines) {
            assert!(plan.add(Write { database: 0, offset, words: words(line) }).is_none());
        }
        plan
    }

    #[test]
    fn commands_are_grouped_by_key_from_its_last_overwrite_on() {
        let actions = plan(&CopyOffsets::new(), &["INCR a", "MSET a 5 b 6", "SET a 7 KEEPTTL", "UNLINK b"]).actions;
        assert_eq!(actions[&0][&b"a"[..]], replay(&["SET a 5", "SET a 7 KEEPTTL"]));
        assert_eq!(actions[&0][&b"b"[..]], replay(&["DEL b"]));
    }

    #[test]
    fn writes_that_a_copy_includes_are_dropped() {
        let copied_at = CopyOffsets::from([((0, b"a".to_vec()), 2)]);
        let actions = plan(&copied_at, &["MOVE a 3", "INCR a", "DECR a"]).actions;
        assert_eq!(actions[&0][&b"a"[..]], replay(&["DECR a"]));
        assert_eq!(actions[&3][&b"a"[..]], Action::Copy);
    }

    #[test]
    fn a_key_that_is_copied_has_nothing_replayed() {
        let actions = plan(&CopyOffsets::new(), &["INCR b", "COPY a b REPLACE", "INCR b", "COPY a c DB 2"]).actions;
        assert_eq!((&actions[&0][&b"b"[..]], &actions[&2][&b"c"[..]]), (&Action::Copy, &Action::Copy));
    }

    #[test]
    fn an_error_or_a_missing_key_puts_a_replay_in_doubt() {
        let commands = [words("SET a 1"), words("INCR a")];
        let ok = || Reply::Simple("OK".to_owned());
        let results = |exists, last| Reply::Array(vec![Reply::Integer(0), ok(), Reply::Integer(exists), last]);
        assert!(was_replayed(&commands, &[ok(), results(1, Reply::Integer(2))]));
        for reply in [
            results(0, Reply::Integer(1)),
            results(1, Reply::Error("OOM".to_owned())),
            Reply::Error("INDETERMINATE".to_owned()),
        ] {
            assert!(!was_replayed(&commands, &[ok(), reply]));
        }
    }
}
