//! Tests of how the replies of a batch are put together: which outcomes belong to which reply, and where large values
//! are placed.

use std::time::Duration;

use ringkv_base::codec::reply;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{Outcome, QuorumError, ReplacedRecord};
use ringkv_peer::{ReadRecord, Reason};
use ringkv_store::LARGE_BYTES;
use smallvec::smallvec;

use super::*;
use crate::data::key::read_query::ReadQuery;

const QUORUM: Quorum = Quorum { replicas: 3, write: 2, read: 2 };

fn large(byte: u8) -> Bytes {
    vec![byte; LARGE_BYTES].into()
}

/// The bytes that the client receives.
fn sent(batch: &mut RequestBatch) -> Vec<u8> {
    let (mut sent, mut from) = (Vec::new(), 0);
    for large in batch.take_large() {
        sent.extend_from_slice(&batch.out[from..large.at]);
        sent.extend(large.parts().flatten());
        from = large.at;
    }
    sent.extend_from_slice(&batch.out[from..]);
    sent
}

fn queue_get(batch: &mut RequestBatch) {
    batch.push_read(Slot::FIRST, Bytes::from_static(b"k"), false);
    batch.push_reply(1, ReplyKind::Read(ReadQuery::Value), Protocol::Resp2);
}

fn found(value: Bytes) -> Outcome {
    Outcome::Read(Some(ReadRecord { version: Version::default(), expires_at: None, value: Some(value.into()) }))
}

fn queue_set(batch: &mut RequestBatch, kind: ReplyKind) {
    batch.push_write(Slot::FIRST, Bytes::from_static(b"k"), Some(Bytes::from_static(b"v")), None);
    batch.push_reply(1, kind, Protocol::Resp2);
}

#[test]
fn each_reply_uses_its_own_outcomes_even_after_failures() {
    let mut batch = RequestBatch::default();
    // An MSET in two parts, of which the first fails, and a SET.
    queue_set(&mut batch, ReplyKind::Partial(PartialReply::Stored));
    queue_set(&mut batch, ReplyKind::Stored);
    queue_set(&mut batch, ReplyKind::Stored);
    // An MGET of two keys, of which the first fails, and a GET.
    let (at, first) = (batch.out.len(), batch.reply_count());
    queue_get(&mut batch);
    queue_get(&mut batch);
    batch.group_replies(at, first, Protocol::Resp2);
    queue_get(&mut batch);
    let failure = |answers| QuorumError::TooFewForRead { answers, needed: 3, reason: None };
    let unread = found(Bytes::from_static(b"unread"));

    batch.finish(
        smallvec![
            Outcome::Failed(failure(1)),
            written(),
            written(),
            Outcome::Failed(failure(2)),
            unread,
            found(Bytes::from_static(b"read"))
        ],
        Vec::new(),
    );

    let mut expected = Vec::new();
    reply::error(&mut expected, &failure(1).to_string());
    reply::ok(&mut expected);
    reply::error(&mut expected, &failure(2).to_string());
    reply::bulk(&mut expected, b"read");
    assert_eq!(String::from_utf8_lossy(&batch.out), String::from_utf8_lossy(&expected));
}

/// Queues a DEL of `keys` keys, each deleted by a plain write.
fn delete(batch: &mut RequestBatch, keys: usize, kind: ReplyKind) {
    for _ in 0..keys {
        batch.push_write(Slot::FIRST, Bytes::new(), None, None);
    }
    batch.push_reply(keys, kind, Protocol::Resp2);
}

#[test]
fn deletions_are_added_up_over_batches_and_fail_together() {
    let mut batch = RequestBatch::default();
    let mut value = ReplacedRecord::default();
    value.live = true;
    let deleted = || Outcome::Written(value);
    let missing = Outcome::Written(ReplacedRecord::default());
    let failure = |reachable| QuorumError::TooFewForWrite { reachable, needed: 3 };
    delete(&mut batch, 3, ReplyKind::Deleted);
    delete(&mut batch, 3, ReplyKind::Deleted);
    delete(&mut batch, 2, ReplyKind::Partial(PartialReply::Deleted));
    assert_eq!(batch.take_stages(QUORUM).operations.len(), 8);
    let counted = [deleted(), missing, deleted()];
    let failed = [deleted(), Outcome::Failed(failure(1)), Outcome::Failed(failure(2))];
    batch.finish(counted.into_iter().chain(failed).chain([deleted(), deleted()]).collect(), Vec::new());
    assert_eq!(String::from_utf8_lossy(&batch.out), format!(":2\r\n-{}\r\n", failure(1)));

    batch.out.clear();
    delete(&mut batch, 1, ReplyKind::Deleted);
    assert_eq!(batch.take_stages(QUORUM).operations.len(), 1);
    batch.finish([deleted()].into_iter().collect(), Vec::new());
    assert_eq!(String::from_utf8_lossy(&batch.out), ":3\r\n", "with what the first part came to");
}

