//! The keys that this node is settling.
//!
//! Two settling transactions with a key in common would keep each other from it. So each node asks the replica with the
//! lowest number to settle (`proposer.rs`), and there keys that have to be settled together with one of these join the next
//! attempt of the transaction that has it.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;

/// The transactions of this node that settle others.
#[derive(Default)]
pub(super) struct Settling(Mutex<Vec<Keys>>);

struct Keys {
    /// Those of the current attempt, sorted.
    current: Vec<Bytes>,
    /// Those of the next one.
    next: BTreeSet<Bytes>,
}

impl Settling {
    /// Has these sorted keys settled. Returns whether they need a transaction of their own.
    pub(super) fn begin(&self, keys: &[Bytes]) -> bool {
        let mut all = self.0.lock();
        if let Some(known) = all.iter_mut().find(|known| keys.iter().any(|key| known.next.contains(key))) {
            known.next.extend(keys.iter().cloned());
            return false;
        }
        all.push(Keys { current: keys.to_vec(), next: keys.iter().cloned().collect() });
        true
    }

    /// The keys of the next attempt of the transaction that has `current`, sorted.
    pub(super) fn next_attempt(&self, current: Vec<Bytes>) -> Vec<Bytes> {
        let mut all = self.0.lock();
        let Some(known) = all.iter_mut().find(|known| known.current == current) else { return current };
        known.current = known.next.iter().cloned().collect();
        known.current.clone()
    }

    /// Forgets a transaction that has ended. Replicas ask again for what it has left unsettled.
    pub(super) fn end(&self, current: &[Bytes]) {
        let mut all = self.0.lock();
        if let Some(place) = all.iter().position(|known| known.current == current) {
            all.swap_remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_join_the_transaction_that_has_one_of_them() {
        let keys = |names: &'static str| names.split(' ').map(Bytes::from).collect::<Vec<_>>();
        let settling = Settling::default();
        assert!(settling.begin(&keys("b c")) && settling.begin(&keys("x y")) && !settling.begin(&keys("a b")));
        assert_eq!(settling.next_attempt(keys("b c")), keys("a b c"));
        settling.end(&keys("a b c"));
        assert!(settling.begin(&keys("a b")) && !settling.begin(&keys("x y")));
    }
}
