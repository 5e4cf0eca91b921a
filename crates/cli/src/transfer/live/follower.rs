//! Carries out the plan of each batch of replicated writes: replays commands in the cluster, and copies keys.

use std::collections::BTreeMap;

use ringkv_base::rdb::{Decoded, Entry, Item};

use super::plan::{Action, CopyOffsets, Plan, Write, replay_request, was_replayed};
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::client::{Backoff, Client};
use crate::transfer::failure;
use crate::transfer::loader::Loader;
use crate::transfer::progress::Warnings;
use crate::transfer::scan::{Dumped, ExpiryQuery, unreadable};
use crate::transfer::shards::SLOTS_HAVE_MOVED;

const INFO: &[&[u8]] = &[b"INFO", b"replication"];
/// The field of INFO with the offset behind the last write.
const OFFSET: &str = "master_repl_offset";
/// A server nearly always runs a few pipelined commands without a break, so a read is repeated at once so often.
const ATTEMPTS_WITHOUT_PAUSE: usize = 8;
/// How many values the source is asked for at once, which it has to buffer.
const COPY_KEYS_MAX: usize = 256;

pub(super) struct Follower<'a> {
    source: &'a mut Client,
    replication_id: String,
    expiry_query: ExpiryQuery,
    /// The keys whose copies are ahead of the stream, so their number is bounded by the lag.
    copied_at: CopyOffsets,
    warnings: Warnings,
    pub(super) replayed: u64,
    pub(super) copied: u64,
}

impl<'a> Follower<'a> {
    /// Fails at once if the source does not tell its offset.
    pub(super) fn new(source: &'a mut Client, replication_id: &str, warnings: Warnings) -> Result<Self, Failure> {
        let (expiry_query, replication_id) = (ExpiryQuery::of(source)?, replication_id.to_owned());
        let copied_at = CopyOffsets::new();
        let mut follower = Self { source, replication_id, expiry_query, copied_at, warnings, replayed: 0, copied: 0 };
        follower.source_offset()?;
        Ok(follower)
    }

    /// The offset behind the last write of the source.
    pub(super) fn source_offset(&mut self) -> Result<u64, Failure> {
        offset_in(&self.source.call(0, INFO)?, &self.replication_id)
    }

    /// Returns when the cluster has acknowledged the effects of `writes`, which are the stream up to `offset`.
    pub(super) fn apply(&mut self, writes: Vec<Write>, offset: u64, loader: &mut Loader) -> Result<(), Failure> {
        let mut plan = Plan::new(&self.copied_at);
        let others = writes.into_iter().filter_map(|write| plan.add(write));
        let (of_libraries, others): (Vec<_>, Vec<_>) = others.partition(|write| write.words[0] == b"FUNCTION");
        if !of_libraries.is_empty() {
            loader.mirror_libraries(self.source)?;
        }
        let is_of_indexes =
            |write: &Write| [&b"FT."[..], b"_FT."].iter().any(|family| write.words[0].starts_with(family));
        let (of_indexes, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_of_indexes);
        if !of_indexes.is_empty() {
            loader.mirror_indexes(self.source, &self.warnings)?;
        }
        let requests: Vec<_> = others.iter().map(keys_request).collect::<Result<_, _>>()?;
        self.source.run(0, &requests, |index, mut replies| {
            let (write, reply) = (&others[index], replies.remove(0));
            if reply.problem().starts_with("NOPERM") {
                return Err(failure(format!("COMMAND GETKEYS at the source: {}", reply.problem())));
            }
            let Some(keys) = reply.into_strings().filter(|keys| !keys.is_empty()) else {
                return loader.omit(format!("the effect of the command {}", write.words[0].escape_ascii()), None);
            };
            if matches!(write.words[0].as_slice(), b"EVAL" | b"EVALSHA") {
                self.warnings.add_missing(
                    "the source passes on scripts in place of their effects. Writes to keys that a script does not \
                     declare are missed; set lua-replicate-commands to yes there.",
                );
            }
            for key in keys {
                plan.copy(write.database, key, write.offset);
            }
            Ok(())
        })?;
        for (database, actions) in plan.actions {
            for keys in self.replay(database, actions, loader).chunks(COPY_KEYS_MAX) {
                self.copy(database, keys, loader)?;
            }
        }
        self.copied_at.retain(|_, copied_at| *copied_at > offset);
        loader.flush()
    }

    /// Copies the keys again on which a write may have taken effect late, or was not passed on whole.
    pub(super) fn finish(&mut self, loader: &mut Loader) -> Result<(), Failure> {
        for (database, keys) in std::mem::take(&mut loader.in_doubt) {
            Vec::from_iter(keys).chunks(COPY_KEYS_MAX).try_for_each(|keys| self.copy(database, keys, loader))?;
        }
        loader.flush()
    }

    /// Returns the keys that are left to be copied.
    fn replay(&mut self, database: u64, actions: BTreeMap<Vec<u8>, Action>, loader: &mut Loader) -> Vec<Vec<u8>> {
        let (mut replays, mut to_copy) = (Vec::new(), Vec::new());
        for (key, action) in actions {
            match action {
                Action::Replay(commands) if database < loader.limits.databases => replays.push((key, commands)),
                _ => to_copy.push(key),
            }
        }
        if replays.is_empty() {
            return to_copy;
        }
        let requests: Vec<_> = replays.iter().map(|(key, commands)| replay_request(key, commands)).collect();
        for ((key, commands), replies) in replays.into_iter().zip(loader.cluster.run_once(database, &requests)) {
            // Redis 7.0 passes XREADGROUP on as XCLAIM, without the number of entries that the group has read.
            if commands.iter().any(|words| words[0] == b"XCLAIM")
                || replies.as_ref().is_none_or(|replies| replies.iter().any(|reply| reply.transient_error().is_some()))
            {
                loader.in_doubt.entry(database).or_default().insert(key.clone());
            }
            if replies.is_some_and(|replies| was_replayed(&commands, &replies)) {
                self.replayed += commands.len() as u64;
            } else {
                to_copy.push(key);
            }
        }
        to_copy
    }

