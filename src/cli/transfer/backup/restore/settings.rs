//! Gives a cluster the users and settings of a backup.
//!
//! What the cluster had of its own before the restore stays. So nobody is locked out, and what the operator has chosen for these machines counts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cli::transfer::backup::setup::{PERMISSIONS, Setup};
use crate::cli::transfer::client::Client;
use crate::cli::transfer::progress::Warnings;
use crate::cli::{Failure, print};
use crate::config::{Effect, LoadedConfig, Setting};

/// They take all from a user, and unlike `reset` add no flag.
const BLANK: [&str; 5] = ["resetpass", "resetkeys", "resetchannels", "-@all", "clearselectors"];

/// The names of the users that a cluster had before a restore, and of the settings that did not have their defaults.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Own {
    users: BTreeSet<String>,
    settings: BTreeSet<String>,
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
        }
    }
}

/// One thing in which a cluster differs from a backup.
struct Difference<'a> {
    what: String,
    /// The command that ends it, or why it stays.
    remedy: Result<Vec<&'a [u8]>, &'static str>,
}

fn shown(name: &[u8]) -> String {
    str::from_utf8(name).map_or_else(|_| name.escape_ascii().to_string(), |name| name.escape_debug().to_string())
}

/// Whether the value of another cluster could keep clients out, let strangers in, or lose data here.
fn depends_on_cluster(setting: &Setting) -> bool {
    !setting.is_mutable()
        || matches!(setting.effect, Effect::Tls | Effect::Password | Effect::MemoryLimit)
        || ["protected_mode", "appendonly"].contains(&setting.key)
}

fn differences<'a>(backup: &'a Setup, cluster: &'a Setup, own: &Own) -> Vec<Difference<'a>> {
    const OWN: &str = "this cluster has its own";
    let mut found = Vec::new();
    for (key, value) in backup.settings.iter().filter(|(key, value)| cluster.settings.get(*key) != Some(value)) {
        let remedy = match Setting::of_key(key) {
            None => Err("this release does not have it"),
            Some(_) if own.settings.contains(key) => Err(OWN),
            Some(setting) if depends_on_cluster(setting) => Err("set it yourself if it suits this cluster"),
            Some(_) => Ok(["CLUSTER", "SET", key, value].map(str::as_bytes).into()),
        };
        found.push(Difference { what: format!("the setting {key} = {value:?}"), remedy });
    }
    let (wanted, present) = (backup.rules(), cluster.rules());
    for (&name, rules) in wanted.iter().filter(|(name, rules)| present.get(*name) != Some(rules)) {
        let command = [&[b"ACL", &b"SETUSER"[..], name][..], &BLANK.map(str::as_bytes), rules].concat();
        let remedy = if own.users.contains(&shown(name)) { Err(OWN) } else { Ok(command) };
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
    Ok(Setup::read(cluster)?.as_ref().map(Own::of))
}

/// Applies what it can, and prints each difference. What the cluster refuses does not hold up the keys.
pub(super) fn apply(
    cluster: &mut Client,
    backup: Option<&Setup>,
    own: Option<&Own>,
    warnings: &Warnings,
) -> Result<(), Failure> {
    let Some(backup) = backup else { return print("The backup has no users and settings\n") };
    let Some((present, mut own)) = Setup::read(cluster)?.zip(own.cloned()) else {
        warnings.add(format!("no users and settings are restored; for that, the user needs {PERMISSIONS}"));
        return Ok(());
    };
    own.users.extend(cluster.endpoint().access.user.as_ref().map(|name| shown(name.as_bytes())));
    for Difference { what, remedy } in differences(backup, &present, &own) {
        match remedy {
            Ok(command) => match cluster.call(0, &command)?.error() {
                None => print(&format!("Applied {what}\n"))?,
                Some(reason) => warnings.add(format!("{what} is not restored: {reason}")),
            },
            Err(reason) => print(&format!("Left out {what}: {reason}\n"))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::transfer::backup::setup::Line;

    fn setup(users: &[&str], [timeout, databases, protected_mode]: [&str; 3]) -> Setup {
        let settings = [("timeout", timeout), ("databases", databases), ("protected_mode", protected_mode)];
        Setup {
            users: users.iter().map(|user| Line::Text(format!("user {user}"))).collect(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        }
    }

    #[test]
    fn only_what_the_cluster_had_not_chosen_follows_the_backup() {
        let own = Own::of(&setup(&["default on", "admin on"], ["5", "16", "yes"]));
        let cluster = setup(&["default on", "admin on", "former on"], ["5", "16", "yes"]);
        let backup = setup(&["default off", "app on"], ["9", "32", "no"]);
        let applied = differences(&backup, &cluster, &own).into_iter().filter(|difference| difference.remedy.is_ok());
        let applied: Vec<_> = applied.map(|difference| difference.what).collect();
        assert_eq!(applied, ["the setting databases = \"32\"", "the user app", "the deletion of the user former"]);
    }
}
