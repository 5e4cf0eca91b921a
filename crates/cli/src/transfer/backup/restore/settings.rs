//! Gives a cluster the users and settings of a backup.
//!
//! What the cluster had of its own before the restore stays. So nobody is locked out, no deleted user returns, and what the operator has chosen for these machines counts.

use std::collections::{BTreeMap, BTreeSet};

use ringkv_base::activity::report::decode;
use ringkv_base::config::{LoadedConfig, Setting};
use ringkv_base::health::settings::DELETED_USERS;
use serde::{Deserialize, Serialize};

use crate::transfer::backup::setup::{PERMISSIONS, Setup};
use crate::transfer::backup::state::{Fate, fate_of_setting};
use crate::transfer::client::Client;
use crate::transfer::progress::Warnings;
use crate::transfer::shown;
use crate::{Failure, print};

/// They take all from a user, and unlike `reset` add no flag.
const BLANK: [&str; 5] = ["resetpass", "resetkeys", "resetchannels", "-@all", "clearselectors"];
const OWN: &str = "this cluster has its own";
const DELETED: &str = "this cluster has deleted it; create it again with ACL SETUSER if it is wanted";

/// Values by the keys of their settings.
pub(super) type Settings = BTreeMap<String, String>;

/// The time at which each user was deleted, by its name.
type Deletions = BTreeMap<Vec<u8>, u64>;

/// When a setting is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    BeforeKeys,
    AfterKeys,
}

/// The names of the users that a cluster had before a restore, and of the settings that did not have their defaults.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Own {
    users: BTreeSet<String>,
    settings: BTreeSet<String>,
    /// The time of its last deletion of a user. Later ones are those of the restore, which a later backup may take back.
    #[serde(default)]
    last_deletion: u64,
}

impl Own {
    fn of(cluster: &Setup) -> Self {
        let default = LoadedConfig::default();
        let chosen = cluster
            .settings
            .iter()
            .filter(|(key, value)| Setting::of_key(key).is_some_and(|setting| setting.show(&default) != **value));
        Self {
            users: cluster.rules().into_keys().map(shown).collect(),
            settings: chosen.map(|(key, _)| key.clone()).collect(),
            last_deletion: 0,
        }
    }
}

/// One thing in which a cluster differs from a backup.
struct Difference<'a> {
    what: String,
    /// The command that ends it, or why it stays.
    remedy: Result<Vec<&'a [u8]>, &'static str>,
}

/// The settings in which a cluster differs from a backup, with the values of the backup. Each that stays has the reason.
fn differing_settings<'a>(
    backup: &'a Setup,
    cluster: &'a Setup,
    own: &'a Own,
) -> impl Iterator<Item = (&'a String, &'a String, Result<Turn, &'static str>)> {
    let differing = backup.settings.iter().filter(|(key, value)| cluster.settings.get(*key) != Some(value));
    differing.map(|(key, value)| {
        let turn = match Setting::of_key(key) {
            None => Err("this release does not have it"),
            Some(_) if own.settings.contains(key) => Err(OWN),
            Some(_) if fate_of_setting(key) != Fate::Restored => Err("set it yourself if it suits this cluster"),
            Some(_) if may_hinder(key, value, cluster.settings.get(key)) => Ok(Turn::AfterKeys),
            Some(_) => Ok(Turn::BeforeKeys),
        };
        (key, value, turn)
    })
}

/// Whether a new value may keep keys out. A list can have grown far beyond the longest value that a client may send.
fn may_hinder(key: &str, value: &str, present: Option<&String>) -> bool {
    let is_lower = value.parse::<u64>().ok() < present.and_then(|present| present.parse().ok());
    match key {
        "databases" | "max_value_bytes" | "client_query_buffer_limit" | "cold_bytes_max" => is_lower,
        "maxmemory_clients" => true,
        _ => false,
    }
}

/// The settings of a `backup` that [`apply`] is going to send. `own` is `None` if the restore has not begun.
pub(super) fn before_keys(cluster: &mut Client, backup: &Setup, own: Option<&Own>) -> Result<Settings, Failure> {
    let Some(present) = Setup::read(cluster)? else { return Ok(Settings::new()) };
    Ok(with_turn(backup, &present, &own.cloned().unwrap_or_else(|| Own::of(&present)), Turn::BeforeKeys))
}

fn with_turn(backup: &Setup, cluster: &Setup, own: &Own, wanted: Turn) -> Settings {
    let chosen = differing_settings(backup, cluster, own).filter(|(.., turn)| *turn == Ok(wanted));
    chosen.map(|(key, value, _)| (key.clone(), value.clone())).collect()
}

fn setting_difference<'a>(key: &'a str, value: &'a str, reason: Option<&'static str>) -> Difference<'a> {
    let command = ["CLUSTER", "SET", key, value].map(str::as_bytes).into();
    Difference { what: format!("the setting {key} = {value:?}"), remedy: reason.map_or(Ok(command), Err) }
}

