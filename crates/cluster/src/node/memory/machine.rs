//! The limit at which the system kills or throttles the process: that of its cgroup, or the memory of its machine.
//!
//! A node without `maxmemory` does not count its keys while it writes, so it goes by its resident memory. It evicts nothing by this limit.
//! Keys that share a value take its memory once, but each has its own copy after a start. So a node whose keys have shared
//! much does count them, and goes by what they will take then if that is more.

use std::fs::read_to_string;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringkv_base::memory::working::Room;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::task::spawn_blocking;

use super::budget::cache_bytes_max;
use super::{Memory, PROCESS_BYTES};

/// In percent of the limit: where the node warns, and how far it has to fall before it warns again.
const WARNING_PERCENT: usize = 85;
const RELIEF_PERCENT: usize = 75;
/// Writes are refused when less is free than this fraction of the limit, or than so many bytes if that is less.
const RESERVE_DIVISOR: usize = 32;
const RESERVE_BYTES_MAX: usize = 256 << 20;
/// A full node that has grown by this much has not reused what its clients have deleted.
const NOTICED_BYTES: usize = 1 << 20;
/// The keys are counted once they have shared this fraction of the reserve.
const SHARED_DIVISOR: usize = 4;
/// A start takes this fraction more than the keys count for: for pages that are partly used, and for the files that it reads.
const START_DIVISOR: usize = 8;

/// The latest measurement, and what follows from it.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Machine {
    limit: usize,
    /// The resident memory, or what it will be after a start if that is more.
    resident: usize,
    working: usize,
    has_warned: bool,
    /// The resident memory and that of the keys when the node became full. Deleted keys leave their pages resident, so
    /// it takes writes again while it has fewer keys than then.
    full_at: Option<(usize, usize)>,
    is_full: bool,
}

impl Machine {
    pub(super) fn is_full(self) -> bool {
        self.is_full
    }

    /// What requests may take, if so many bytes were `added` to the keys since the measurement.
    pub(super) fn room(self, added: usize) -> Room {
        let free = self.limit.saturating_sub(self.resident.saturating_sub(self.working).saturating_add(added));
        let growth = free.saturating_sub(self.reserve() / 2);
        let growth_soon = growth.saturating_add(added);
        Room {
            capacity: growth.max(self.reserve() / 4),
            growth,
            growth_soon,
            pending_growth_max: growth.max(self.reserve() / 4),
            is_full: self.is_full,
            declines_values: false,
            cache_bytes_max: cache_bytes_max(self.limit),
            evicts: false,
            evictable: 0,
            evictable_max: 0,
            unused: 0,
            copies: 0,
        }
    }

    /// What has to stay free for writes to be taken.
    pub(super) fn reserve(self) -> usize {
        (self.limit / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX)
    }

    /// The state after a measurement. The memory of the keys is asked for only near the limit.
    fn after(self, limit: usize, resident: usize, working: usize, key_bytes: impl FnOnce() -> usize) -> Self {
        let has_warned = resident >= limit / 100 * if self.has_warned { RELIEF_PERCENT } else { WARNING_PERCENT };
        let mut next = Self { limit, resident, working, has_warned, full_at: None, is_full: false };
        // It may grow as much again before the next measurement.
        let expected = resident + resident.saturating_sub(self.resident);
        if has_warned && expected + next.reserve() >= limit {
            let keys = key_bytes();
            let full_at = self.full_at.filter(|&(then, _)| resident < then + NOTICED_BYTES).unwrap_or((resident, keys));
            next.full_at = Some(full_at);
            next.is_full = keys + next.reserve() / 4 > full_at.1;
        }
        next
    }
}

impl Memory {
    /// Compares the `resident` memory of the process with this limit of its machine. Call it ten times a second.
    pub fn follow_machine(&self, limit: usize, resident: usize) {
        let working = &self.replica.working_memory;
        let before = self.machine.lock().unwrap_or_default();
        let added = working.growth().recent();
        // Until the keys are counted, the recent growth stands for the values that they share.
        let after_start = self.bytes_after_start(Machine { limit, ..before }.reserve());
        let needed = resident.max(after_start.map_or(0, |bytes| bytes + working.bytes()));
        let machine = before.after(limit, needed, working.bytes(), || self.usage().keys);
        *self.machine.lock() = Some(machine);
        if after_start.is_some() {
            working.growth().forget_recent(added);
        }
        // Not all that is freed has been counted, such as the copies of values on their way to peers.
        if self.limit() > 0 && resident > before.resident.max(self.limit().saturating_add(self.allowance())) {
            let working = working.clone();
            spawn_blocking(move || working.release_all_freed());
        }
        if machine.has_warned && !before.has_warned {
            self.is_in_use.store(true, Ordering::Relaxed);
            tracing::warn!(
                resident,
                needed,
                limit,
                "this node is near the memory limit of its container or machine: give it more, or set maxmemory to 70 % of that limit, and 192 MiB below it at least"
            );
        }
    }

