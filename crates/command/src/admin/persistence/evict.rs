//! The update by which keys are evicted.

use ringkv_base::version::Version;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// REVICT key version DELETE|KEEP: deletes a key, or writes it again unchanged, if it still has this version.
pub(super) fn evict(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let version = Version::parse(context.args[2]).ok_or(CommandError::Syntax)?;
    let current = context.current[0].filter(|current| current.version == version);
    match (context.args[3], current) {
        (b"DELETE", Some(_)) => context.delete(0),
        (b"KEEP", Some(current)) => context.expire(0, current.expires_at),
        (b"DELETE" | b"KEEP", None) => {}
        _ => return Err(CommandError::Syntax),
    }
    context.integer(current.is_some().into());
    Ok(())
}