/// All differences but the settings whose turn comes after the keys.
/// `deleted` has the users that the cluster has deleted.
fn differences<'a>(backup: &'a Setup, cluster: &'a Setup, own: &'a Own, deleted: &Deletions) -> Vec<Difference<'a>> {
    let settings = differing_settings(backup, cluster, own).filter(|(.., turn)| *turn != Ok(Turn::AfterKeys));
    let mut found: Vec<_> = settings.map(|(key, value, turn)| setting_difference(key, value, turn.err())).collect();
    let (wanted, present) = (backup.rules(), cluster.rules());
    for (&name, rules) in wanted.iter().filter(|(name, rules)| present.get(*name) != Some(rules)) {
        let command = [&[b"ACL", &b"SETUSER"[..], name][..], &BLANK.map(str::as_bytes), rules].concat();
        let remedy = match deleted.get(name) {
            Some(&time) if time <= own.last_deletion => Err(DELETED),
            _ if own.users.contains(&shown(name)) => Err(OWN),
            _ => Ok(command),
        };
        found.push(Difference { what: format!("the user {}", shown(name)), remedy });
    }
    for &name in present.keys().filter(|name| !wanted.contains_key(*name) && !own.users.contains(&shown(name))) {
        found.push(Difference {
            what: format!("the deletion of the user {}", shown(name)),
            remedy: Ok(vec![b"ACL", b"DELUSER", name]),
        });
    }
    found
}

/// What a cluster has of its own before a restore; `None` if the user may not ask.
pub(super) fn own_of(cluster: &mut Client) -> Result<Option<Own>, Failure> {
    let Some(setup) = Setup::read(cluster)? else { return Ok(None) };
    let last_deletion = deletions(cluster)?.into_values().max().unwrap_or(0);
    Ok(Some(Own { last_deletion, ..Own::of(&setup) }))
}

/// A node of 0.6.0 does not have this section of INFO, and so names none.
fn deletions(cluster: &mut Client) -> Result<Deletions, Failure> {
    let info = cluster.call(0, &[b"INFO", b"deletedusers"])?;
    let listed: Vec<(Vec<u8>, u64)> = decode(info.text().unwrap_or_default(), DELETED_USERS).unwrap_or_default();
    Ok(listed.into_iter().collect())
}

/// Applies what it can, and prints each difference. What the cluster refuses does not hold up the keys. Returns the settings for [`finish`].
pub(super) fn apply(
    cluster: &mut Client,
    backup: Option<&Setup>,
    own: Option<&Own>,
    warnings: &Warnings,
) -> Result<Settings, Failure> {
    let Some(backup) = backup else {
        return print("The backup has no users and settings, and no rules for hash tags\n").map(|()| Settings::new());
    };
    let Some((present, mut own)) = Setup::read(cluster)?.zip(own.cloned()) else {
        warnings.add_missing(format!("no users and settings are restored; for that, the user needs {PERMISSIONS}"));
        return Ok(Settings::new());
    };
    own.users.extend(cluster.endpoint().access.user.as_ref().map(|name| shown(name.as_bytes())));
    for difference in differences(backup, &present, &own, &deletions(cluster)?) {
        end(cluster, difference, warnings)?;
    }
    Ok(with_turn(backup, &present, &own, Turn::AfterKeys))
}

/// Applies the settings that have waited for the keys.
pub(super) fn finish(cluster: &mut Client, settings: &Settings, warnings: &Warnings) -> Result<(), Failure> {
    settings.iter().try_for_each(|(key, value)| end(cluster, setting_difference(key, value, None), warnings))
}

fn end(cluster: &mut Client, Difference { what, remedy }: Difference<'_>, warnings: &Warnings) -> Result<(), Failure> {
    match remedy {
        Ok(command) => match cluster.call(0, &command)?.error() {
            None => print(&format!("Applied {what}\n"))?,
            Some(reason) => warnings.add_missing(format!("{what} is not restored: {reason}")),
        },
        Err(reason) => print(&format!("Left out {what}: {reason}\n"))?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::backup::setup::Line;

    fn setup(users: &[&str], [timeout, databases, protected_mode]: [&str; 3]) -> Setup {
        let settings = [("timeout", timeout), ("databases", databases), ("protected_mode", protected_mode)];
        Setup {
            users: users.iter().map(|user| Line::Text(format!("user {user}"))).collect(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            hash_tags: None,
        }
    }

    #[test]
    fn only_what_the_cluster_had_not_chosen_follows_the_backup() {
        let own = Own { last_deletion: 7, ..Own::of(&setup(&["default on", "admin on"], ["5", "16", "yes"])) };
        let deleted = [(b"leaver".to_vec(), 7), (b"app".to_vec(), 8)].into();
        let cluster = setup(&["default on", "admin on", "former on"], ["5", "16", "yes"]);
        let backup = setup(&["default off", "app on", "leaver on"], ["9", "32", "no"]);
        let applied =
            differences(&backup, &cluster, &own, &deleted).into_iter().filter(|difference| difference.remedy.is_ok());
        let applied: Vec<_> = applied.map(|difference| difference.what).collect();
        assert_eq!(applied, ["the setting databases = \"32\"", "the user app", "the deletion of the user former"]);
    }
}
