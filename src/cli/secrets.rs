//! Passwords and secrets in arguments.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};

use crate::config::{SECRET_BYTES_MAX, Secret};

/// Parses a password. The error text does not repeat it.
pub(super) fn password(text: &str) -> Result<Secret, String> {
    Secret::parse(text)
}

/// Reads a secret from a file, without the line break at its end.
pub(super) fn secret_file(path: &str) -> Result<Secret, String> {
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(2 * SECRET_BYTES_MAX as u64)));
    Secret::parse(text.map_err(|error| format!("it cannot be read: {error}"))?.trim_end_matches(['\r', '\n']))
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
