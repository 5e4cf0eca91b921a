//! `RPUBLISH`, which delivers a message to the subscribers of another node, and `RSUBS`, with which PUBSUB asks for them.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::pubsub::{
    Deposit, Message, MessageNumber, NameFilter, SubscriberCount, SubscriptionKind, SubscriptionQuery,
};
use ringkv_base::ring::NodeNumber;

use super::request::PeerRequest;
use super::wire::{
    ParseError, begin_request, bulk_number, encode_words, number_of, parse_message_number, parse_number,
    wrong_argument, wrong_arguments,
};

/// The first element of the reply to `RSUBS`.
pub(super) const SUBSCRIBERS: &[u8] = b"SUBS";

const LAST: &[u8] = b"LAST";
const DEPOSIT: &[u8] = b"DEPOSIT";
const CHANNELS: &[u8] = b"CHANNELS";
const PATTERNS: &[u8] = b"PATTERNS";
const SHARD_CHANNELS: &[u8] = b"SHARD";
/// Before a glob pattern, and before names.
const MATCHING: &[u8] = b"MATCH";
const NAMES: &[u8] = b"NAMES";

/// Appends `RPUBLISH [number] CHANNELS|SHARD channel message`. The message is last, so that a large one can be sent
/// separately.
pub(super) fn encode_message(message: &Message<'_>, number: Option<MessageNumber>, out: &mut Vec<u8>) {
    if let Some(number) = number {
        out.extend_from_slice(b"*5\r\n$8\r\nRPUBLISH\r\n");
        reply::bulk(out, &number.to_bytes());
    } else {
        out.extend_from_slice(b"*4\r\n$8\r\nRPUBLISH\r\n");
    }
    encode_arguments(message, out);
}

/// Appends `RPUBLISH LAST number`.
pub(super) fn encode_last_number(number: MessageNumber, out: &mut Vec<u8>) {
    encode_words(&[b"RPUBLISH", LAST], &[&number.to_bytes()], out);
}

/// Appends `RPUBLISH DEPOSIT receiver number`.
pub(super) fn encode_deposit(Deposit { receiver, number }: Deposit, out: &mut Vec<u8>) {
    begin_request(&[b"RPUBLISH", DEPOSIT], 2, out);
    bulk_number(receiver.0.into(), out);
    reply::bulk(out, &number.to_bytes());
}

/// Reads the arguments of `RPUBLISH`.
pub(super) fn parse_request<'a>(args: &[&'a [u8]]) -> Result<PeerRequest<'a>, ParseError> {
    match *args {
        [number, kind, channel, payload] => {
            Ok(PeerRequest::Publish(parse_message(kind, channel, payload)?, Some(parse_message_number(number)?)))
        }
        [DEPOSIT, receiver, number] => {
            let receiver = NodeNumber(number_of("node", receiver)?);
            Ok(PeerRequest::Deposit(Deposit { receiver, number: parse_message_number(number)? }))
        }
        [kind, channel, payload] => Ok(PeerRequest::Publish(parse_message(kind, channel, payload)?, None)),
        [LAST, number] => parse_message_number(number).map(PeerRequest::LastMessage),
        _ => Err(wrong_arguments(b"RPUBLISH")),
    }
}

/// Appends the three arguments that a message takes.
pub(super) fn encode_arguments(message: &Message<'_>, out: &mut Vec<u8>) {
    reply::bulk(out, if message.is_sharded { SHARD_CHANNELS } else { CHANNELS });
    reply::bulk(out, message.channel);
    reply::bulk(out, message.payload);
}

pub(super) fn parse_message<'a>(kind: &[u8], channel: &'a [u8], payload: &'a [u8]) -> Result<Message<'a>, ParseError> {
    let is_sharded = match parse_kind(kind)? {
        SubscriptionKind::Channel => false,
        SubscriptionKind::ShardChannel => true,
        SubscriptionKind::Pattern => return Err(wrong_argument("kind of channel", kind)),
    };
    Ok(Message { is_sharded, channel, payload })
}

