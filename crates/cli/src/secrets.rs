//! Passwords and secrets in arguments.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;

use ringkv_base::config::{ClusterConfig, SECRET_BYTES_MAX, Secret, ServerConfig};
use ringkv_base::util::byte_order_mark;

/// Parses a password. The error text does not repeat it.
pub(super) fn password(text: &str) -> Result<Secret, String> {
    Secret::parse(text)
}

/// Reads a secret from a file, without the line break at its end.
pub(super) fn secret_file(path: &str) -> Result<Secret, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(2 * SECRET_BYTES_MAX as u64).read_to_end(&mut bytes));
    read.map_err(|error| format!("it cannot be read: {error}"))?;
    let complaint = || byte_order_mark::complaint(&bytes).unwrap_or("cannot be read: write it in UTF-8");
    Secret::parse(str::from_utf8(&bytes).map_err(|_| format!("it {}", complaint()))?.trim_end_matches(['\r', '\n']))
}

/// A warning for each of these named secrets that begins with a byte order mark.
///
/// The mark is not removed, since running nodes and clients may have the secret with it.
pub(super) fn mark_warnings(secrets: &[(&str, Option<&Secret>)]) -> Vec<String> {
    let warning = |&(name, secret): &(&str, Option<&Secret>)| {
        secret?.reveal().as_bytes().starts_with(byte_order_mark::UTF_8).then(|| {
            format!(
                "{name} begins with an invisible byte order mark (BOM, U+FEFF), which counts as a part of it; \
                 save it as UTF-8 without BOM, unless the other nodes and clients have the mark, too"
            )
        })
    };
    secrets.iter().filter_map(warning).collect()
}

/// The same for the secrets of a node.
pub(super) fn node_warnings(cluster: &ClusterConfig, server: &ServerConfig) -> Vec<String> {
    mark_warnings(&[
        ("the secret", cluster.secret.as_ref().filter(|_| cluster.secret != server.requirepass)),
        ("requirepass", server.requirepass.as_ref()),
        ("sentinel_requirepass", server.sentinel_requirepass.as_ref()),
    ])
}

/// The text without the logins of the URLs among these arguments. An error repeats a URL that stands in the wrong place.
pub(super) fn without_logins(mut text: String, arguments: impl Iterator<Item = OsString>) -> String {
    for argument in arguments {
        if let Some((_, rest)) = argument.to_string_lossy().split_once("://")
            && let Some((login, _)) = rest.rsplit_once('@')
        {
            text = text.replace(&format!("://{login}@"), "://***@");
        }
    }
    text
}
