//! Finds out how much memory two values share.

use std::sync::Arc;

use super::{Tree, Value, ValueRef};

/// Whether both are the very same memory, which makes them equal.
#[must_use]
pub fn are_same(one: ValueRef<'_>, other: ValueRef<'_>) -> bool {
    match (one, other) {
        (ValueRef::String(one), ValueRef::String(other)) | (ValueRef::Flat(one), ValueRef::Flat(other)) => {
            one.as_ptr_range() == other.as_ptr_range()
        }
        (ValueRef::Tree(one), ValueRef::Tree(other)) => Arc::ptr_eq(one, other),
        _ => false,
    }
}

/// Where a value is. While they exist, the values that [are the same](are_same) have one address, and others have not.
#[must_use]
pub fn address(value: &Value) -> usize {
    match value {
        Value::String(bytes) | Value::Flat(bytes) | Value::Packed(bytes) => bytes.as_ptr().addr(),
        Value::Tree(trees) => Arc::as_ptr(trees).addr(),
    }
}

/// About the memory that `value` takes in addition to `other`. It takes time in proportion to that memory.
#[must_use]
pub fn memory_beside(value: ValueRef<'_>, other: ValueRef<'_>) -> usize {
    match (value, other) {
        _ if are_same(value, other) => 0,
        (ValueRef::Tree(own), ValueRef::Tree(other)) => {
            let beside = |(index, tree): (usize, &Tree)| {
                other.trees.get(index).map_or_else(|| tree.memory_len(), |other| tree.memory_beside(other))
            };
            own.trees.iter().enumerate().map(beside).sum()
        }
        _ => value.memory_len(),
    }
}

#[cfg(test)]
mod tests {
    use crate::value::{List, Value};

    fn with_elements(value: Option<&Value>, count: usize) -> Value {
        let mut list = List::open(value.map(Value::as_ref)).unwrap();
        (0..count).for_each(|_| list.push_back(&[b'e'; 100]));
        list.into_value().unwrap()
    }

    #[test]
    fn an_old_version_takes_what_the_new_one_has_dropped() {
        let old = with_elements(None, 100_000);
        let percent = |new: &Value| 100 * super::memory_beside(old.as_ref(), new.as_ref()) / old.as_ref().memory_len();
        let mut popped = List::open(Some(old.as_ref())).unwrap();
        popped.remove_range(0..30_500);
        let turned_over = with_elements(popped.into_value().as_ref(), 30_500);
        assert_eq!(percent(&old.clone()), 0);
        assert_eq!(percent(&with_elements(Some(&old), 500_000)), 0);
        assert_eq!(percent(&turned_over), 30);
        assert_eq!(percent(&with_elements(None, 100_000)), 99);
        assert_eq!(percent(&Value::from(vec![0])), 100);
    }
}
