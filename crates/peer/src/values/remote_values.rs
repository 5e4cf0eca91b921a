//! The large values that the peer of a connection holds for the requests of this node.
//!
//! A value is identified by the address of its bytes: as long as it is listed here, no other value can have that
//! address. The sender of a value holds a [`RemoteValueGuard`]. Once that is dropped, the next tick or transfer tells the peer that
//! it may forget the value.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::{RemoteValueGuard, ValueRequest};

/// The number of the next value that this process sends. No two values ever have the same number.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

/// The values of one connection.
#[derive(Debug, Default)]
pub(crate) struct RemoteValues {
    values: Vec<RemoteValue>,
    /// Requests that the peer may not have received yet.
    unsent: Vec<ValueRequest<'static>>,
}

#[derive(Debug)]
struct RemoteValue {
    number: u64,
    value: Bytes,
    /// Whether the whole value has arrived.
    is_complete: bool,
    guard: Weak<()>,
}

impl RemoteValues {
    /// Adds a value that is about to be sent. Returns its number and the guard that keeps it.
    pub(super) fn begin(&mut self, value: Bytes) -> (u64, RemoteValueGuard) {
        let (number, guard) = (NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), Arc::new(()));
        self.values.push(RemoteValue { number, value, is_complete: false, guard: Arc::downgrade(&guard) });
        (number, RemoteValueGuard::new(guard))
    }

    /// Records that the whole value has arrived.
    pub(super) fn complete(&mut self, number: u64) {
        if let Some(held) = self.values.iter_mut().find(|held| held.number == number) {
            held.is_complete = true;
        }
    }

    /// The number under which the peer knows this value, if it has all of it.
    pub(crate) fn number_of(&self, value: &Bytes) -> Option<u64> {
        let is_same = |held: &&RemoteValue| {
            held.is_complete && (held.value.as_ptr(), held.value.len()) == (value.as_ptr(), value.len())
        };
        self.values.iter().find(is_same).map(|held| held.number)
    }

    /// Keeps requests for later: the peer was unreachable or overloaded.
    pub(super) fn send_later(&mut self, requests: Vec<ValueRequest<'static>>) {
        self.unsent.extend(requests);
    }

    /// Removes the values without a guard. Returns the requests that release them, and all that are still unsent.
    pub(crate) fn take_unused(&mut self) -> Vec<ValueRequest<'static>> {
        let mut requests = std::mem::take(&mut self.unsent);
        let unused = self.values.extract_if(.., |held| held.guard.strong_count() == 0);
        requests.extend(unused.map(|held| ValueRequest::Drop { number: held.number }));
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_known_from_its_arrival_until_its_guard_is_dropped() {
        let (mut values, value) = (RemoteValues::default(), Bytes::from(vec![7; 100]));
        let (number, guard) = values.begin(value.clone());
        assert_eq!(values.number_of(&value), None);
        values.complete(number);
        assert_eq!(values.number_of(&value.clone()), Some(number));
        assert_eq!(values.number_of(&Bytes::from(vec![7; 100])), None, "an equal one elsewhere is another one");
        assert_eq!(values.number_of(&value.slice(..99)), None);
        assert!(values.take_unused().is_empty());
        drop(guard);
        assert_eq!(values.take_unused(), [ValueRequest::Drop { number }]);
        assert_eq!(values.number_of(&value), None);
    }

    #[test]
    fn numbers_are_never_used_twice() {
        let begin = || RemoteValues::default().begin(Bytes::new()).0;
        assert_ne!(begin(), begin());
    }
}
