//! Runs the program rclone.
//!
//! It finds the credentials by itself, and writes its errors to the same standard error. Its own timeouts bound each run.

use std::env;
use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::Failure;
use crate::transfer::cleanup::RunningChild;
use crate::transfer::failure;

/// With these flags, a transfer shows its progress.
pub(super) const PROGRESS: [&str; 3] = ["--stats=10s", "--stats-one-line", "--stats-log-level=NOTICE"];
/// The exit code of rclone for a directory that does not exist.
const NOT_FOUND: i32 = 3;
/// Without these, rclone tries to create the bucket before an upload, which few keys may do. They are variables, since a release
/// of rclone refuses the flags that it does not know.
const BUCKET_EXISTS: [&str; 4] = [
    "RCLONE_S3_NO_CHECK_BUCKET",
    "RCLONE_GCS_NO_CHECK_BUCKET",
    "RCLONE_OOS_NO_CHECK_BUCKET",
    "RCLONE_AZUREBLOB_NO_CHECK_CONTAINER",
];

/// Whether rclone would look for its file of settings in vain. It would then say so with each run, unless it is told to use none.
static LACKS_CONFIG: LazyLock<bool> = LazyLock::new(|| {
    let asked = Command::new("rclone").args(["config", "file"]).stdin(Stdio::null()).output();
    // The run that follows reports whatever is wrong with rclone.
    let text = asked.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let path = text.lines().last().map(Path::new).filter(|path| path.is_absolute());
    env::var_os(CONFIG).is_none() && path.is_some_and(|path| path.try_exists().is_ok_and(|exists| !exists))
});
const CONFIG: &str = "RCLONE_CONFIG";

#[expect(clippy::unnecessary_wraps, reason = "it is a reader of the output")]
pub(super) fn ignore(_: &mut dyn Read) -> Result<(), Failure> {
    Ok(())
}

/// The output of a subcommand.
pub(super) fn output_of(words: &[&str], path: &str) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    rclone(words, &[path], |output| output.read_to_end(&mut bytes).map(drop).map_err(failure))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Runs a subcommand of rclone on these paths, and passes its output to `read`.
pub(super) fn rclone(
    words: &[&str],
    paths: &[&str],
    read: impl FnOnce(&mut dyn Read) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut command = Command::new("rclone");
    command.args(words).arg("--").args(paths).stdin(Stdio::null()).stdout(Stdio::piped());
    command.envs(BUCKET_EXISTS.iter().filter(|name| env::var_os(name).is_none()).map(|name| (name, "true")));
    command.envs(LACKS_CONFIG.then_some((CONFIG, "/dev/null")));
    let unusable = |error| failure(format!("cannot run rclone, which --remote needs on the PATH: {error}"));
    let mut child = command.spawn().map_err(unusable)?;
    let _running = RunningChild::new(&child);
    let mut output = child.stdout.take().expect("it is piped");
    let outcome = read(&mut output);
    io::copy(&mut output, &mut io::sink()).map_err(unusable)?;
    let (status, paths) = (child.wait().map_err(unusable)?, paths.join(" "));
    match status.code() {
        Some(0) => outcome,
        Some(NOT_FOUND) => {
            Err(failure(format!("{paths} does not exist; correct it, or create it with `rclone mkdir`")))
        }
        _ => Err(failure(format!(
            "`rclone {} {paths}` has failed ({status}); check the remote and its credentials",
            words[0]
        ))),
    }
}
