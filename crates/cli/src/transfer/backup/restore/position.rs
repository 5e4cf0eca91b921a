//! How far a restore has come that has locked a cluster. The cluster keeps that, so any process can go on.

use ringkv_base::hash_tags::HashTags;
use ringkv_base::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::rules::OwnTags;
use super::settings::{Own, Settings};
use crate::Failure;
use crate::connection::Reply;
use crate::transfer::backup::moments::reached::Reached;
use crate::transfer::client::Client;
use crate::transfer::failure;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    #[serde(flatten)]
    pub(super) reached: Reached,
    pub(super) own: Option<Own>,
    #[serde(default)]
    pub(super) own_tags: OwnTags,
    /// The rules for hash tags that it has refused so far.
    #[serde(default)]
    pub(super) due_rules: Option<HashTags>,
    /// The settings that it gets when it begins to serve.
    #[serde(default)]
    pub(super) due_settings: Settings,
    /// Whether it has evicted keys since it has loaded a base.
    #[serde(default)]
    pub(super) has_evicted: bool,
}

impl Position {
    /// That of the last restore that has locked the cluster.
    pub(super) fn of(cluster: &mut Client) -> Result<Self, Failure> {
        match &call(cluster, &[b"POSITION"])?[..] {
            [] => Ok(Self::default()),
            json => serde_json::from_slice(json)
                .map_err(|_| failure("a later release has begun this restore; go on with that")),
        }
    }
}

/// The text with which the cluster replies to a subcommand of CAPTURE RESTORE.
pub(super) fn call(cluster: &mut Client, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    match cluster.call(0, &[&[&b"CAPTURE"[..], b"RESTORE"], words].concat())? {
        Reply::Bulk(text) => Ok(text),
        other => Err(cluster.unexpected("CAPTURE RESTORE", &other)),
    }
}

/// The time of the moment that the cluster got from the last restore that has locked it.
pub(in crate::transfer::backup) fn restored_time(cluster: &mut Client) -> Result<Option<UnixMs>, Failure> {
    Ok(Position::of(cluster)?.reached.applied.map(|applied| UnixMs(applied.time)))
}
