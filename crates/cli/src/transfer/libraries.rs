//! Libraries of functions in a transfer: how they are read from a server, and written to the cluster.

use std::collections::BTreeSet;

use ringkv_base::rdb;
use ringkv_lua::Library;

use super::client::Client;
use super::failure;
use super::progress::Warnings;
use crate::Failure;
use crate::connection::Reply;

/// How much of a library's first line is shown.
const SHOWN_BYTES_MAX: usize = 80;

/// The texts of a server's libraries. One that does not tell gets a warning, and counts as having none.
pub(super) fn read(server: &mut Client, warnings: &Warnings) -> Result<Vec<Vec<u8>>, Failure> {
    let reply = server.call(0, LIST)?;
    let sources = sources_in(&reply);
    // A server before Redis 7.0 does not know the command, and has no functions.
    if sources.is_none() && reply.error_code() != Some("ERR") {
        warnings.add_missing(format!(
            "function libraries are not copied, and {} does not tell whether it has any ({})",
            server.address(),
            reply.problem()
        ));
    }
    Ok(sources.unwrap_or_default())
}

/// As [`read`], but a server that does not tell is a failure.
pub(super) fn require(server: &mut Client) -> Result<Vec<Vec<u8>>, Failure> {
    let reply = server.call(0, LIST)?;
    sources_in(&reply).ok_or_else(|| server.unexpected("FUNCTION LIST", &reply))
}

const LIST: &[&[u8]] = &[b"FUNCTION", b"LIST", b"WITHCODE"];

/// The texts in a reply to [`LIST`].
fn sources_in(reply: &Reply) -> Option<Vec<Vec<u8>>> {
    let Reply::Array(libraries) = reply else { return None };
    let source = |library: &Reply| {
        let Reply::Array(fields) = library else { return None };
        fields.chunks_exact(2).find_map(|pair| match pair {
            [name, Reply::Bulk(source)] if name.text() == Some("library_code") => Some(source.clone()),
            _ => None,
        })
    };
    libraries.iter().map(source).collect()
}

/// The name of a library that ringkv can run. The error describes one that it cannot, such as that of another engine.
pub(super) fn check(source: &[u8]) -> Result<String, String> {
    ringkv_lua::load_library(source).map(|library| library.name).map_err(|error| describe(source, &error))
}

/// Names a library that cannot be kept, with the reason.
pub(super) fn describe(source: &[u8], reason: &str) -> String {
    let len = source.iter().take(SHOWN_BYTES_MAX).take_while(|&&byte| byte != b'\n').count();
    format!("the function library '{}' ({reason})", source[..len].escape_ascii())
}

/// Whether the cluster has a library with exactly this name.
pub(super) fn exists(cluster: &mut Client, name: &str) -> Result<bool, Failure> {
    let reply = cluster.call(0, &[b"FUNCTION", b"LIST", b"WITHCODE", b"LIBRARYNAME", name.as_bytes()])?;
    Ok(sources_in(&reply)
        .unwrap_or_default()
        .iter()
        .any(|source| Library::name_in(source).is_ok_and(|own| own == name)))
}

/// Gives the cluster the libraries that a followed server has now, and deletes those of the `copied` ones that it has no more.
/// Returns what had to be left out.
pub(super) fn mirror(
    server: &mut Client,
    cluster: &mut Client,
    copied: &mut BTreeSet<String>,
) -> Result<Vec<String>, Failure> {
    let sources = require(server)?;
    let (mut names, mut usable, mut omitted) = (BTreeSet::new(), Vec::new(), Vec::new());
    for source in &sources {
        match check(source) {
            Ok(name) => {
                names.insert(name);
                usable.push(source.as_slice());
            }
            Err(what) => omitted.push(what),
        }
    }
    for name in copied.difference(&names) {
        let reply = cluster.call(0, &[b"FUNCTION", b"DELETE", name.as_bytes()])?;
        // An earlier attempt, or the import of another shard, may have deleted it.
        if reply.error().is_some() && exists(cluster, name)? {
            return Err(failure(format!("cannot delete the function library {name}: {}", reply.problem())));
        }
    }
    // In one step, since a function may have moved from one library to another.
    let reply = cluster.call(0, &[b"FUNCTION", b"RESTORE", &rdb::dump_libraries(usable), b"REPLACE"])?;
    match reply.error() {
        Some(reason) => omitted.push(format!("a change of the function libraries ({reason})")),
        None => *copied = names,
    }
    Ok(omitted)
}

/// Warns of a library that uses Valkey's name for `redis`.
pub(super) fn check_for_redis(source: &[u8], warnings: &Warnings) -> Result<(), Failure> {
    let name = Library::name_in(source).map_err(failure)?;
    match ringkv_lua::uses_global(source, "server") {
        Ok(false) => {}
        Ok(true) => warnings.add(format!(
            "the function library {name} uses `server`, which Valkey has and Redis lacks, so Redis cannot load it or cannot run \
             its functions; for Redis, load the library with `redis` in its place and export again"
        )),
        Err(error) => warnings.add(format!("cannot tell whether Redis can load the function library {name}: {error}")),
    }
    Ok(())
}
