//! The numbers that other nodes have left here, of messages whose arrival they could not confirm.
//!
//! Such a sender may die before it can tell the receiver what that has missed. So this node tells it.

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Lane, MessageNumber};
use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;
use crate::version::Incarnation;

/// The number of a message, and the node that may lack it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deposit {
    /// The node that the message is for.
    pub receiver: NodeNumber,
    /// The number that the sender has given it.
    pub number: MessageNumber,
}

/// The messages of one process for one receiver in one lane.
type Series = (NodeNumber, NodeNumber, Incarnation, Lane);

/// The latest deposit of each series, and when it was made.
#[derive(Debug, Default)]
pub struct Deposits(Mutex<VecMap<Series, (Deposit, Instant)>>);

impl Deposit {
    fn series(self) -> Series {
        (self.receiver, self.number.sender, self.number.incarnation, self.number.lane)
    }
}

impl Deposits {
    /// Keeps a deposit in place of the earlier ones of its series.
    pub fn add(&self, deposit: Deposit, now: Instant) {
        let mut deposits = self.0.lock();
        let latest = deposits.get_or_insert_with(deposit.series(), || (deposit, now));
        if latest.0.number.position < deposit.number.position {
            *latest = (deposit, now);
        }
    }

    /// The deposits whose times of arrival `is_due` accepts.
    pub fn due(&self, is_due: impl Fn(Instant) -> bool) -> Vec<Deposit> {
        self.0.lock().values().filter(|(_, made_at)| is_due(*made_at)).map(|(deposit, _)| *deposit).collect()
    }

    /// Drops a deposit, unless a later one has replaced it.
    pub fn remove(&self, deposit: Deposit) {
        self.0.lock().retain(|_, (kept, _)| *kept != deposit);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn deposit(incarnation: u64, position: u64) -> Deposit {
        let incarnation = Incarnation::new(incarnation);
        let number = MessageNumber { sender: NodeNumber(0), incarnation, lane: Lane::AtOnce, position };
        Deposit { receiver: NodeNumber(1), number }
    }

    #[test]
    fn only_a_later_number_of_the_same_process_replaces_a_deposit() {
        let deposits = Deposits::default();
        let start = Instant::now();
        deposits.add(deposit(5, 2), start);
        deposits.add(deposit(6, 1), start);
        deposits.add(deposit(6, 4), start + Duration::from_secs(1));
        deposits.add(deposit(6, 3), start);
        assert_eq!(deposits.due(|made_at| made_at == start), [deposit(5, 2)]);
        deposits.remove(deposit(5, 2));
        deposits.remove(deposit(6, 1));
        assert_eq!(deposits.due(|_| true), [deposit(6, 4)]);
    }
}
