//! Reads the present states of keys from the cluster.

use ringkv_base::rdb::{Entry, Payload};
use ringkv_base::time::UnixMs;

use super::plan::Key;
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::backup::pattern::Pattern;
use crate::transfer::client::Client;
use crate::transfer::fingerprint::{Fingerprint, Fingerprints};
use crate::transfer::progress::{Progress, bar};
use crate::transfer::scan::{self, ExpiryQuery, unreadable};

/// So many keys are asked for in one pipeline.
const BATCH_KEYS: usize = 256;

/// The cluster, and how its keys are compared with those of a backup.
pub(super) struct LiveKeys {
    pub(super) cluster: Client,
    pub(super) fingerprints: Fingerprints,
    /// What has expired at this time counts as missing.
    pub(super) now: UnixMs,
}

impl LiveKeys {
    pub(super) fn fingerprint_of(&self, entry: &Entry) -> Fingerprint {
        self.fingerprints.of(entry, self.now)
    }

    /// Visits the names that match in all databases, each at least once.
    pub(super) fn for_each_name(&mut self, pattern: Pattern<'_>, visit: &mut dyn FnMut(Key)) -> Result<(), Failure> {
        let mut progress = Progress::new();
        let mut count = 0;
        // DBSIZE asks a single replica, so a database that seems empty is scanned as well.
        for (database, _) in scan::databases(&mut self.cluster)? {
            let mut cursor = b"0".to_vec();
            loop {
                for name in scan::next_page(&mut self.cluster, database, &mut cursor, Some(pattern.0))? {
                    visit(Key { database, name });
                    count += 1;
                }
                progress.show(|| format!("Scanning the cluster: {count} names match"));
                if cursor == b"0" {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The states of keys that are sorted by their databases.
    pub(super) fn read(&mut self, keys: &[&Key]) -> Result<Vec<Fingerprint>, Failure> {
        let mut states = Vec::with_capacity(keys.len());
        let mut progress = Progress::new();
        let by_database = keys.chunk_by(|one, other| one.database == other.database);
        for batch in by_database.flat_map(|keys| keys.chunks(BATCH_KEYS)) {
            let first = states.len();
            progress.show(|| format!("Comparing {}", bar(first as u64, keys.len() as u64)));
            states.resize(first + batch.len(), None);
            let requests: Vec<_> = batch.iter().map(|key| request_for(key)).collect();
            self.cluster.run(batch[0].database, &requests, |index, replies| {
                states[first + index] = self.fingerprints.of(&entry_in(batch[index], replies)?, self.now);
                Ok(())
            })?;
        }
        Ok(states)
    }
}

/// Asks for the expiry and the value of a key. A write between the two gives a state that the key never has, and so is not overwritten.
pub(super) fn request_for(key: &Key) -> Request {
    Request::new(&[ExpiryQuery::Absolute.command(), &key.name]).and(&[b"DUMP", &key.name])
}

/// What the replies to [`request_for`] say of a key.
pub(super) fn entry_in(Key { database, name }: &Key, replies: Vec<Reply>) -> Result<Entry, Failure> {
    let (expires_at, content) = match &replies[..] {
        [Reply::Integer(_), Reply::Null] => Default::default(),
        [Reply::Integer(expiry), Reply::Bulk(payload)] => {
            let content = Payload::parse(payload).and_then(Payload::decode);
            (ExpiryQuery::Absolute.expiry(*expiry), content.map_err(|error| unreadable(*database, name, error))?)
        }
        _ => return Err(unreadable(*database, name, Reply::Array(replies).problem())),
    };
    Ok(Entry::new(*database, name.clone(), expires_at, content))
}
