//! MGET, EXISTS, MSET and DEL of very many keys on a single node do their work on a thread that serves no clients.
//!
//! One batch leaves the work here and waits for it. The next one resumes the command, and makes the reply of its outcome.

use std::sync::Arc;

use ringkv_base::codec::{Request, Requests};
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::off_thread;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_store::{ManyKeys, StoredRecord};

/// Fewer keys take no longer than the turn of a session, and are not worth two switches of threads.
pub(crate) const LONG_COMMAND_KEYS: usize = 8192;

/// What a command does with its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    Read,
    Count,
    Write,
    Delete,
}

/// What the work has left.
#[derive(Debug)]
pub(crate) enum LongOutcome {
    /// The live records of the keys.
    Records(Vec<Option<StoredRecord>>),
    /// How many values were found or deleted.
    Count(usize),
    /// Nothing, because a change of the cluster or a flush has begun, or the disk has failed.
    NotDone,
}

/// The long command of a connection, if it has one.
#[derive(Debug, Default)]
pub struct LongCommand {
    due: Option<Box<(Access, Requests)>>,
    pub(crate) outcome: Option<LongOutcome>,
}

impl LongCommand {
    pub(crate) fn begin(&mut self, access: Access, request: &Request<'_>) {
        self.due = Some(Box::new((access, request.to_batch())));
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        self.due.is_some()
    }

    /// Does the work that is due.
    pub async fn run(&mut self, coordinator: Arc<ConsistentHashingKvStore>) {
        let Some((access, requests)) = self.due.take().map(|due| *due) else { return };
        self.outcome =
            Some(off_thread(Lane::Updates, move || carry_out(&coordinator, access, &requests.first())).await);
    }
}

fn carry_out(coordinator: &ConsistentHashingKvStore, access: Access, request: &Request<'_>) -> LongOutcome {
    let replica = &coordinator.replica;
    let now = replica.wall.now();
    let has_values = access == Access::Write;
    let names: Vec<_> = request.args().skip(1).step_by(if has_values { 2 } else { 1 }).collect();
    let keys = ManyKeys::new(&replica.store, &names, now);
    let read = || Some(keys.read()).filter(|_| replica.topology.is_unreplicated());
    let outcome = match access {
        Access::Read => read().map(LongOutcome::Records),
        Access::Count => read().map(|records| LongOutcome::Count(records.iter().flatten().count())),
        Access::Write | Access::Delete => {
            let value_at = |position: usize| has_values.then(|| request.arg(2 * position + 2));
            let may_write = || coordinator.may_write_all_local(replica.wall.now()) && replica.is_disk_well();
            keys.write(value_at, may_write, |newest| coordinator.stamp_above(newest, now)).map(LongOutcome::Count)
        }
    };
    outcome.unwrap_or(LongOutcome::NotDone)
}
