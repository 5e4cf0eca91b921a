//! How much work of one size may be in flight, and who is next: a plain state machine.
//!
//! The limit is the work that has ended in one period. By Little's law, work then takes about a period from its beginning to its end.
//! Work that takes far longer waits for something else, such as a busy key, so it stops counting.

use std::collections::VecDeque;

use super::cost::Cost;

/// So much may be in flight whatever has ended lately.
pub(super) const LIMIT_MIN: u64 = 4096;
/// So much may begin in each period while a replica lags.
pub(super) const RATE_MIN: u64 = 512;

/// Work that was let in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Charge {
    pub(super) cost: Cost,
    period: u64,
}

/// A sum for the current span of time, and for the one before.
#[derive(Default, Debug)]
struct Recent {
    current: u64,
    previous: u64,
}

impl Recent {
    fn advance(&mut self, spans: u64) {
        for _ in 0..spans.min(2) {
            self.previous = std::mem::take(&mut self.current);
        }
    }
}

/// The work of one size that is in flight, and the waiters `W` of that which is not yet.
#[derive(Debug)]
pub(super) struct Window<W> {
    /// Work counts during the generation in which it was let in, and during the next.
    periods_per_generation: u64,
    period: u64,
    generation: u64,
    /// By generations.
    in_flight: Recent,
    /// By periods.
    ended: Recent,
    /// What was let in during this period.
    begun: u64,
    /// Whether a replica is far behind the quorum, which is all that work waits for.
    pub(super) has_lagging_replica: bool,
    waiting: VecDeque<(Cost, W)>,
}

impl<W> Window<W> {
    pub(super) fn new(periods_per_generation: u64) -> Self {
        Self {
            periods_per_generation,
            period: 0,
            generation: 0,
            in_flight: Recent::default(),
            ended: Recent::default(),
            begun: 0,
            has_lagging_replica: false,
            waiting: VecDeque::new(),
        }
    }

    /// Lets so many periods pass.
    pub(super) fn advance(&mut self, periods: u64) {
        self.period += periods;
        self.begun = 0;
        self.ended.advance(periods);
        let generation = self.period / self.periods_per_generation;
        self.in_flight.advance(generation - self.generation);
        self.generation = generation;
    }

    /// Lets work in if there is room and nobody waits.
    pub(super) fn try_enter(&mut self, cost: Cost) -> Option<Charge> {
        if self.waiting.is_empty() { self.charge(cost) } else { None }
    }

    pub(super) fn wait(&mut self, cost: Cost, waiter: W) {
        self.waiting.push_back((cost, waiter));
    }

    /// Lets the first waiter in if there is room.
    pub(super) fn next_waiter(&mut self) -> Option<(W, Charge)> {
        let charge = self.charge(self.waiting.front()?.0)?;
        Some((self.waiting.pop_front()?.1, charge))
    }

    pub(super) fn end(&mut self, Charge { cost, period }: Charge) {
        // Work that is done together also ends together, however long it has taken. Only a share of it was done in this period.
        self.ended.current += cost.0 / (self.period - period).max(1);
        match self.generation - period / self.periods_per_generation {
            0 => self.in_flight.current -= cost.0,
            1 => self.in_flight.previous -= cost.0,
            _ => {}
        }
    }

    /// The work that has ended in one period lately.
    pub(super) fn ended_per_period(&self) -> u64 {
        self.ended.current.max(self.ended.previous)
    }

    fn charge(&mut self, cost: Cost) -> Option<Charge> {
        // With two at a time, a node has something to do while one of them waits for its replies.
        let limit = LIMIT_MIN.max(2 * cost.0).max(self.ended_per_period());
        if self.in_flight.current + self.in_flight.previous >= limit
            || self.has_lagging_replica && self.begun >= RATE_MIN
        {
            return None;
        }
        self.begun += cost.0;
        self.in_flight.current += cost.0;
        Some(Charge { cost, period: self.period })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: Cost = Cost(LIMIT_MIN / 4);

    fn with_waiters(count: usize) -> Window<usize> {
        let mut window = Window::new(2);
        (0..count).for_each(|waiter| window.wait(COST, waiter));
        window
    }

    fn let_in(window: &mut Window<usize>) -> (Vec<usize>, Vec<Charge>) {
        std::iter::from_fn(|| window.next_waiter()).unzip()
    }

    #[test]
    fn waiters_enter_in_order_and_nobody_overtakes_them() {
        let mut window = with_waiters(6);
        let (first, charges) = let_in(&mut window);
        assert_eq!(first, [0, 1, 2, 3]);
        window.end(charges[2]);
        assert_eq!(window.try_enter(Cost(1)), None);
        assert_eq!(let_in(&mut window).0, [4]);
    }

    #[test]
    fn as_much_is_in_flight_as_ends_in_a_period() {
        let mut window = with_waiters(100_000);
        let mut in_flight = VecDeque::new();
        for capacity in [100, 10, 1000] {
            for _ in 0..30 {
                window.advance(1);
                for _ in 0..capacity {
                    in_flight.extend(let_in(&mut window).1);
                    window.end(in_flight.pop_front().unwrap());
                }
            }
            assert_eq!(in_flight.len() + 1, capacity);
        }
    }

    #[test]
    fn work_that_ends_late_and_all_at_once_lowers_the_limit() {
        let mut window = with_waiters(1000);
        window.ended.current = 80 * COST.0;
        let (_, charges) = let_in(&mut window);
        assert_eq!(charges.len(), 80);
        window.advance(8);
        for charge in charges {
            window.end(charge);
        }
        assert_eq!(let_in(&mut window).0.len(), 10);
    }

    #[test]
    fn work_that_does_not_end_stops_keeping_others_out() {
        let mut window = with_waiters(12);
        let (_, stuck) = let_in(&mut window);
        window.advance(3);
        assert!(window.next_waiter().is_none());
        window.advance(1);
        assert_eq!(let_in(&mut window).0, [4, 5, 6, 7]);
        window.end(stuck[0]);
        assert!(window.next_waiter().is_none(), "its room is given out once");
    }

    #[test]
    fn little_begins_in_each_period_while_a_replica_lags_however_soon_it_ends() {
        let mut window = with_waiters(10);
        window.has_lagging_replica = true;
        for waiter in 0..3 {
            window.advance(1);
            let (waiters, charges) = let_in(&mut window);
            assert_eq!(waiters, [waiter]);
            window.end(charges[0]);
            assert!(window.next_waiter().is_none());
        }
        window.has_lagging_replica = false;
        assert_eq!(let_in(&mut window).0, [3, 4, 5, 6]);
    }

    #[test]
    fn work_of_any_size_enters_two_at_a_time() {
        let mut window = with_waiters(0);
        assert_eq!([(); 3].map(|()| window.try_enter(Cost(1 << 40)).is_some()), [true, true, false]);
    }
}