#[test]
fn a_single_operation_is_answered_directly() {
    let mut batch = RequestBatch::default();
    queue_set(&mut batch, ReplyKind::Stored);
    assert!(batch.take_single().is_some_and(|operation| !operation.is_read()));
    batch.finish_single(&written());
    assert_eq!(batch.out, b"+OK\r\n");
    assert!(!batch.has_pending() && batch.take_single().is_none(), "it is launched and answered once");

    batch.out.clear();
    queue_get(&mut batch);
    assert!(batch.take_single().is_some_and(|operation| operation.is_read()));
    let failure = QuorumError::TooFewForRead { answers: 1, needed: 2, reason: None };
    batch.finish_single(&Outcome::Failed(failure.clone()));
    let mut expected = Vec::new();
    reply::error(&mut expected, &failure.to_string());
    assert_eq!(batch.out, expected);

    // The first part of a command with more keys than fit into a batch: the next batch continues its count.
    batch.out.clear();
    queue_get(&mut batch);
    batch.replies[0].kind = ReplyKind::Partial(PartialReply::Existing);
    assert!(batch.take_single().is_some());
    batch.finish_single(&found(Bytes::from_static(b"v")));
    assert!(batch.out.is_empty());
    queue_get(&mut batch);
    batch.replies[0].kind = ReplyKind::Existing;
    assert!(batch.take_single().is_some());
    batch.finish_single(&found(Bytes::from_static(b"v")));
    assert_eq!(batch.out, b":2\r\n");
}

#[test]
fn a_read_after_an_update_of_its_slot_has_a_larger_quorum() {
    let configured = Quorum { replicas: 3, write: 2, read: 1 };
    let mut batch = RequestBatch::default();
    let reads = |batch: &RequestBatch, millis| batch.quorum(configured, configured, UnixMs(millis)).read;
    queue_get(&mut batch);
    assert_eq!(reads(&batch, 5000), 1);
    batch.recent_updates.add([Slot::FIRST], UnixMs(5000), Duration::from_secs(1));
    assert_eq!((reads(&batch, 5999), reads(&batch, 6000)), (2, 1));
    batch.take_stages(QUORUM);
    queue_set(&mut batch, ReplyKind::Stored);
    assert_eq!(reads(&batch, 5000), 1, "a write is none");
}

#[test]
fn an_operation_among_other_replies_is_not_answered_directly() {
    let others: [fn(&mut RequestBatch); 3] =
        [|batch| reply::simple(&mut batch.out, "PONG"), |batch| batch.push_large_value(large(b'a').into()), queue_get];
    for other in others {
        let mut batch = RequestBatch::default();
        queue_set(&mut batch, ReplyKind::Stored);
        other(&mut batch);
        assert!(batch.take_single().is_none() && batch.has_pending());
    }
}

#[test]
fn local_and_remote_large_values_keep_the_order_of_their_requests() {
    let mut batch = RequestBatch::default();
    queue_get(&mut batch);
    batch.push_large_value(large(b'a').into());
    reply::simple(&mut batch.out, "OK");
    queue_get(&mut batch);
    queue_get(&mut batch);
    batch.push_large_value(large(b'b').into());

    batch.finish(smallvec![found(large(b'c')), found(Bytes::from_static(b"small")), found(large(b'd'))], Vec::new());

    let mut expected = Vec::new();
    reply::bulk(&mut expected, &large(b'c'));
    reply::bulk(&mut expected, &large(b'a'));
    reply::simple(&mut expected, "OK");
    reply::bulk(&mut expected, b"small");
    reply::bulk(&mut expected, &large(b'd'));
    reply::bulk(&mut expected, &large(b'b'));
    assert!(sent(&mut batch) == expected);
    assert!(batch.take_large().is_empty(), "they are sent once");
}

#[test]
fn a_failed_command_sends_no_large_values() {
    let mut batch = RequestBatch::default();
    batch.push_large_value(large(b'a').into());
    let (at, first) = (batch.out.len(), batch.reply_count());
    batch.push_large_value(large(b'b').into());
    queue_get(&mut batch);
    batch.group_replies(at, first, Protocol::Resp2);
    batch.push_large_value(large(b'c').into());
    let failure = QuorumError::TooFewForRead { answers: 1, needed: 2, reason: None };
    let mut expected = Vec::new();
    reply::bulk(&mut expected, &large(b'a'));
    reply::error(&mut expected, &failure.to_string());
    reply::bulk(&mut expected, &large(b'c'));

    batch.finish(smallvec![Outcome::Failed(failure)], Vec::new());

    assert!(sent(&mut batch) == expected);
}

#[test]
fn large_values_count_toward_a_full_batch() {
    let mut batch = RequestBatch::default();
    batch.push_large_value(vec![0; REPLY_BYTES_MAX].into());
    assert!(batch.is_full());
    batch.take_large();
    assert!(!batch.is_full());
}

fn written() -> Outcome {
    Outcome::Written(ReplacedRecord::default())
}

#[test]
fn the_first_quorum_error_is_found_whether_it_is_known_during_dispatch_or_later() {
    let failed = || Outcome::Failed(QuorumError::Paused);
    for (first, expected) in [(found("v".into()), "+OK\r\n$1\r\nv\r\n"), (failed(), "+OK\r\n")] {
        let mut batch = RequestBatch::default();
        reply::ok(&mut batch.out);
        queue_get(&mut batch);
        batch.push_encoded(&UpdateResult::NotDone { reason: Reason::Contended, message: "NOQUORUM".into() }.into());
        queue_get(&mut batch);
        batch.finish(smallvec![first, failed()], Vec::new());
        let at = batch.take_quorum_error().unwrap();
        batch.truncate(at);
        assert_eq!(sent(&mut batch), expected.as_bytes());
    }
}

#[test]
fn an_update_that_would_be_refused_again_has_no_quorum_error() {
    for reason in [Reason::Refused, Reason::TooLarge, Reason::TooMuchAtOnce] {
        assert!(!EncodedReply::from(UpdateResult::NotDone { reason, message: "ERR".into() }).is_quorum_error);
    }
}
