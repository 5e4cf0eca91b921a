//! Other servers that a test runs beside ringkv.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::wait_until;

/// A server in a directory of its own. Killed when dropped.
pub(crate) struct Program {
    child: Child,
    directory: TempDir,
}

impl Program {
    /// Starts the program, and waits until it listens on `port`. `prepare` gets its command and its directory.
    pub(crate) fn start(mut command: Command, port: u16, prepare: impl FnOnce(&mut Command, &Path)) -> Self {
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let log = File::create(directory.path().join("log")).expect("the directory is ours");
        let name = command.get_program().display().to_string();
        command.current_dir(&directory).stdin(Stdio::null()).stderr(log.try_clone().expect("a file")).stdout(log);
        prepare(&mut command, directory.path());
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        let mut program = Self { child, directory };
        wait_until(&format!("{name} listens"), || {
            if let Some(status) = program.child.try_wait().expect("it is our child") {
                let log = fs::read_to_string(program.directory.path().join("log")).unwrap_or_default();
                panic!("{name} ended with {status}:\n{log}");
            }
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        program
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.child.kill().expect("it is our child");
        self.child.wait().expect("it is our child");
    }
}
