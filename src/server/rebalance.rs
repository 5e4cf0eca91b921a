//! Decides when sessions move to another thread: a plain function of how busy the threads are.
//!
//! All sessions begin on the first thread, which serves them cheapest: every further thread costs wakes, smaller
//! batches and cold caches. So another one is used only while a thread is really busy and a processor is idle, and
//! given up when fewer threads could do the work with room to spare.

/// A thread is busy if it works this share of the time...
const BUSY_PERCENT: u32 = 80;
/// ...in so many samples in a row: a short burst is over before sessions have moved.
const BUSY_SAMPLES: u32 = 3;
/// Sessions move only to a thread that is less busy by this much: between equal threads they would move back and forth.
const GAP_PERCENT: u32 = 30;
/// Another thread is used only if processors were idle for this share of one processor's time. Otherwise it would take
/// that time from the clients and the other nodes on this machine.
const IDLE_PERCENT: u32 = 50;
/// A thread is given up if the others would then be no busier than this...
const QUIET_PERCENT: u32 = 60;
/// ...in so many samples in a row.
const QUIET_SAMPLES: u32 = 20;

/// How busy a thread was between two samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Load {
    /// The share of the time that a processor worked for the thread.
    pub(super) percent: u32,
    /// Sessions of the thread that had something to do.
    pub(super) active: usize,
}

impl Load {
    /// Whether the thread needs relief.
    pub(super) fn is_busy(self) -> bool {
        self.percent >= BUSY_PERCENT
    }
}

/// Sessions that move to another thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Migration {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) sessions: usize,
}

/// How many samples in a row called for a move.
#[derive(Debug, Default)]
pub(super) struct Rebalancer {
    busy_samples: u32,
    quiet_samples: u32,
}

impl Rebalancer {
    /// Decides what to do about `loads`, those of the current threads in order. There may be `max` threads. The
    /// machine's processors were idle for `idle_percent` of one processor's time. If the result names a thread that
    /// does not exist, it has to be started.
    pub(super) fn decide(&mut self, loads: &[Load], max: usize, idle_percent: u32) -> Option<Migration> {
        let is_unused = |thread: usize| loads.get(thread).is_none_or(|load| load.active == 0);
        let relief =
            relieve_busiest(loads, max).filter(|migration| idle_percent >= IDLE_PERCENT || !is_unused(migration.to));
        self.busy_samples = if relief.is_some() { self.busy_samples + 1 } else { 0 };
        let consolidation = consolidate(loads);
        self.quiet_samples = if consolidation.is_some() { self.quiet_samples + 1 } else { 0 };
        if self.busy_samples >= BUSY_SAMPLES {
            self.busy_samples = 0;
            return relief;
        }
        // Sessions that were idle stay on the thread. They follow when they become active.
        consolidation.filter(|_| self.quiet_samples >= QUIET_SAMPLES)
    }
}

/// The threads that share the work which belongs to no session: the first, and those with active sessions. There are none while the
/// first could do all with room to spare, so that a session which is active now and then draws no link to its thread.
pub(super) fn sharing_threads(loads: &[Load]) -> Vec<usize> {
    let in_use: Vec<usize> = (0..loads.len()).filter(|&thread| thread == 0 || loads[thread].active > 0).collect();
    let all = loads.iter().map(|load| load.percent).fold(0, u32::saturating_add);
    if in_use.len() > 1 && all > QUIET_PERCENT { in_use } else { Vec::new() }
}

/// Relieves the busiest thread that has sessions to give, if it needs that, of half of what it does more than the least busy one.
fn relieve_busiest(loads: &[Load], max: usize) -> Option<Migration> {
    // The first thread has other work besides its sessions. On another one, a single session cannot get any faster.
    let spare = |thread: usize| loads[thread].active.saturating_sub(usize::from(thread > 0));
    let givers = loads.iter().enumerate().filter(|&(thread, _)| spare(thread) > 0);
    let (from, busiest) = givers.max_by_key(|(_, load)| load.percent)?;
    let idlest = loads.iter().enumerate().min_by_key(|(index, load)| (load.percent, *index));
    let (to, least) = match idlest {
        Some((index, load)) if load.active == 0 || loads.len() >= max => (index, *load),
        _ => (loads.len(), Load::default()),
    };
    let gap = busiest.percent.saturating_sub(least.percent);
    if !busiest.is_busy() || gap < GAP_PERCENT || from == to {
        return None;
    }
    let part = busiest.active * gap as usize / (2 * busiest.percent as usize);
    Some(Migration { from, to, sessions: part.clamp(1, spare(from)) })
}

