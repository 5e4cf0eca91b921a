//! Search indexes in a transfer: how their definitions are read from a server, and given to another. Each server builds its own indexes.

mod info;

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkv_base::rdb::IndexDefinition;
use ringkv_search::Definition;

use super::client::Client;
use super::failure;
use super::progress::Warnings;
use crate::Failure;
use crate::connection::Reply;

/// The indexes that a server was given, by their names.
pub(super) type Copied = BTreeMap<Vec<u8>, IndexDefinition>;

/// The indexes of a ringkv cluster.
pub(super) fn of_cluster(cluster: &mut Client) -> Result<Vec<IndexDefinition>, Failure> {
    let reply = cluster.call(0, &[b"CAPTURE", b"INDEXES"])?;
    let unexpected = cluster.unexpected("CAPTURE INDEXES", &reply);
    decode_all(reply).ok_or(unexpected)
}

fn decode_all(reply: Reply) -> Option<Vec<IndexDefinition>> {
    reply.into_strings()?.iter().map(|bytes| IndexDefinition::decode(bytes)).collect()
}

/// The indexes of any server. One that does not tell gets a warning, and counts as having none.
pub(super) fn read(server: &mut Client, warnings: &Warnings) -> Result<Vec<IndexDefinition>, Failure> {
    let (address, reply) = (server.address().to_owned(), server.call(0, &[b"FT._LIST"])?);
    if reply.error_code() == Some("NOPERM") && has_search(server)? {
        warnings.add_missing(format!(
            "search indexes are not copied, and {address} does not tell whether it has any ({})",
            reply.problem()
        ));
    }
    // A server without Search does not know the command.
    let Reply::Array(names) = reply else { return Ok(Vec::new()) };
    if names.is_empty() {
        return Ok(Vec::new());
    } else if let Some(indexes) = decode_all(server.call(0, &[b"CAPTURE", b"INDEXES"])?) {
        return Ok(indexes);
    }
    warnings.add(format!("{address} does not tell the aliases of its search indexes; add them again with FT.ALIASADD"));
    let read_one = |name: &Reply| {
        let name = info::bytes_of(name).ok_or_else(|| server.unexpected("FT._LIST", name))?;
        let reply = server.call(0, &[b"FT.INFO", &name])?;
        if reply.error().is_some() {
            return Err(server.unexpected("FT.INFO", &reply));
        }
        // Without words, it counts as an index that ringkv cannot have.
        let words = info::words_of(&reply).unwrap_or_default();
        Ok(IndexDefinition { name, words, aliases: Vec::new() })
    };
    names.iter().map(read_one).collect()
}

/// Whether a server says that it has the commands of Search.
pub(super) fn has_search(server: &mut Client) -> Result<bool, Failure> {
    Ok(server.call(0, &[b"INFO", b"modules"])?.text().is_some_and(|text| text.contains("module:name=search,")))
}

/// Describes an index that ringkv cannot have.
pub(super) fn check(index: &IndexDefinition) -> Result<(), String> {
    if index.words.is_empty() {
        return Err(describe(index, "its FT.INFO has an unknown form"));
    }
    let words = index.words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
    Definition::parse(words).map(drop).map_err(|error| describe(index, &error.to_string()))
}

/// Names an index that cannot be kept, with the reason.
pub(super) fn describe(index: &IndexDefinition, reason: &str) -> String {
    format!("the search index '{}' ({reason})", index.name.escape_ascii())
}

/// Whether a server has an index or an alias with this name.
pub(super) fn exists(server: &mut Client, name: &[u8]) -> Result<bool, Failure> {
    Ok(server.call(0, &[b"FT.INFO", name])?.error().is_none())
}

/// Gives a server an index in place of any with its name. The inner error describes one that it has refused.
pub(super) fn replace(server: &mut Client, index: &IndexDefinition) -> Result<Result<(), String>, Failure> {
    drop_index(server, &index.name)?;
    let create: Vec<&[u8]> =
        [&b"FT.CREATE"[..], &index.name].into_iter().chain(index.words.iter().map(Vec::as_slice)).collect();
    // The request may have been repeated, and the import of another shard has the same indexes.
    let mut replies =
        Vec::from_iter(Some(server.call(0, &create)?).filter(|reply| reply.error() != Some("Index already exists")));
    for alias in &index.aliases {
        replies.push(server.call(0, &[b"FT.ALIASUPDATE", alias, &index.name])?);
    }
    Ok(replies.iter().find_map(Reply::error).map_or(Ok(()), |reason| Err(describe(index, reason))))
}

/// Drops an index if the server has it. Its documents stay.
fn drop_index(server: &mut Client, name: &[u8]) -> Result<(), Failure> {
    let reply = server.call(0, &[b"FT.DROPINDEX", name])?;
    if reply.error().is_some() && exists(server, name)? {
        return Err(failure(format!("cannot drop the search index '{}': {}", name.escape_ascii(), reply.problem())));
    }
    Ok(())
}

/// Makes the indexes that a server was given equal to the `wanted` ones. Returns the descriptions of those that it has refused.
pub(super) fn mirror(
    server: &mut Client,
    wanted: Vec<IndexDefinition>,
    copied: &mut Copied,
) -> Result<Vec<String>, Failure> {
    let wanted: Copied = wanted.into_iter().map(|index| (index.name.clone(), index)).collect();
    for name in copied.keys().filter(|name| !wanted.contains_key(*name)) {
        drop_index(server, name)?;
    }
    let mut refused = Vec::new();
    for index in wanted.values().filter(|index| copied.get(&index.name) != Some(index)) {
        refused.extend(replace(server, index)?.err());
    }
    *copied = wanted;
    Ok(refused)
}
