//! Asks the linked nodes what a CLUSTER SET would cost them, before any of them changes.
//!
//! Each node judges for itself: only it knows its keys, its clients, and the values that a reset brings back. A node that does
//! not answer has no say, since settings change without a quorum.

use std::sync::Arc;

use ringkv_base::config::{Assignment, Setting};
use ringkv_cluster::replica::{FanOut, Patience};
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use serde::{Deserialize, Serialize};

use super::settings_change::SettingsChange;
use super::{live_settings, settings_loss};
use crate::server::Server;

/// The keys of settings with their values, or `None` for a reset. In `RSETTINGS` it is an array, whereas a table is an object.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Trial(Vec<(String, Option<String>)>);

impl Trial {
    pub(in crate::admin) fn of(assignments: &[Assignment]) -> Self {
        Self(assignments.iter().map(|Assignment { setting, value }| (setting.key.to_owned(), value.clone())).collect())
    }

    /// What this node would lose, if that is most of its keys or clients.
    pub(in crate::admin) fn loss(&self, server: &Server) -> Option<String> {
        let mut change = SettingsChange::begin(server);
        for (key, value) in &self.0 {
            let Some(setting) = Setting::of_key(key) else { continue };
            match value {
                // The node would keep its own value in place of one that it cannot use, and say so then.
                Some(value) => drop(change.set(setting, value.as_bytes())),
                None => change.reset(setting),
            }
        }
        settings_loss::of(server, &live_settings::current(server), change.settings())
    }

    /// The future fails with the error for the client if any node has a [loss](Self::loss).
    pub(in crate::admin) fn run(self, server: &Server) -> impl Future<Output = Result<(), String>> + use<> {
        let own = self.loss(server);
        let coordinator = Arc::clone(&server.coordinator);
        let refuse = |loss: &str| {
            Err(format!("ERR {loss}; nothing has changed; if that is meant, repeat with --anyway (ANYWAY)"))
        };
        async move {
            if let Some(loss) = own {
                return refuse(&loss);
            }
            let json = serde_json::to_vec(&self).expect("it consists of strings");
            let message = PeerMessage::from(ServerRequest::Settings(&json));
            let asked = FanOut::to_all(&*coordinator.peers, coordinator.linked_nodes(), &message);
            for (_, reply) in asked.replies(Patience::UntilDown).await {
                if let Some(PeerReply::Text(loss)) = reply {
                    return refuse(&String::from_utf8_lossy(&loss));
                }
            }
            Ok(())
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
