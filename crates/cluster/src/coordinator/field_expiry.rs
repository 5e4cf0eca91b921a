//! Frees the memory of expired hash fields.
//!
//! Readers already hide such fields, so this is urgent only for their event (`due_events.rs`). Every replica's sweep
//! finds the hash, and the first that is eligible sends RHEXPIRE, an ordinary update. A failed one is not repeated: the
//! next sweep finds the hash again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, count_of};
use ringkv_base::ring::Slot;
use ringkv_base::util::task::BoxedFuture;
use tokio::time::{Instant, sleep};

use super::{Action, Traits, Update, UpdateEngine};

/// How many fields one update removes at most.
const UPDATE_FIELDS_MAX: usize = 500;
/// A batch of updates ends with so many keys or fields, and is followed by a pause.
const BATCH_KEYS_MAX: usize = 256;
const BATCH_FIELDS: usize = 1000;
const PAUSE: Duration = Duration::from_millis(2);
/// After this time any replica sends the update, since the first one may lack the version that has the field.
const OVERDUE_MS: u64 = 30_000;

/// A key, and how many of its fields are known to have expired.
type Due = (Bytes, usize);

/// Removes the expired fields that the sweep finds, until the future is dropped.
pub fn run(engine: Arc<UpdateEngine>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let (coordinator, replica) = (&engine.coordinator, &engine.coordinator.replica);
        loop {
            let found = replica.store.due_hashes.take().await;
            let now = replica.wall.now();
            let own = found.into_iter().filter(|(key, hash)| {
                coordinator.first_eligible(Slot::of_key(key)) == Some(replica.number)
                    || now.0.saturating_sub(hash.since.0) >= OVERDUE_MS
            });
            let mut queue: VecDeque<Due> = own.map(|(key, hash)| (key, hash.fields)).collect();
            while !queue.is_empty() {
                let batch = next_batch(&mut queue);
                let results = engine.update(batch.iter().map(|(key, _)| removal(key)).collect()).await;
                for ((key, fields), result) in batch.into_iter().zip(results) {
                    // Fields that have expired since the sweep wait for the next one, so that one busy hash cannot delay all others.
                    let left = count_of(result.bytes()).unwrap_or(0).min(fields.saturating_sub(UPDATE_FIELDS_MAX));
                    queue.extend((left > 0).then_some((key, left)));
                }
                sleep(PAUSE).await;
            }
        }
    })
}

/// Removes the expired fields of these hashes without waiting for the sweep, as far as that is possible until
/// `deadline`.
pub(super) async fn remove_now(engine: &Arc<UpdateEngine>, mut keys: Vec<Bytes>, deadline: Instant) {
    while !keys.is_empty() && Instant::now() < deadline {
        let batch = keys.split_off(keys.len().saturating_sub(BATCH_KEYS_MAX));
        let results = engine.update(batch.iter().map(removal).collect()).await;
        for (key, result) in batch.into_iter().zip(results) {
            keys.extend(count_of(result.bytes()).is_some_and(|left| left > 0).then_some(key));
        }
    }
}

fn next_batch(queue: &mut VecDeque<Due>) -> Vec<Due> {
    let (mut batch, mut fields) = (Vec::new(), 0);
    while batch.len() < BATCH_KEYS_MAX
        && fields < BATCH_FIELDS
        && let Some(due) = queue.pop_front()
    {
        fields += due.1.min(UPDATE_FIELDS_MAX);
        batch.push(due);
    }
    batch
}

fn removal(key: &Bytes) -> Update {
    let words = vec!["RHEXPIRE".into(), key.clone(), UPDATE_FIELDS_MAX.to_string().into()];
    Update::new(Action::Command(words), [key.clone()].into(), Traits::empty(), Protocol::Resp2)
}

#[cfg(test)]
mod tests {
    use ringkv_peer::messages::golden::forwarded_words;

    use super::*;

    #[test]
    fn a_removal_keeps_its_golden_bytes() {
        assert_eq!(removal(&"k".into()).words(), forwarded_words("fields:expire"));
    }

    #[test]
    fn a_batch_is_bounded_by_keys_and_by_fields() {
        for (fields, keys) in [(1, BATCH_KEYS_MAX), (100, 10), (1_000_000, 2)] {
            let mut queue = VecDeque::from(vec![(Bytes::new(), fields); 1000]);
            assert_eq!((next_batch(&mut queue).len(), queue.len()), (keys, 1000 - keys), "{fields}");
        }
    }
}