/// Moves the sessions of the last thread that has some to the least busy one before it, if the work of all would leave
/// one thread fewer room to spare.
fn consolidate(loads: &[Load]) -> Option<Migration> {
    let from = loads.iter().rposition(|load| load.active > 0).filter(|&last| last > 0)?;
    let all: u32 = loads.iter().map(|load| load.percent).sum();
    let others = loads[..from].iter().enumerate();
    let (to, _) = others.min_by_key(|(index, load)| (load.percent, *index))?;
    let is_quiet = all <= QUIET_PERCENT * u32::try_from(from).unwrap_or(u32::MAX);
    is_quiet.then_some(Migration { from, to, sessions: loads[from].active })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loads<const N: usize>(loads: [(u32, usize); N]) -> [Load; N] {
        loads.map(|(percent, active)| Load { percent, active })
    }

    fn moved(from: usize, to: usize, sessions: usize) -> Migration {
        Migration { from, to, sessions }
    }

    /// Repeats the same loads. Returns how often nothing was decided, and then what was.
    fn after(loads: &[Load], max: usize) -> (u32, Option<Migration>) {
        after_beside(loads, max, 100)
    }

    fn after_beside(loads: &[Load], max: usize, idle_percent: u32) -> (u32, Option<Migration>) {
        let mut rebalancer = Rebalancer::default();
        let waited = (0..100).find_map(|samples| {
            rebalancer.decide(loads, max, idle_percent).map(|migration| (samples, Some(migration)))
        });
        waited.unwrap_or((100, None))
    }

    #[test]
    fn sessions_stay_together_while_one_thread_can_serve_them() {
        assert_eq!(after(&loads([(79, 50)]), 8), (100, None));
        assert_eq!(after(&loads([(0, 0)]), 8), (100, None));
    }

    #[test]
    fn half_of_the_sessions_move_to_a_second_thread_once_the_first_was_busy_for_a_while() {
        assert_eq!(after(&loads([(95, 50)]), 8), (BUSY_SAMPLES - 1, Some(moved(0, 1, 25))));
        assert_eq!(after(&loads([(95, 50)]), 1), (100, None), "there may be no other");
        assert_eq!(after(&loads([(95, 50), (0, 0)]), 8).1, Some(moved(0, 1, 25)), "it is there already");
    }

    #[test]
    fn a_full_thread_with_nothing_to_give_does_not_keep_others_from_relief() {
        assert_eq!(after(&loads([(100, 0), (90, 20), (99, 1)]), 8).1, Some(moved(1, 3, 10)));
    }

    #[test]
    fn no_thread_is_taken_where_no_processor_is_idle() {
        assert_eq!(after_beside(&loads([(95, 50)]), 8, 49), (100, None));
        assert_eq!(after_beside(&loads([(95, 50), (0, 0)]), 8, 0), (100, None));
        assert_eq!(
            after_beside(&loads([(95, 50), (40, 10)]), 2, 0).1,
            Some(moved(0, 1, 14)),
            "one that is in use is no other"
        );
    }

    #[test]
    fn other_work_is_shared_only_by_threads_that_are_needed() {
        assert_eq!(sharing_threads(&loads([(90, 0), (0, 0), (40, 3)])), [0, 2]);
        assert_eq!(sharing_threads(&loads([(100, 9), (30, 0)])), [0; 0]);
        assert_eq!(sharing_threads(&loads([(30, 9), (1, 1)])), [0; 0]);
    }

    #[test]
    fn a_burst_moves_no_session() {
        let mut rebalancer = Rebalancer::default();
        let (busy, idle) = (loads([(100, 50)]), loads([(10, 50)]));
        for load in [busy, busy, idle, busy, busy, idle] {
            assert_eq!(rebalancer.decide(&load, 2, 100), None);
        }
    }

    #[test]
    fn a_third_thread_is_taken_before_sessions_go_to_one_that_has_some() {
        assert_eq!(after(&loads([(90, 10), (50, 10)]), 3).1, Some(moved(0, 2, 5)));
        assert_eq!(after(&loads([(90, 10), (50, 10)]), 2).1, Some(moved(0, 1, 2)));
    }

    #[test]
    fn threads_that_are_equally_busy_are_left_alone() {
        assert_eq!(after(&loads([(95, 25), (90, 25)]), 2), (100, None));
    }

    #[test]
    fn a_session_alone_on_its_thread_stays_there() {
        assert_eq!(after(&loads([(20, 0), (100, 1)]), 2).1, None);
        // The first thread also serves the links.
        assert_eq!(after(&loads([(100, 1)]), 2).1, Some(moved(0, 1, 1)));
    }

    #[test]
    fn a_thread_is_given_up_when_the_others_can_do_it_with_room_to_spare() {
        assert_eq!(after(&loads([(30, 5), (30, 7)]), 2), (QUIET_SAMPLES - 1, Some(moved(1, 0, 7))));
        assert_eq!(after(&loads([(30, 5), (31, 7)]), 2), (100, None));
        assert_eq!(after(&loads([(50, 5), (30, 5), (40, 9)]), 3).1, Some(moved(2, 1, 9)));
        assert_eq!(after(&loads([(10, 0), (0, 0)]), 2), (100, None), "nobody is there");
    }

    #[test]
    fn no_loads_move_sessions_back_and_forth() {
        for total in 0..=200 {
            // However the same work is spread over two threads that can do it, sessions stop moving.
            let (mut here, mut there, mut rebalancer, mut moves) = (100_usize, 0_usize, Rebalancer::default(), 0);
            for _ in 0..1000 {
                let percent = |sessions: usize| (total * sessions / 100).min(100);
                let of = |sessions| Load { percent: u32::try_from(percent(sessions)).unwrap(), active: sessions };
                if let Some(migration) = rebalancer.decide(&[of(here), of(there)], 2, 100) {
                    moves += 1;
                    let (from, to) =
                        if migration.from == 0 { (&mut here, &mut there) } else { (&mut there, &mut here) };
                    *from -= migration.sessions;
                    *to += migration.sessions;
                }
            }
            assert!(moves <= 3, "{total} % of a thread's work moved {moves} times");
        }
    }
}
