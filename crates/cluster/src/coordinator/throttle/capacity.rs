//! How much work of one size may be in flight: a plain state machine.
//!
//! The limit is the work that has ended in one period. By Little's law, work then takes about a period from its beginning to its end.
//! Work that takes far longer waits for something else, such as a busy key, so it stops counting.

use ringkv_base::util::admission::Room;

use super::cost::Cost;

/// So much may be in flight whatever has ended lately.
pub(super) const LIMIT_MIN: u64 = 4096;
/// So much may begin in each period while a replica lags.
pub(super) const RATE_MIN: u64 = 512;

/// Work that was let in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Charge {
    cost: Cost,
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

/// The work of one size that is in flight.
#[derive(Debug)]
pub struct Capacity {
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
}

impl Capacity {
    pub(super) fn new(periods_per_generation: u64) -> Self {
        Self {
            periods_per_generation,
            period: 0,
            generation: 0,
            in_flight: Recent::default(),
            ended: Recent::default(),
            begun: 0,
            has_lagging_replica: false,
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

    /// The work that has ended in one period lately.
    pub(super) fn ended_per_period(&self) -> u64 {
        self.ended.current.max(self.ended.previous)
    }
}

impl Room for Capacity {
    type Amount = Cost;
    type Charge = Charge;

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

    fn release(&mut self, Charge { cost, period }: Charge) {
        // Work that is done together also ends together, however long it has taken. Only a share of it was done in this period.
        self.ended.current += cost.0 / (self.period - period).max(1);
        match self.generation - period / self.periods_per_generation {
            0 => self.in_flight.current -= cost.0,
            1 => self.in_flight.previous -= cost.0,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const COST: Cost = Cost(LIMIT_MIN / 4);

    fn let_in(capacity: &mut Capacity) -> Vec<Charge> {
        std::iter::from_fn(|| capacity.charge(COST)).collect()
    }

    #[test]
    fn as_much_is_in_flight_as_ends_in_a_period() {
        let mut capacity = Capacity::new(2);
        let mut in_flight = VecDeque::new();
        for per_period in [100, 10, 1000] {
            for _ in 0..30 {
                capacity.advance(1);
                for _ in 0..per_period {
                    in_flight.extend(let_in(&mut capacity));
                    capacity.release(in_flight.pop_front().unwrap());
                }
            }
            assert_eq!(in_flight.len() + 1, per_period);
        }
    }

    #[test]
    fn work_that_ends_late_and_all_at_once_lowers_the_limit() {
        let mut capacity = Capacity::new(2);
        capacity.ended.current = 80 * COST.0;
        let charges = let_in(&mut capacity);
        assert_eq!(charges.len(), 80);
        capacity.advance(8);
        for charge in charges {
            capacity.release(charge);
        }
        assert_eq!(let_in(&mut capacity).len(), 10);
    }

    #[test]
    fn work_that_does_not_end_stops_keeping_others_out() {
        let mut capacity = Capacity::new(2);
        let stuck = let_in(&mut capacity);
        capacity.advance(3);
        assert!(let_in(&mut capacity).is_empty());
        capacity.advance(1);
        assert_eq!(let_in(&mut capacity).len(), 4);
        capacity.release(stuck[0]);
        assert!(let_in(&mut capacity).is_empty(), "its room is given out once");
    }

    #[test]
    fn little_begins_in_each_period_while_a_replica_lags_however_soon_it_ends() {
        let mut capacity = Capacity::new(2);
        capacity.has_lagging_replica = true;
        for _ in 0..3 {
            capacity.advance(1);
            let charges = let_in(&mut capacity);
            assert_eq!(charges.len(), 1);
            capacity.release(charges[0]);
            assert!(let_in(&mut capacity).is_empty());
        }
        capacity.has_lagging_replica = false;
        assert_eq!(let_in(&mut capacity).len(), 4);
    }

    #[test]
    fn work_of_any_size_enters_two_at_a_time() {
        let mut capacity = Capacity::new(2);
        assert_eq!([(); 3].map(|()| capacity.charge(Cost(1 << 40)).is_some()), [true, true, false]);
    }
}
