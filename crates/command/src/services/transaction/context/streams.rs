//! The large replies of a transaction, which are streamed from the values that their commands have seen.

use std::sync::Arc;

use ringkv_base::codec::Protocol;
use ringkv_base::memory::job::{self, Halt, Use};
use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::{CurrentValue, StreamedReplies, StreamedReply, UpdateContext};

use crate::data::key::read_query::{self, ReadQuery};

/// About the memory that it takes to stream a reply, for each of its values.
const VALUE_OVERHEAD_BYTES: usize = 400;

/// The streamed replies of one run. Unless the run reaches its end, they are removed again.
pub(super) struct Streams {
    all: Arc<StreamedReplies>,
    numbers: Vec<usize>,
    /// About the size of the replies.
    pub(super) bytes: usize,
    /// The memory that they take.
    memory: usize,
}

impl Streams {
    pub(super) fn new(all: Arc<StreamedReplies>) -> Self {
        Self { all, numbers: Vec::new(), bytes: 0, memory: 0 }
    }

    /// Replaces the reply at `reply_at`, which has this streamed `end`, by a placeholder.
    pub(super) fn add(&mut self, end: StreamedReply, out: &mut Vec<u8>, reply_at: usize) -> Result<(), Halt> {
        self.bytes += end.bytes();
        self.memory += end.values().iter().map(|held| held.key.len() + VALUE_OVERHEAD_BYTES).sum::<usize>();
        self.numbers.push(self.all.insert(out, reply_at, end));
        job::reserve(Use::Streams, self.memory)
    }

    /// Leaves the replies to the client's session.
    pub(super) fn keep(mut self) {
        self.numbers.clear();
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        for &number in &self.numbers {
            self.all.remove(number);
        }
    }
}

/// If the reply to a read of the key `name` is large, appends its beginning and returns its end.
#[cold]
pub(super) fn begin_read(
    query: ReadQuery,
    (name, current): (&[u8], CurrentValue<'_>),
    now: UnixMs,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Option<StreamedReply> {
    let names = [name];
    let values = [Some(current)];
    let mut end = None;
    let mut context = UpdateContext::new(&[], &names, &values, now, protocol, out);
    context.streamed = Some(&mut end);
    read_query::stream(query, current.value, &mut context);
    drop(context);
    end
}