/// Appends `RSUBS CHANNELS|PATTERNS|SHARD [MATCH pattern | NAMES name..]`.
pub(super) fn encode_query(SubscriptionQuery { kind, filter }: &SubscriptionQuery<'_>, out: &mut Vec<u8>) {
    let (word, names) = match filter {
        NameFilter::Any => (None, [].as_slice()),
        NameFilter::Matching(glob) => (Some(MATCHING), std::slice::from_ref(glob)),
        NameFilter::Names(names) => (Some(NAMES), names.as_slice()),
    };
    reply::array(out, 2 + usize::from(word.is_some()) + names.len());
    reply::bulk(out, b"RSUBS");
    reply::bulk(
        out,
        match kind {
            SubscriptionKind::Channel => CHANNELS,
            SubscriptionKind::Pattern => PATTERNS,
            SubscriptionKind::ShardChannel => SHARD_CHANNELS,
        },
    );
    for argument in word.iter().chain(names) {
        reply::bulk(out, argument);
    }
}

pub(super) fn parse_query<'a>(args: &[&'a [u8]]) -> Result<PeerRequest<'a>, ParseError> {
    let (kind, filter) = match args {
        [kind] => (kind, NameFilter::Any),
        [kind, MATCHING, glob] => (kind, NameFilter::Matching(glob)),
        [kind, NAMES, names @ ..] => (kind, NameFilter::Names(names.to_vec())),
        _ => return Err(wrong_arguments(b"RSUBS")),
    };
    Ok(PeerRequest::Subscriptions(SubscriptionQuery { kind: parse_kind(kind)?, filter }))
}

fn parse_kind(word: &[u8]) -> Result<SubscriptionKind, ParseError> {
    match word {
        CHANNELS => Ok(SubscriptionKind::Channel),
        PATTERNS => Ok(SubscriptionKind::Pattern),
        SHARD_CHANNELS => Ok(SubscriptionKind::ShardChannel),
        _ => Err(wrong_argument("kind of channel", word)),
    }
}

pub(super) fn encode_subscribers(found: &[SubscriberCount], out: &mut Vec<u8>) {
    reply::array(out, 2 * found.len() + 1);
    reply::bulk(out, SUBSCRIBERS);
    for (name, count) in found {
        reply::bulk(out, name);
        bulk_number(*count, out);
    }
}

/// Reads the elements after the first one.
pub(super) fn parse_subscribers(parts: &[Bytes]) -> Option<Vec<SubscriberCount>> {
    let (pairs, []) = parts.as_chunks::<2>() else { return None };
    pairs.iter().map(|[name, count]| Some((name.clone(), parse_number(count)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_requests_are_refused() {
        for (line, error) in [
            ("RPUBLISH CHANNELS c", "wrong arguments for 'RPUBLISH'"),
            ("RPUBLISH PATTERNS c m", "'PATTERNS' is not a kind of channel"),
            ("RPUBLISH FOO c m", "'FOO' is not a kind of channel"),
            ("RPUBLISH 1 CHANNELS c m", "'1' is not a number of a message"),
            ("RPUBLISH LAST 1", "'1' is not a number of a message"),
            ("RPUBLISH DEPOSIT 1 1", "'1' is not a number of a message"),
            ("RSUBS", "wrong arguments for 'RSUBS'"),
            ("RSUBS FOO", "'FOO' is not a kind of channel"),
            ("RSUBS CHANNELS MATCH", "wrong arguments for 'RSUBS'"),
            ("RSUBS CHANNELS MATCH a b", "wrong arguments for 'RSUBS'"),
            ("RSUBS CHANNELS FOO a", "wrong arguments for 'RSUBS'"),
        ] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(PeerRequest::parse_args(&args).unwrap_err().to_string(), error, "{line}");
        }
    }
}
