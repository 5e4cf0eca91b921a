//! Collects lists that are mostly short, such as the arguments of a command.

use smallvec::{Array, SmallVec};

/// As `collect`, which is not inlined for a `SmallVec`, and takes about 50 instructions more for a few items.
#[inline]
pub fn collect_short<A: Array>(items: impl Iterator<Item = A::Item>) -> SmallVec<A> {
    let mut list = SmallVec::new();
    for item in items {
        list.push(item);
    }
    list
}