    /// Copies keys, each with the offset at which it was read.
    fn copy(&mut self, database: u64, keys: &[Vec<u8>], loader: &mut Loader) -> Result<(), Failure> {
        let mut left = self.try_copy(database, keys, Isolation::Transaction, loader)?;
        let mut backoff = Backoff::new(self.source.retry_period());
        for attempt in 1.. {
            if left.is_empty() {
                break;
            }
            if attempt > ATTEMPTS_WITHOUT_PAUSE {
                backoff.pause("the source is out of memory, and its writes come between the reads of a key")?;
            }
            left = self.try_copy(database, &left, Isolation::EqualOffsets, loader)?;
        }
        Ok(())
    }

    /// Returns the keys that could not be read at one offset.
    fn try_copy(
        &mut self,
        database: u64,
        keys: &[Vec<u8>],
        isolation: Isolation,
        loader: &mut Loader,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let (query, mut left) = (self.expiry_query, Vec::new());
        let requests: Vec<_> = keys.iter().map(|key| isolation.request(key, query)).collect();
        self.source.run(database, &requests, |index, replies| {
            let key = &keys[index];
            let Some(results) = isolation.results(&replies) else {
                left.push(key.clone());
                return Ok(());
            };
            let (item, info) = match results {
                [Reply::Bulk(payload), Reply::Integer(expiry), info] => {
                    (Dumped { database, key, expires_at: query.expiry(*expiry), payload }.decode()?, info)
                }
                [Reply::Null, _, info] => {
                    (Item::Entry(Entry::new(database, key.clone(), None, Decoded::default())), info)
                }
                _ => return Err(unreadable(database, key, Reply::Array(replies).problem())),
            };
            self.copied_at.insert((database, key.clone()), offset_in(info, &self.replication_id)?);
            self.copied += 1;
            loader.add(item)
        })?;
        Ok(left)
    }
}

/// How a key's value, its expiry and the offset are read at one moment.
#[derive(Clone, Copy)]
enum Isolation {
    /// Each key has a transaction of its own, because a shard of Redis Cluster refuses one across slots.
    Transaction,
    /// The offset is read before and after. Redis 7.0 refuses every transaction while it is at its `maxmemory`.
    EqualOffsets,
}

impl Isolation {
    fn request(self, key: &[u8], query: ExpiryQuery) -> Request {
        let reads = |request: Request| request.and(&[b"DUMP", key]).and(&[query.command(), key]).and(INFO);
        match self {
            Self::Transaction => reads(Request::new(&[b"MULTI"])).and(&[b"EXEC"]),
            Self::EqualOffsets => reads(Request::new(INFO)),
        }
    }

    /// The replies to the three reads, or none if they have failed. `None` if they have to be repeated.
    fn results(self, replies: &[Reply]) -> Option<&[Reply]> {
        match (self, replies) {
            (Self::Transaction, [.., Reply::Array(results)]) => Some(results),
            (Self::Transaction, _) if replies.iter().any(|reply| reply.error_code() == Some("OOM")) => None,
            (Self::EqualOffsets, [before, .., after]) => {
                (before.info_field(OFFSET) == after.info_field(OFFSET)).then(|| &replies[1..])
            }
            _ => Some(&[]),
        }
    }
}

/// The request that asks the source for the keys of a write.
fn keys_request(write: &Write) -> Result<Request, Failure> {
    // The cluster may hold other keys, or be in use already when somebody clears the old server.
    if let name @ (b"FLUSHALL" | b"FLUSHDB" | b"SWAPDB") = write.words[0].as_slice() {
        return Err(failure(format!(
            "the source has run {}, which is never passed on. If it was meant, empty the cluster and import again.",
            name.escape_ascii()
        )));
    }
    if write.words[0] == b"RESTORE-ASKING" {
        return Err(failure(SLOTS_HAVE_MOVED));
    }
    let mut words: Vec<&[u8]> = vec![b"COMMAND", b"GETKEYS"];
    words.extend(write.words.iter().map(Vec::as_slice));
    Ok(Request::new(&words))
}

/// The offset in a reply to INFO, which has a meaning only in the history that is being followed.
fn offset_in(info: &Reply, replication_id: &str) -> Result<u64, Failure> {
    let offset = info.info_field(OFFSET).and_then(|offset| offset.parse().ok());
    let offset = offset.ok_or_else(|| failure(format!("INFO at the source: {}", info.problem())))?;
    if info.info_field("master_replid") != Some(replication_id) {
        return Err(failure("the source has restarted or failed over; empty the cluster and import again"));
    }
    Ok(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_with_a_write_between_them_are_repeated() {
        let info = |offset: u64| Reply::Bulk(format!("{OFFSET}:{offset}\r\n").into_bytes());
        let replies = |after| [info(7), Reply::Null, Reply::Integer(-2), info(after)];
        assert_eq!(Isolation::EqualOffsets.results(&replies(7)), Some(&replies(7)[1..]));
        assert_eq!(Isolation::EqualOffsets.results(&replies(8)), None);
    }
}
