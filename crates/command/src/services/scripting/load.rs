//! Compiles the text of SCRIPT LOAD. Only a text that the compiler has read to its end gets a digest.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::off_thread;
use ringkv_lua::CompileError;

use crate::errors::CommandError;
use crate::server::Server;

/// A text of this length is usually compiled in about a millisecond.
const QUICK_SOURCE_BYTES: usize = 64 << 10;

/// Checks a text on a thread that serves clients. `None` if that takes too long.
pub(super) fn check_quickly(server: &Server, source: &[u8]) -> Option<Result<(), CommandError>> {
    let bytes_max = server.replica.limits.script_bytes.load(Ordering::Relaxed);
    match (source.len() <= QUICK_SOURCE_BYTES).then(|| ringkv_lua::check(source, Duration::ZERO, bytes_max))? {
        Ok(()) => Some(Ok(())),
        Err(CompileError::Invalid(text)) => Some(Err(CommandError::Script(text))),
        Err(CompileError::TimedOut) => None,
    }
}

/// Checks a text on another thread, for as long as a script may run.
pub(super) async fn check_slowly(server: &Server, source: Bytes) -> Result<(), CommandError> {
    let time = server.replica.limits.script_time();
    let bytes_max = server.replica.limits.script_bytes.load(Ordering::Relaxed);
    off_thread(Lane::Reads, move || ringkv_lua::check(&source, time, bytes_max)).await.map_err(|error| match error {
        CompileError::Invalid(text) => CommandError::Script(text),
        CompileError::TimedOut => CommandError::text(format!(
            "ERR the script was not loaded, because compiling it has timed out after {} s; shorten it, or raise \
             script-time-limit-ms at all nodes",
            time.as_secs_f64()
        )),
    })
}

/// Those of these texts that SCRIPT LOAD accepts, in their order.
pub(crate) async fn valid_sources(server: &Server, sources: Vec<Bytes>) -> Vec<Bytes> {
    let mut valid = Vec::new();
    for source in sources {
        let checked = match check_quickly(server, &source) {
            Some(checked) => checked,
            None => check_slowly(server, source.clone()).await,
        };
        valid.extend(checked.is_ok().then_some(source));
    }
    valid
}
