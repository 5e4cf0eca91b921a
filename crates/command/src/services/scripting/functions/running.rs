//! The functions that a node is running, for FUNCTION STATS.
//!
//! Only a run on a thread for slow updates is noted. Any other has ended before a client could ask.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::name_of;
use ringkv_cluster::coordinator::{ScriptCall, ScriptMode};
use tokio::time::Instant;

/// How many keys and arguments of a call are shown, and how many bytes of each.
const WORDS_MAX: usize = 128;
const WORD_BYTES_MAX: usize = 1024;

/// A call that counts as running until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningCall {
    /// The words of the command; the second is the name of the function.
    command: Vec<Bytes>,
    began: Instant,
}

/// The calls of one node, the oldest first.
#[derive(Default, Debug)]
pub(crate) struct RunningCalls(Mutex<Vec<Weak<RunningCall>>>);

impl RunningCalls {
    /// Notes that a call of the function `name` begins.
    pub(crate) fn begin(&self, name: &Bytes, call: &ScriptCall) -> Arc<RunningCall> {
        let verb = if call.mode == ScriptMode::ReadOnly { "FCALL_RO" } else { "FCALL" };
        let keys = call.keys().iter().map(|key| name_of(key));
        let words = keys.chain(call.words[call.key_count..].iter().map(|word| &**word)).take(WORDS_MAX);
        let shown = words.map(|word| Bytes::copy_from_slice(&word[..word.len().min(WORD_BYTES_MAX)]));
        let command = [verb.into(), name.clone(), call.key_count.to_string().into()].into_iter().chain(shown).collect();
        let running = Arc::new(RunningCall { command, began: Instant::now() });
        let mut calls = self.0.lock();
        calls.retain(|call| call.strong_count() > 0);
        calls.push(Arc::downgrade(&running));
        running
    }

    /// The value of `running_script` for the oldest call, if there is one.
    pub(crate) fn describe(&self, protocol: Protocol) -> Option<Bytes> {
        let (call, mut out) = (self.0.lock().iter().find_map(Weak::upgrade)?, Vec::new());
        reply::map(&mut out, protocol, 3);
        for text in [b"name", &*call.command[1], b"command"] {
            reply::bulk(&mut out, text);
        }
        reply::array(&mut out, call.command.len());
        for word in &call.command {
            reply::bulk(&mut out, word);
        }
        reply::bulk(&mut out, b"duration_ms");
        reply::integer(&mut out, i64::try_from(call.began.elapsed().as_millis()).unwrap_or(i64::MAX));
        Some(out.into())
    }
}
