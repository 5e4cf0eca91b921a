//! Whether a cluster can take the function libraries and the search indexes of a route. The check of the files has parsed them.

use ringkv_base::rdb::{self, IndexDefinition};

use super::permissions::{self, FT_ALIASUPDATE, FT_CREATE, FT_DROPINDEX, FUNCTION_RESTORE, KeyPermissions};
use crate::Failure;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::client::Client;
use crate::transfer::index_size::parse;
use crate::transfer::loader::Limits;
use crate::transfer::{failure, indexes, libraries};

pub(super) fn check(
    cluster: &mut Client,
    route: &Route,
    (keys, limits): (&KeyPermissions, Limits),
) -> Result<(), Failure> {
    let Some(wanted) = &route.definitions else { return Ok(()) };
    if libraries::require(cluster)? != wanted.libraries {
        permissions::require(cluster, &[FUNCTION_RESTORE])?;
        require_size(rdb::dump_libraries(wanted.libraries.iter().map(Vec::as_slice)).len(), limits)?;
    }
    // FLUSHALL drops all indexes.
    let present = if route.base.is_some() { Vec::new() } else { indexes::of_cluster(cluster)? };
    let created: Vec<_> = wanted.indexes.iter().filter(|index| !present.contains(index)).collect();
    let dropped: Vec<_> = present.iter().filter(|index| !wanted.indexes.contains(index)).collect();
    check_indexes(cluster, &created, &dropped, keys)
}

/// Fails if the cluster has a library or an index that `route` would drop or replace.
pub(in crate::transfer::backup::restore) fn require_none_is_lost(
    cluster: &mut Client,
    route: &Route,
) -> Result<(), Failure> {
    let Some(wanted) = &route.definitions else { return Ok(()) };
    let library = libraries::require(cluster)?.into_iter().find(|source| !wanted.libraries.contains(source));
    let index = indexes::of_cluster(cluster)?.into_iter().find(|index| !wanted.indexes.contains(index));
    let lost = match (library, index) {
        (Some(source), _) => format!("library {}", ringkv_lua::load_library(&source).map_err(failure)?.name),
        (None, Some(index)) => format!("index {}", index.name.escape_ascii()),
        (None, None) => return Ok(()),
    };
    Err(failure(format!(
        "the cluster's {lost} is not in the backup, or differs there; delete it, or add --flush-target"
    )))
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
