//! Asks the linked nodes whether they can use new settings, and what these would cost them, before any of them changes.
//!
//! Each node judges for itself: only it knows its directory, its keys, its clients, and the values that a reset brings
//! back. A node that does not answer has no say.

use std::sync::Arc;

use ringkv_base::codec::reply;
use ringkv_base::config::{Assignment, Setting};
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::replica::{FanOut, Patience};
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use serde::{Deserialize, Serialize};

use super::settings_change::SettingsChange;
use super::{live_settings, settings_loss};
use crate::server::Server;

/// How the error begins with which a peer says that it cannot use a value.
const UNUSABLE: &str = "UNUSABLE ";

/// The keys of settings with their values, or `None` for a reset. In `RSETTINGS` it is an array, whereas a table is an object.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Trial(Vec<(String, Option<String>)>);

/// Why a node is against new settings.
pub(in crate::admin) enum Objection {
    /// It would keep its own value. The text names the node and the setting.
    Unusable(String),
    /// It would lose most of its keys or clients. The text says so.
    Loss(String),
}

impl Trial {
    pub(in crate::admin) fn of(assignments: &[Assignment]) -> Self {
        Self(assignments.iter().map(|Assignment { setting, value }| (setting.key.to_owned(), value.clone())).collect())
    }

    /// What this node has against the settings.
    pub(in crate::admin) fn objection(&self, server: &Server) -> Option<Objection> {
        let name = server.replica.topology.name(server.replica.number);
        let mut change = SettingsChange::begin(server);
        for (key, value) in &self.0 {
            let Some(setting) = Setting::of_key(key) else { continue };
            let Some(value) = value else {
                change.reset(setting);
                continue;
            };
            if let Err(why) = change.set(setting, value.as_bytes()) {
                return Some(Objection::Unusable(format!("{name} cannot use this {key}: {why}")));
            }
        }
        if let Err(why) = change.check() {
            return Some(Objection::Unusable(format!("{name} cannot use these settings: {why}")));
        }
        settings_loss::of(server, &live_settings::current(server), change.settings()).map(Objection::Loss)
    }

    /// The objections of the linked nodes.
    pub(in crate::admin) async fn ask_peers(&self, coordinator: &ConsistentHashingKvStore) -> Vec<Objection> {
        let json = serde_json::to_vec(self).expect("it consists of strings");
        let message = PeerMessage::from(ServerRequest::Settings(&json));
        let asked = FanOut::to_all(&*coordinator.peers, coordinator.linked_nodes(), &message);
        let objection = |reply| match reply? {
            PeerReply::Text(loss) => Some(Objection::Loss(String::from_utf8_lossy(&loss).into_owned())),
            PeerReply::Refused(error) => Some(Objection::Unusable(error.strip_prefix(UNUSABLE)?.to_owned())),
            _ => None,
        };
        asked.replies(Patience::UntilDown).await.into_values().filter_map(objection).collect()
    }

    /// This node's reply to the trial of a peer.
    pub(in crate::admin) fn reply(&self, server: &Server) -> Vec<u8> {
        let mut out = Vec::new();
        match self.objection(server) {
            Some(Objection::Unusable(why)) => reply::error(&mut out, &format!("{UNUSABLE}{why}")),
            Some(Objection::Loss(loss)) => reply::bulk(&mut out, loss.as_bytes()),
            None => reply::ok(&mut out),
        }
        out
    }

    /// The future fails with the error of CLUSTER SET if any node has an objection.
    pub(in crate::admin) fn run(self, server: &Server) -> impl Future<Output = Result<(), String>> + use<> {
        let own = self.objection(server);
        let coordinator = Arc::clone(&server.coordinator);
        async move {
            let objection = match own {
                None => self.ask_peers(&coordinator).await.into_iter().next(),
                own => own,
            };
            let Some(Objection::Unusable(why) | Objection::Loss(why)) = objection else { return Ok(()) };
            Err(format!("ERR {why}; nothing has changed; if that is meant, repeat with --anyway (ANYWAY)"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::settings_table::SettingsTable;
    use super::*;

    #[test]
    fn a_trial_and_a_table_cannot_be_taken_for_each_other() {
        let pairs = [("maxmemory", "4"), ("RESET", "timeout")];
        let assignments = pairs.map(|(name, value)| Assignment::parse(name, value).unwrap().unwrap());
        let json = serde_json::to_string(&Trial::of(&assignments)).unwrap();
        assert_eq!(json, r#"[["maxmemory","4"],["timeout",null]]"#);
        assert!(SettingsTable::default().merge(json.as_bytes()).is_err());
        assert!(serde_json::from_str::<Trial>("{}").is_err());
    }
}
