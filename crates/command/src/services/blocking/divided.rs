//! XREAD and XREADGROUP of streams that no node has all. Each stream is read where it is, and the replies are joined.
//!
//! Redis looks for the group in all streams before it delivers an entry, and consumers rely on NOGROUP to create a group again.
//! So XREADGROUP begins with a query of all its streams. Otherwise a busy stream would hide the error of a later one.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, ReplyValue, reply};
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::Outcome;

use crate::data::collections::replies::check_reply_bytes;
use crate::parse_update;
use crate::request::batch::conditions::PipelineOrder;
use crate::request::updates;
use crate::server::Server;

use super::attempt::Attempt;
use super::command::BlockingCommand;

/// So many streams are read at a time. The size of the reply is checked between them.
const STREAMS_AT_ONCE: usize = 128;

/// Carries out such a command without waiting. It ends with the first streams of which one fails.
pub(super) async fn read(server: &Server, quorum: Quorum, command: &BlockingCommand) -> Attempt {
    if let Some(error) = missing_group(server, quorum, command).await {
        return error;
    }
    let mut joined = JoinedReply::default();
    for positions in command.keys.clone().collect::<Vec<_>>().chunks(STREAMS_AT_ONCE) {
        let attempts = match check_reply_bytes(joined.parts.len()) {
            Ok(()) => {
                each_alone(server, quorum, command, positions.iter().map(|&key| command.for_key(key)).collect()).await
            }
            Err(error) => vec![Attempt::NotDone(error.into())],
        };
        let mut failures = Vec::new();
        for (attempt, key) in attempts.into_iter().zip(positions) {
            match attempt {
                Attempt::Nothing => {}
                Attempt::Found(reply) => joined.add(&reply, command.words[key + command.keys.len()] == ">"),
                failure => failures.push(failure),
            }
        }
        if let Some(failure) = failures.into_iter().min_by_key(|failure| !matches!(failure, Attempt::Unknown(_))) {
            return joined.fail(failure, command.protocol);
        }
    }
    joined.finish(command.protocol)
}

/// Carries out commands of one stream each, side by side. They are updates if `command` writes.
pub(super) async fn each_alone(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    commands: Vec<Vec<Bytes>>,
) -> Vec<Attempt> {
    let parsed = commands.into_iter().map(|words| parse_update(words, command.protocol));
    let each = match parsed.collect::<Result<Vec<_>, _>>() {
        Ok(each) => each,
        Err(error) => return vec![Attempt::NotDone(reply::encoded_error(&error).into())],
    };
    if command.writes() {
        return updates::run_batch(server, each, PipelineOrder::ByKey).await.into_iter().map(Attempt::from).collect();
    }
    let keys: Vec<_> = each.iter().map(|query| query.keys[0].clone()).collect();
    let outcomes: Vec<_> = match server.coordinator.read_all(quorum, &keys).await {
        Ok(records) => records.into_iter().map(Outcome::Read).collect(),
        Err(error) => return vec![Attempt::NotDone(error.into())],
    };
    let queries = each.into_iter().zip(outcomes.chunks(1)).collect();
    server.updates.answer_queries(quorum, queries).await.into_iter().map(Attempt::from).collect()
}

/// The error of XREADGROUP for the first of its streams that lacks the group. Any other failure is left to the reads.
async fn missing_group(server: &Server, quorum: Quorum, command: &BlockingCommand) -> Option<Attempt> {
    let (group, keys) = (command.group()?, &command.words[command.keys.clone()]);
    let records = server.coordinator.read_all(quorum, keys).await.ok()?;
    let outcomes: Vec<_> = records.into_iter().map(Outcome::Read).collect();
    let query = |(key, outcome): (&Bytes, _)| {
        let words = vec!["XPENDING".into(), key.clone(), group.clone(), "-".into(), "+".into(), "0".into()];
        Some((parse_update(words, command.protocol).ok()?, std::slice::from_ref(outcome)))
    };
    let queries = keys.iter().zip(&outcomes).map(query).collect::<Option<_>>()?;
    let results = server.updates.answer_queries(quorum, queries).await;
    for (key, result) in command.keys.clone().zip(results) {
        if !matches!(result.into(), Attempt::Rejected(_)) {
            continue;
        }
        // The query may have read a replica that is behind. An update does not.
        let update = parse_update(command.dry_read(key), command.protocol).ok()?;
        if let error @ Attempt::Rejected(_) = updates::run(server, update).await.into() {
            return Some(error);
        }
    }
    None
}

/// The replies for the streams so far.
#[derive(Default)]
struct JoinedReply {
    /// What stands for each stream that has any entries, and how many those are.
    parts: Vec<u8>,
    count: usize,
    /// Whether a group was given entries that the same command would not return again.
    has_delivered: bool,
}

impl JoinedReply {
    fn add(&mut self, reply: &[u8], asks_for_new: bool) {
        if let Some(ReplyValue::Aggregate(part)) = ReplyValue::decode(reply) {
            self.parts.extend_from_slice(part);
            self.count += 1;
            self.has_delivered |= asks_for_new;
        }
    }

    /// The error, unless it would hide entries that were delivered: the next call meets it again. An unknown outcome is
    /// always told, since the client then has to look at its pending entries anyway.
    fn fail(self, failure: Attempt, protocol: Protocol) -> Attempt {
        if self.has_delivered && !matches!(failure, Attempt::Unknown(_)) { self.finish(protocol) } else { failure }
    }

    fn finish(mut self, protocol: Protocol) -> Attempt {
        let mut header = Vec::new();
        match protocol {
            _ if self.count == 0 => return Attempt::Nothing,
            Protocol::Resp2 => reply::array(&mut header, self.count),
            Protocol::Resp3 => reply::map(&mut header, protocol, self.count),
        }
        self.parts.splice(..0, header);
        Attempt::Found(self.parts.into())
    }
}

#[cfg(test)]
mod tests {
    use ringkv_peer::UpdateResult;

    use super::*;

    fn joined(replies: &[&str], asks_for_new: bool) -> JoinedReply {
        let mut joined = JoinedReply::default();
        for reply in replies {
            joined.add(reply.as_bytes(), asks_for_new);
        }
        joined
    }

    #[test]
    fn streams_without_entries_are_left_out() {
        let replies = ["%1\r\n+a\r\n*0\r\n", "_\r\n", "%1\r\n+b\r\n*0\r\n"];
        assert_eq!(
            joined(&replies, false).finish(Protocol::Resp3),
            Attempt::Found("%2\r\n+a\r\n*0\r\n+b\r\n*0\r\n".into())
        );
        assert_eq!(joined(&["*-1\r\n"], false).finish(Protocol::Resp2), Attempt::Nothing);
    }

    #[test]
    fn only_delivered_entries_take_the_place_of_a_definite_error() {
        let (part, nil) = ("*1\r\n+a\r\n", "*-1\r\n");
        let (error, unknown) =
            (UpdateResult::unchanged("-NOGROUP x\r\n"), UpdateResult::Unknown { message: "INDETERMINATE x".into() });
        for (reply, asks_for_new, error, expected) in [
            (part, true, &error, part),
            (part, true, &unknown, "-INDETERMINATE x\r\n"),
            (part, false, &error, "-NOGROUP x\r\n"),
            (nil, true, &error, "-NOGROUP x\r\n"),
        ] {
            assert_eq!(
                joined(&[reply], asks_for_new).fail(error.clone().into(), Protocol::Resp2).into_reply().unwrap().bytes,
                expected
            );
        }
    }
}
