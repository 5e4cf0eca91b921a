//! Which points of the checklist for production this node meets, for `ringkv check`.

use ringkv_base::config::LoadedConfig;
use ringkv_base::health::settings::Safeguard;

use super::runtime_config::RuntimeConfig;
use crate::server::Server;

/// The margin beside `maxmemory` that the manual promises.
const MARGIN_PERCENT: u64 = 40;
const MARGIN_BYTES_MIN: u64 = 192 << 20;

/// Their words, with spaces between them. `config` has the settings in force.
pub(super) fn of(server: &Server, config: &LoadedConfig) -> String {
    let Server { node, replica, settings, .. } = server;
    let maxmemory = config.server.maxmemory;
    let needed = maxmemory.saturating_add((maxmemory / 100 * MARGIN_PERCENT).max(MARGIN_BYTES_MIN));
    let all = [
        (Safeguard::Log, node.persistence.disk().is_some_and(|disk| disk.config().appendonly)),
        (Safeguard::Login, server.users().requires_login()),
        (Safeguard::Users, server.users().count() > 1),
        (Safeguard::OwnSecret, replica.config.secret.is_some() && replica.config.secret != config.server.requirepass),
        (Safeguard::OnlyTls, settings.tls_port == Some(server.port)),
        (Safeguard::Http, settings.http.is_some()),
        (
            Safeguard::OpenFiles,
            RuntimeConfig::connections_max(replica.topology.members().len() - 1) >= settings.max_clients,
        ),
        (
            Safeguard::MemoryMargin,
            maxmemory == 0 || node.memory.machine_limit().is_none_or(|(limit, _)| needed <= limit as u64),
        ),
    ];
    all.iter().filter(|(_, holds)| *holds).map(|(safeguard, _)| safeguard.word()).collect::<Vec<_>>().join(" ")
}
