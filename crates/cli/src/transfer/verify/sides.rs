//! Reads the same keys at the source and in the cluster.

use std::collections::HashMap;

use ringkv_base::rdb::{Decoded, Payload};
use ringkv_base::time::WallClock;

use super::judge::{Look, State};
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::client::Client;
use crate::transfer::fingerprint::Fingerprints;
use crate::transfer::scan::{Dumped, ExpiryQuery, dump_keys, unreadable};
use crate::transfer::source::Source;

/// A server before Redis 7 tells only the time that is left, and passes some expiries on in that form.
const RELATIVE_TOLERANCE_MS: u64 = 2000;
/// The reply of PTTL for a key that does not exist.
const NO_KEY: i64 = -2;

/// A server whose keys are listed.
#[derive(Clone, Copy)]
pub(super) enum Side {
    /// The source, or its shard with this position.
    Source(usize),
    Cluster,
}

/// The connections to all shards of the source, and to the cluster.
pub(super) struct Sides {
    sources: Vec<Source>,
    cluster: Client,
    reader: Reader,
}

struct Reader {
    query: ExpiryQuery,
    fingerprints: Fingerprints,
}

impl Sides {
    pub(super) fn new(mut sources: Vec<Source>, mut cluster: Client) -> Result<Self, Failure> {
        cluster.raise_read_quorum()?;
        let mut query = ExpiryQuery::Absolute;
        for source in &mut sources {
            if ExpiryQuery::of(&mut source.client)? == ExpiryQuery::Relative {
                query = ExpiryQuery::Relative;
            }
        }
        Ok(Self { sources, cluster, reader: Reader { query, fingerprints: Fingerprints::default() } })
    }

    pub(super) fn all(&self) -> Vec<Side> {
        (0..self.sources.len()).map(Side::Source).chain([Side::Cluster]).collect()
    }

    pub(super) fn client(&mut self, side: Side) -> &mut Client {
        match side {
            Side::Source(position) => &mut self.sources[position].client,
            Side::Cluster => &mut self.cluster,
        }
    }

    /// What both sides have under each of these names.
    pub(super) fn look(&mut self, database: u64, names: &[Vec<u8>]) -> Result<Vec<Look>, Failure> {
        let mut at_source = HashMap::new();
        for source in &mut self.sources {
            let own = names_at(source, names);
            at_source.extend(self.reader.states(&mut source.client, database, own)?);
        }
        let in_cluster = self.reader.states(&mut self.cluster, database, names.to_vec())?;
        let tolerance_ms = if self.reader.query == ExpiryQuery::Relative { RELATIVE_TOLERANCE_MS } else { 0 };
        let look =
            |name| Look { source: at_source.get(name).copied(), cluster: in_cluster.get(name).copied(), tolerance_ms };
        Ok(names.iter().map(look).collect())
    }

    /// Those of these names that belong to a shard of the source, which has no such key.
    pub(super) fn absent_at_source(&mut self, database: u64, names: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Failure> {
        let mut absent = Vec::new();
        for source in &mut self.sources {
            let own = names_at(source, names);
            if !source.client.has_database(database)? {
                absent.extend(own);
                continue;
            }
            let requests: Vec<_> = own.iter().map(|name| Request::new(&[b"PTTL", name])).collect();
            source.client.run(database, &requests, |index, replies| {
                match &replies[0] {
                    Reply::Integer(NO_KEY) => absent.push(own[index].clone()),
                    Reply::Integer(_) => {}
                    other => return Err(unreadable(database, &own[index], other.problem())),
                }
                Ok(())
            })?;
        }
        Ok(absent)
    }

    /// Fails if keys may have moved from one shard of the source to another meanwhile.
    pub(super) fn check_unchanged(&mut self) -> Result<(), Failure> {
        self.sources.iter_mut().try_for_each(Source::check_unchanged)
    }
}

fn names_at(source: &Source, names: &[Vec<u8>]) -> Vec<Vec<u8>> {
    names.iter().filter(|name| source.is_place_of(name)).cloned().collect()
}

impl Reader {
    /// The states of those of these keys that a server has.
    fn states(
        &self,
        server: &mut Client,
        database: u64,
        names: Vec<Vec<u8>>,
    ) -> Result<HashMap<Vec<u8>, State>, Failure> {
        let mut states = HashMap::with_capacity(names.len());
        if !names.is_empty() && server.has_database(database)? {
            dump_keys(server, database, names, self.query, &mut |dumped| {
                states.extend(self.state_of(dumped)?.map(|state| (dumped.key.to_vec(), state)));
                Ok(())
            })?;
        }
        Ok(states)
    }

    /// `None` for a hash whose fields have all expired.
    fn state_of(&self, &Dumped { database, key, expires_at, payload }: &Dumped<'_>) -> Result<Option<State>, Failure> {
        let Decoded { value, unsupported } =
            Payload::parse(payload).and_then(Payload::decode).map_err(|error| unreadable(database, key, error))?;
        if !unsupported.is_empty() {
            return Ok(Some(State { value: None, expires_at }));
        }
        let value = value.and_then(|value| value.without_expired_fields(WallClock::System.now()));
        Ok(value.map(|value| {
            let value = value.as_ref();
            State { value: Some((value.kind(), self.fingerprints.of_replicated(value))), expires_at }
        }))
    }
}
