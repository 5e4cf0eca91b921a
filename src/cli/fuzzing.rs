//! Entry points for the fuzz targets in `fuzz/`, to parsers that are not public. Only `cargo fuzz` compiles this.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use tokio::time::Instant;

use super::connection::Reply;
use super::redis_conf::RedisConf;
use crate::command::Users;
use crate::config::{ClusterConfig, DiskConfig};
use crate::disk::{Identity, SimulatedDirectory, Writer};
use crate::ring::{NodeNumber, Slot};
use crate::store::{Body, Entry, LocalKvStore, StoreOptions};
use crate::time::UnixMs;
use crate::topology::Topology;
use crate::value::Value;

/// The time at which directories are loaded.
const NOW: UnixMs = UnixMs(1_700_000_000_000);

/// Loads `files` as those of a node without a cluster.toml, with whatever damage they have. Returns the values that it then
/// has for the keys in `payloads`, which are those of the files' blocks; none if it refuses the directory. Keys with
/// a delta are loaded but not returned, since the content of a delta is trusted (`docs/internals/values.md`).
#[must_use]
pub fn load_directory(mut files: BTreeMap<String, Vec<u8>>, payloads: &[&[u8]], replicated: bool) -> Vec<Value> {
    static IDENTITY: LazyLock<Identity> = LazyLock::new(|| {
        let config = ClusterConfig::single_node();
        Identity::new(&config, &Topology::from_config(&config), NodeNumber(0))
    });
    files.insert("accept-damage".to_owned(), Vec::new());
    let options = StoreOptions { nodes: 3, replicated, commit_timeout_ms: 1000, uncommitted_bytes_max: 1 << 20 };
    let (mut store, directory) = (LocalKvStore::new(options), Box::new(SimulatedDirectory::with_files(files)));
    if Writer::open(directory, (DiskConfig::default(), IDENTITY.clone()), &mut store, (NOW, Instant::now())).is_err() {
        return Vec::new();
    }
    let entries =
        payloads.iter().copied().flat_map(|mut payload| std::iter::from_fn(move || Entry::decode(&mut payload)));
    let (mut whole, mut changed) = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        if let Entry::Record { key, body, .. } = entry {
            if matches!(body, Body::Delta { .. }) { &mut changed } else { &mut whole }.insert(key);
        }
    }
    let read = |&key| store.read(Slot::of_key(key), key, NOW, |lookup| lookup.live()?.to_value());
    whole.difference(&changed).filter_map(read).collect()
}

/// Reads a redis.conf with these bytes and checks its users, as a start does. Returns its password.
///
/// # Errors
/// Why the file is refused.
pub fn password_in_redis_conf(bytes: &[u8]) -> Result<Option<String>, String> {
    let config = RedisConf::parse(&[(Path::new("redis.conf"), bytes)])?.config;
    Users::check_config(&config.cluster).map_err(|error| error.to_string())?;
    Ok(config.server.requirepass.map(|password| password.reveal().to_owned()))
}

/// Reads replies as an import reads those of its source, up to the first error.
pub fn read_replies_of_source(mut bytes: &[u8]) {
    while Reply::read(&mut bytes).is_ok() {}
}
