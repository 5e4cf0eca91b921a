//! How a handler reserves memory before it allocates it.
//!
//! A quick run takes little, so it only checks that the node has room. If it has none, the run is repeated as a job, which
//! reserves, and may wait. After an error of these functions the executor decides the reply.

use ringkv_base::memory::growth::{MINOR_GROWTH_BYTES, PendingGrowth};
use ringkv_base::memory::job::{self, Use};
use ringkv_base::memory::working::{Need, Room, SMALL_BYTES, WorkingMemory};
use ringkv_cluster::handler::UpdateContext;

use super::work::{Work, interrupt};
use crate::errors::{CommandError, OUT_OF_MEMORY};

/// About what an element takes beside its bytes, in a new collection or in a list of references.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// Reserves room for the reply so far, and for so many further bytes.
#[inline]
pub(crate) fn reply(context: &mut UpdateContext<'_>, bytes: usize) -> Result<(), CommandError> {
    if context.out.len() + bytes <= context.reserved_len { Ok(()) } else { large_reply(context, bytes) }
}

#[cold]
fn large_reply(context: &mut UpdateContext<'_>, bytes: usize) -> Result<(), CommandError> {
    if context.is_draft {
        return Err(interrupt(context));
    }
    Work::Pass(bytes).announce(context)?;
    let len = context.out.len() + bytes + SMALL_BYTES;
    // A buffer that grows is copied, so for a moment its bytes exist twice.
    require(context, Use::Reply, Need { bytes: len + context.out.len(), growth: 0 })?;
    context.reserved_len = len;
    Ok(())
}

/// Reserves room for what the command is about to build. The size is asked for only in a job.
#[inline]
pub(crate) fn building(context: &mut UpdateContext<'_>, bytes: impl FnOnce() -> usize) -> Result<(), CommandError> {
    if context.must_be_quick() || job::reserve_more(bytes()).is_ok() { Ok(()) } else { Err(interrupt(context)) }
}

/// Reserves room for a write: so many `bytes` go to the other replicas and the log, and the keys grow by `growth`.
#[inline]
pub(crate) fn write(context: &mut UpdateContext<'_>, bytes: usize, growth: usize) -> Result<(), CommandError> {
    if bytes > SMALL_BYTES {
        large_write(context, bytes, growth)
    } else if growth > MINOR_GROWTH_BYTES {
        small_write(context, growth)
    } else {
        Ok(())
    }
}

/// Reserves room for giving a further key a large value without a copy, by which the keys count for `growth` more.
pub(crate) fn shared_value(context: &mut UpdateContext<'_>, bytes: usize, growth: usize) -> Result<(), CommandError> {
    context.shared_bytes += bytes;
    let Some(room) = context.memory.map(WorkingMemory::room) else { return Ok(()) };
    // The value takes no memory until one of the keys changes, so eviction may catch up afterwards.
    let needed = if room.evicts { growth.min(room.growth_soon / 2) } else { growth };
    grow_keys(context, room, growth, needed)
}

/// Reserves room for sending so many bytes of values to the other replicas and the log.
pub(crate) fn copies(context: &mut UpdateContext<'_>, bytes: usize) -> Result<(), CommandError> {
    write(context, bytes, 0)
}

#[cold]
fn large_write(context: &mut UpdateContext<'_>, bytes: usize, growth: usize) -> Result<(), CommandError> {
    let Some(room) = context.memory.map(WorkingMemory::room) else { return Ok(()) };
    refuse_if_full(context, room, growth)?;
    let copies = bytes.saturating_mul(room.copies);
    // A job has reserved the value while it built it. A quick run has not, and its group holds both until it ends.
    let unreserved = if context.must_be_quick() { bytes.saturating_add(copies) } else { copies };
    require(context, Use::Copies, Need { bytes: unreserved, growth: if context.is_nested { 0 } else { growth } })?;
    context.pending_bytes += bytes + copies;
    grow_keys(context, room, growth, growth)
}

/// Checks a small write only if it adds more than its request has. The requests of a batch bound what the others add.
#[inline(never)]
fn small_write(context: &mut UpdateContext<'_>, growth: usize) -> Result<(), CommandError> {
    let request_bytes: usize = context.args.iter().map(|word| word.len()).sum();
    match context.memory {
        Some(memory) if growth > request_bytes + MINOR_GROWTH_BYTES => {
            grow_keys(context, memory.room(), growth, growth)
        }
        _ => Ok(()),
    }
}

/// Notes that the command adds `growth` to the keys, of which they need room for `needed` now.
fn grow_keys(context: &mut UpdateContext<'_>, room: Room, growth: usize, needed: usize) -> Result<(), CommandError> {
    if growth <= MINOR_GROWTH_BYTES {
        return Ok(());
    }
    refuse_if_full(context, room, growth)?;
    context.growth += growth;
    // A transaction is judged by what all its commands add and delete.
    if context.is_nested { Ok(()) } else { pending_growth(context, room, growth, needed) }
}

/// Refuses a command of its own whose node has become full since its batch began.
fn refuse_if_full(context: &UpdateContext<'_>, room: Room, growth: usize) -> Result<(), CommandError> {
    let is_refused = room.is_full && !context.is_nested && growth > MINOR_GROWTH_BYTES;
    if is_refused { Err(CommandError::text(OUT_OF_MEMORY)) } else { Ok(()) }
}

/// Makes `growth` count until the changes of the run are stored, if the keys have the `needed` room beside other results.
pub(crate) fn pending_growth(
    context: &mut UpdateContext<'_>,
    room: Room,
    growth: usize,
    needed: usize,
) -> Result<(), CommandError> {
    let Some(memory) = context.memory else { return Ok(()) };
    let pending = context.pending_growth.get_or_insert_with(|| PendingGrowth::new(memory.growth()));
    if pending.try_add(room, growth, needed) {
        return Ok(());
    }
    if !context.must_be_quick() {
        job::halt_for_growth(needed);
    }
    Err(interrupt(context))
}

/// Both for a new value of so many bytes that takes the place of the key at `position`.
pub(crate) fn value(context: &mut UpdateContext<'_>, position: usize, bytes: usize) -> Result<(), CommandError> {
    building(context, || bytes)?;
    write(context, bytes, growth(context, position, bytes))
}

/// What a value of this memory adds in the place of the key at `position`.
pub(crate) fn growth(context: &UpdateContext<'_>, position: usize, bytes: usize) -> usize {
    bytes.saturating_sub(context.current[position].map_or(0, |current| current.value.memory_len()))
}

fn require(context: &mut UpdateContext<'_>, purpose: Use, need: Need) -> Result<(), CommandError> {
    let fits = match context.memory {
        Some(memory) if context.must_be_quick() => memory.admit_quick_work(need),
        _ => job::reserve(purpose, need.bytes).and_then(|()| job::reserve_growth(need.growth)).is_ok(),
    };
    if fits { Ok(()) } else { Err(interrupt(context)) }
}
