//! Entry points for the fuzz targets in `fuzz/`, to parsers that are not public. A release build leaves this out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use ringkv_base::config::{ClusterConfig, DiskConfig};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Topology;
use ringkv_base::value::{Hash, Kind, Value};
use ringkv_base::version::Version;
use ringkv_cluster::disk::{Identity, SimulatedDirectory, Writer};
use ringkv_command::Users;
use ringkv_search::{Definition, Index, Plan, Selection, Verb, Work};
use ringkv_store::{Body, Entry, LocalKvStore, StoreOptions, StoredRecord};
use tokio::time::Instant;

use super::connection::Reply;
use super::redis_conf::RedisConf;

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
    if Writer::open(directory, (DiskConfig::default(), IDENTITY.clone()), &mut store, 0, (NOW, Instant::now())).is_err()
    {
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

/// Parses these words as those of FT.CREATE, FT.SEARCH, FT.AGGREGATE and FT.HYBRID, and carries out what parses on a few hashes.
///
/// # Panics
/// If an index that has lost all its documents holds more memory than a new one.
pub fn search(words: &[&[u8]]) {
    const SCHEMA: &str = "SCHEMA t TEXT g TAG INDEXEMPTY n NUMERIC INDEXMISSING p GEO \
        v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE";
    const DOCUMENTS: [[&str; 5]; 3] = [
        ["red wood", "a,b c", "1", "1,2", "12345678"],
        ["Green woods, red", "", "-2.5", "179,-85", "\0\0\0\0\0\0\0\0"],
        ["", "a", "inf", "1,3", "abcdefgh"],
    ];
    let words: Vec<Bytes> = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
    let own = Definition::parse(words.clone()).ok().filter(|definition| definition.kind == Kind::Hash);
    let usual = || Definition::parse(SCHEMA.split(' ').map(Bytes::from).collect()).expect("it is valid");
    let definition = Arc::new(own.unwrap_or_else(usual));
    let mut index = Index::new(Arc::clone(&definition));
    let empty = index.memory();
    for values in DOCUMENTS {
        let mut hash = Hash::open(None).expect("it is new");
        for (name, value) in ["t", "g", "n", "p", "v"].into_iter().zip(values) {
            hash.insert(name.as_bytes(), value.as_bytes());
        }
        let value = hash.into_value().expect("it has fields");
        let record = Record::new(values[2].as_bytes(), Some((&value).into()), None);
        index.put(StoredRecord::detached(record, Version::default()), (0, true), NOW, &mut |_| true);
    }
    for plan in [Verb::Search, Verb::Aggregate, Verb::HybridText, Verb::HybridVector]
        .into_iter()
        .flat_map(|verb| Plan::parse(&definition, verb, &words))
    {
        let work = &mut Work::new(&|| false);
        let selection = Selection::new((&index, &[0]), (&plan, &plan.page_after(0)), None, work);
        let rows = selection.and_then(|selection| selection.load(&plan, work));
        // A bound may be exceeded.
        drop(rows.and_then(|rows| plan.finish(vec![rows.clone(), rows], 0, work)));
    }
    for values in DOCUMENTS {
        index.remove(values[2].as_bytes());
    }
    assert_eq!(index.memory(), empty);
}
