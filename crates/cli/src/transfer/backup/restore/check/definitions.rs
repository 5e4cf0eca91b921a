//! Whether a cluster can take the function libraries and the search indexes of a route. The check of the files has parsed them.

use ringkv_base::rdb::{self, IndexDefinition};
use ringkv_lua::Library;

use super::index_size::parse;
use super::permissions::{
    self, FT_ALIASUPDATE, FT_CREATE, FT_DROPINDEX, FUNCTION_LOAD, FUNCTION_RESTORE, KeyPermissions,
};
use crate::Failure;
use crate::transfer::backup::restore::route::Route;
use crate::transfer::client::Client;
use crate::transfer::loader::Limits;
use crate::transfer::progress::Warnings;
use crate::transfer::{failure, indexes, libraries};

/// How a route is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::transfer::backup::restore) enum Way {
    /// As by an import, beside the libraries and indexes that the cluster has.
    Import,
    /// Under the lock, in place of them.
    Locked,
}

pub(super) fn check(
    cluster: &mut Client,
    route: &Route,
    way: Way,
    (keys, limits): (&KeyPermissions, Limits),
) -> Result<(), Failure> {
    let Some(wanted) = &route.definitions else { return Ok(()) };
    match way {
        Way::Import => check_added_libraries(cluster, &wanted.libraries, limits)?,
        Way::Locked if libraries::require(cluster)? == wanted.libraries => {}
        Way::Locked => {
            permissions::require(cluster, &[FUNCTION_RESTORE])?;
            require_size(rdb::dump_libraries(wanted.libraries.iter().map(Vec::as_slice)).len(), limits)?;
        }
    }
    // FLUSHALL drops all indexes.
    let is_flushed = way == Way::Locked && route.base.is_some();
    let present = if is_flushed { Vec::new() } else { indexes::of_cluster(cluster)? };
    let created: Vec<_> = wanted.indexes.iter().filter(|index| !present.contains(index)).collect();
    let dropped: Vec<_> =
        present.iter().filter(|index| way == Way::Locked && !wanted.indexes.contains(index)).collect();
    check_indexes(cluster, &created, &dropped, keys)
}

fn check_added_libraries(cluster: &mut Client, sources: &[Vec<u8>], limits: Limits) -> Result<(), Failure> {
    if sources.is_empty() {
        return Ok(());
    }
    permissions::require(cluster, &[FUNCTION_LOAD])?;
    sources.iter().try_for_each(|source| require_size(source.len(), limits))?;
    let load = |sources: &[Vec<u8>]| -> Result<Vec<Library>, Failure> {
        sources.iter().map(|source| ringkv_lua::load_library(source).map_err(failure)).collect()
    };
    // A user who may not list the libraries can restore all the same.
    let present = load(&libraries::read(cluster, &Warnings::default())?)?;
    for added in load(sources)?.iter().filter(|added| present.iter().all(|own| own.name != added.name)) {
        let has_function = |name: &str| added.functions.iter().any(|function| function.name.eq_ignore_ascii_case(name));
        if let Some(own) = present.iter().find(|own| own.functions.iter().any(|function| has_function(&function.name)))
        {
            return Err(failure(format!(
                "the function library {} of the backup has a function that the cluster's library {} has, too; delete that, or add --flush-target",
                added.name, own.name
            )));
        }
    }
    Ok(())
}

fn require_size(bytes: usize, limits: Limits) -> Result<(), Failure> {
    if bytes > limits.value_bytes_max {
        return Err(failure(format!(
            "the function libraries have {bytes} bytes; raise max_value_bytes with `ringkv set`"
        )));
    }
    Ok(())
}

fn check_indexes(
    cluster: &mut Client,
    created: &[&IndexDefinition],
    dropped: &[&IndexDefinition],
    keys: &KeyPermissions,
) -> Result<(), Failure> {
    let needs = [
        (!created.is_empty(), FT_CREATE),
        (!dropped.is_empty(), FT_DROPINDEX),
        (created.iter().any(|index| !index.aliases.is_empty()), FT_ALIASUPDATE),
    ];
    let probes: Vec<_> = needs.into_iter().filter_map(|(is_needed, probe)| is_needed.then_some(probe)).collect();
    permissions::require(cluster, &probes)?;
    let mut prefixes = created.iter().chain(dropped).filter_map(|index| parse(index)).flat_map(|index| index.prefixes);
    prefixes.try_for_each(|prefix| keys.require_prefix(cluster, &prefix))
}