    /// What the process will take after a start, or 0 if the keys share too little for that to matter beside the `reserve`.
    /// `None` while the keys are being counted, which the first such call begins.
    fn bytes_after_start(&self, reserve: usize) -> Option<usize> {
        let shares_much = self.replica.working_memory.growth().shared() > reserve / SHARED_DIVISOR;
        if self.limit() > 0 || !shares_much || is_on(Mutation::CopiesTakeNoRoom) {
            return Some(0);
        }
        let is_counted = self.counts_for_machine.get_or_init(|| {
            let is_counted = Arc::new(AtomicBool::new(false));
            let replica = Arc::clone(&self.replica);
            let done = Arc::clone(&is_counted);
            spawn_blocking(move || {
                replica.store.count_memory();
                done.store(true, Ordering::Release);
            });
            is_counted
        });
        let stored = is_counted.load(Ordering::Acquire).then(|| self.stored_bytes())?;
        Some(PROCESS_BYTES + stored + stored / START_DIVISOR)
    }

    /// The limit of its container or machine, if that is known, and whether the node is near it.
    pub fn machine_limit(&self) -> Option<(usize, bool)> {
        self.machine.lock().map(|machine| (machine.limit, machine.has_warned))
    }
}

/// The memory and the swap space that this process may use. It is known only on Linux.
#[must_use]
pub fn memory_limit_of_machine() -> Option<usize> {
    limit_in(&|path| read_to_string(path).ok())
}

fn limit_in(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let machine = read(Path::new("/proc/meminfo"))?;
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    // The limits of all groups above its own hold, too. In a container, its own is the root.
    let least = |controller: &str, file: &str| {
        let own = groups.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(controller)?.strip_prefix(":/"));
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let texts = Path::new(own.unwrap_or("")).ancestors().filter_map(|group| read(&root.join(group).join(file)));
        texts.filter_map(|text| text.trim().parse().ok()).min().unwrap_or(usize::MAX)
    };
    // Beyond `memory.high` the kernel slows the process down so much that it serves nobody.
    let of_group = least("", "memory.max").min(least("", "memory.high")).min(least("memory", "memory.limit_in_bytes"));
    let memory = bytes_after(&machine, "MemTotal:")?.min(of_group);
    let swap_of_group = least("", "memory.swap.max").min(least("", "memory.swap.high"));
    let swap = bytes_after(&machine, "SwapTotal:").unwrap_or(0).min(swap_of_group);
    Some((memory + swap).min(least("memory", "memory.memsw.limit_in_bytes")))
}

/// The memory of this process that the system cannot take back. Pages of files are not part of that.
#[must_use]
pub fn resident_memory() -> Option<usize> {
    let status = read_to_string("/proc/self/status").ok()?;
    Some(bytes_after(&status, "RssAnon:")? + bytes_after(&status, "VmSwap:").unwrap_or(0))
}

fn bytes_after(text: &str, label: &str) -> Option<usize> {
    let kilobytes = text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?;
    kilobytes.parse::<usize>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_of_the_machine_and_all_groups_counts() {
        let limit = |groups: &str, files: &[(&str, &str)]| {
            let common = [("/proc/meminfo", "MemTotal:  8 kB\nSwapTotal:  1 kB"), ("/proc/self/cgroup", groups)];
            let is_at = |name: &str, path: &Path| Path::new("/sys/fs/cgroup").join(name) == path;
            limit_in(&|path| common.iter().chain(files).find(|file| is_at(file.0, path)).map(|file| file.1.to_owned()))
        };
        assert_eq!(limit("0::/", &[("memory.max", "max\n")]), Some(9216));
        assert_eq!(
            limit("0::/a/b", &[("a/b/memory.max", "700\n"), ("a/memory.max", "500\n"), ("a/b/memory.swap.max", "0\n")]),
            Some(500)
        );
        assert_eq!(limit("5:cpu:/c\n4:memory:/docker/a", &[("memory/memory.limit_in_bytes", "1000\n")]), Some(2024));
        assert_eq!(limit("0::/a", &[("a/memory.max", "700\n"), ("a/memory.high", "300\n")]), Some(1324));
        assert_eq!(limit("0::/a", &[("a/memory.max", "700\n"), ("a/memory.swap.high", "0\n")]), Some(700));
        assert_eq!(limit_in(&|_| None), None);
    }

    #[test]
    fn a_full_node_takes_writes_again_after_deletes_although_its_pages_stay() {
        let mut machine = Machine::default();
        for (resident, keys, expected) in [
            (1300, 1200, (false, false)),
            (1370, 1270, (true, false)),
            (1490, 1390, (true, true)),
            (1490, 1390, (true, false)),
            (1560, 1410, (true, true)),
            (1560, 700, (true, false)),
            (1562, 800, (true, true)),
            (100, 0, (false, false)),
        ] {
            machine = machine.after(1600 << 20, resident << 20, 0, || keys << 20);
            assert_eq!((machine.has_warned, machine.is_full), expected, "{machine:?}");
        }
        assert_eq!(machine.room(50 << 20).capacity >> 20, 1425);
    }
}
