//! The directory on a pod's volume, which outlives the membership of its node.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ringkv_base::topology::{Role, TopologyFile};

use super::plan::Volume;
use crate::join::holds_data;
use crate::output::Failure;
use crate::output::failure;

/// What `dir` holds for the pod `name`. It is an error if that belongs to another member.
pub(super) fn inspect(dir: &Path, name: &str) -> Result<Volume, Failure> {
    // This also fails while another process uses the directory.
    let has_data = holds_data(dir)?;
    let Some(file) = TopologyFile::read(&dir.to_owned()).map_err(failure)? else {
        return Ok(if has_data { Volume::Data } else { Volume::Empty });
    };
    Ok(match file.state.member(file.node()) {
        Some(member) if member.name != name => {
            return Err(failure(format!("the volume is that of {}; give {name} its own or an empty one", member.name)));
        }
        Some(member) if member.role == Role::Draining && member.process.is_some() => Volume::HandedOver,
        _ if file.state.has_left(file.node()) => Volume::Removed,
        _ => Volume::Member(file.state.epoch),
    })
}

/// Moves `dir` out of the way, in place of the one that was set aside before. Returns where it is now.
pub(super) fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    rename(dir, "removed")
}

/// Erases `dir`. It is renamed first, so that a crash cannot leave a part of it.
pub(super) fn erase(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(rename(dir, "erased")?)
}

fn rename(dir: &Path, extension: &str) -> io::Result<PathBuf> {
    let target = dir.with_added_extension(extension);
    match fs::remove_dir_all(&target) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => fs::rename(dir, &target).map(|()| target),
    }
}
