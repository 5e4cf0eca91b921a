//! What a transfer has to remove or end if a signal stops it, since no destructor runs then.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::{fs, io, process};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::progress;
use crate::FAILURE;

static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static CHILDREN: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// A directory in `TMPDIR` that is removed when this is dropped, or by [`exit`].
pub(super) struct TemporaryDirectory(TempDir);

impl TemporaryDirectory {
    pub(super) fn new() -> io::Result<Self> {
        let mut directories = DIRECTORIES.lock();
        let directory = tempfile::Builder::new().prefix("ringkv-").tempdir()?;
        directories.push(directory.path().to_owned());
        Ok(Self(directory))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        DIRECTORIES.lock().retain(|path| path != self.path());
    }
}

/// Has [`exit`] end a child process, until this is dropped. The child could otherwise write its files again.
pub(super) struct RunningChild(Pid);

impl RunningChild {
    pub(super) fn new(child: &Child) -> Self {
        let pid = Pid::from_child(child);
        CHILDREN.lock().push(pid);
        Self(pid)
    }
}

impl Drop for RunningChild {
    fn drop(&mut self) {
        CHILDREN.lock().retain(|pid| *pid != self.0);
    }
}

/// Ends the children, removes the directories, and ends the process. The other threads wait for the locks meanwhile.
pub(super) fn exit() -> ! {
    let children = CHILDREN.lock();
    for &pid in children.iter() {
        // Ctrl-C has reached the child too, which may be gone by now.
        _ = kill_process(pid, Signal::KILL);
    }
    let directories = DIRECTORIES.lock();
    for path in directories.iter() {
        if let Err(error) = fs::remove_dir_all(path) {
            progress::note(format!("cannot remove {}: {error}", path.display()));
        }
    }
    process::exit(FAILURE.into())
}
