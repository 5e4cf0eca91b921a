//! The users, settings and rules for hash tags of a cluster, as a backup has them. It has the hashes of passwords, but no password itself.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use ringkv_base::hash_tags::HashTags;
use ringkv_base::health::node_report::{NodeReport, sanitize};
use ringkv_base::health::settings::VALUE_PREFIX;
use ringkv_base::util::checksum;
use serde::{Deserialize, Serialize};

use super::file::create_private;
use crate::Failure;
use crate::transfer::client::Client;
use crate::transfer::failure;
use crate::transfer::progress::Warnings;

pub(super) const FILE: &str = "users-and-settings";
const LABEL: &[u8] = b"ringkv users and settings 1 ";
pub(super) const PERMISSIONS: &str = "+acl|list +info +config|get";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Setup {
    /// The lines of ACL LIST.
    pub(super) users: Vec<Line>,
    /// The values in force, by their keys, without those that belong to a machine.
    pub(super) settings: BTreeMap<String, String>,
    /// `None` in the backups of 0.5.0, which do not tell whether there were rules.
    #[serde(default)]
    pub(super) hash_tags: Option<HashTags>,
}

/// Names and patterns need not be UTF-8.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Line {
    Text(String),
    Binary(Vec<u8>),
}

impl Setup {
    /// `None` if the user lacks the [`PERMISSIONS`].
    pub(super) fn read(cluster: &mut Client) -> Result<Option<Self>, Failure> {
        let Some(users) = cluster.call(0, &[b"ACL", b"LIST"])?.into_strings() else { return Ok(None) };
        let info = cluster.call(0, &[b"INFO", b"settings"])?;
        let fields =
            info.text().unwrap_or_default().lines().filter_map(|line| line.strip_prefix(VALUE_PREFIX)?.split_once(':'));
        let settings: BTreeMap<_, _> = fields.map(|(key, value)| (sanitize(key), sanitize(value))).collect();
        let line = |bytes| String::from_utf8(bytes).map_or_else(|error| Line::Binary(error.into_bytes()), Line::Text);
        if settings.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self { users: users.into_iter().map(line).collect(), settings, hash_tags: Some(rules_of(cluster)?) }))
    }

    /// A backup without users and settings is better than none.
    pub(super) fn read_or_warn(cluster: &mut Client, warnings: &Warnings) -> Result<Option<Self>, Failure> {
        let setup = Self::read(cluster)?;
        if setup.is_none() {
            warnings.add(format!("the backup has no users and settings, and no rules for hash tags; for these, its user needs {PERMISSIONS}"));
        }
        Ok(setup)
    }

    pub(super) fn save(&self, directory: &Path) -> io::Result<()> {
        let mut file = create_private(&directory.join(FILE))?;
        file.write_all(&checksum::prepend(LABEL, &serde_json::to_vec_pretty(self)?))?;
        file.sync_all()
    }

    /// `None` if the backup in `directory` has none.
    pub(super) fn load(directory: &Path) -> Result<Option<Self>, Failure> {
        let path = directory.join(FILE);
        let unusable =
            |reason: &str| failure(format!("{}: {reason}; to go without it, add --only-data", path.display()));
        let file = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file.map_err(|error| unusable(&error.to_string()))?,
        };
        let json = checksum::verify(LABEL, &file).ok().flatten();
        json.and_then(|json| serde_json::from_slice(json).ok()).map(Some).ok_or_else(|| unusable("it is damaged"))
    }

    /// The rules of each user, by its name.
    pub(super) fn rules(&self) -> BTreeMap<&[u8], Vec<&[u8]>> {
        let users = self.users.iter().filter_map(|line| {
            let bytes = match line {
                Line::Text(text) => text.as_bytes(),
                Line::Binary(bytes) => bytes,
            };
            let mut words = bytes.split(|&byte| byte == b' ').skip(1);
            Some((words.next()?, words.collect()))
        });
        users.collect()
    }
}

/// The rules for hash tags that are in force in a cluster.
pub(super) fn rules_of(cluster: &mut Client) -> Result<HashTags, Failure> {
    let reply = cluster.call(0, &[b"INFO", b"ring"])?;
    let report = reply.text().and_then(|text| NodeReport::parse(text).ok());
    let report = report.ok_or_else(|| cluster.unexpected("INFO", &reply))?;
    Ok(report.placement.map(|placement| placement.hash_tags).unwrap_or_default())
}
