//! The settings of TLS in CONFIG GET and CONFIG SET.

use std::path::{Path, PathBuf};

use crate::command::errors::CommandError;
use crate::command::server::Server;

/// The settings that can change while a node with a TLS port runs.
const MUTABLE: [&str; 4] = ["tls-cert-file", "tls-key-file", "tls-ca-cert-file", "tls-auth-clients"];

/// The names and current values.
pub(crate) fn all(server: &Server) -> [(&'static str, String); 6] {
    let config = server.tls.as_ref().map(|tls| tls.config());
    let config = config.as_ref();
    let text = |path: Option<&Path>| path.map(|path| path.display().to_string()).unwrap_or_default();
    [
        ("tls-port", config.map_or(0, |config| config.port).to_string()),
        ("tls-cert-file", text(config.map(|config| &*config.cert_file))),
        ("tls-key-file", text(config.map(|config| &*config.key_file))),
        ("tls-ca-cert-file", text(config.and_then(|config| config.ca_cert_file.as_deref()))),
        ("tls-auth-clients", config.map_or(server.settings.tls_auth_clients, |config| config.auth_clients).to_string()),
        ("tls-replication", if server.settings.tls_replication { "yes" } else { "no" }.to_owned()),
    ]
}

/// Whether [`apply`] changes this setting.
pub(crate) fn is_mutable(server: &Server, name: &str) -> bool {
    server.tls.is_some() && MUTABLE.contains(&name)
}

/// Applies the settings of TLS among these names and values together, since a certificate needs its key.
pub(crate) fn apply(server: &Server, pairs: &[[&[u8]; 2]]) -> Result<(), CommandError> {
    let Some(tls) = &server.tls else { return Ok(()) };
    let (mut config, mut first) = (tls.config(), None);
    for [name, value] in pairs {
        let text = String::from_utf8_lossy(value);
        let path = PathBuf::from(&*text);
        match name.to_ascii_lowercase().as_slice() {
            b"tls-cert-file" => config.cert_file = path,
            b"tls-key-file" => config.key_file = path,
            b"tls-ca-cert-file" => config.ca_cert_file = (!value.is_empty()).then_some(path),
            b"tls-auth-clients" => {
                config.auth_clients = text.parse().map_err(|why: String| CommandError::setting_refused(name, why))?;
            }
            _ => continue,
        }
        first.get_or_insert(name);
    }
    let Some(name) = first else { return Ok(()) };
    tls.reconfigure(config).map_err(|error| CommandError::setting_refused(name, error.to_string()))
}
