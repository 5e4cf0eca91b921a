//! The tree against the standard collections, with older clones kept, and the rules of its shape.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;

use super::node::MAX_CHILDREN;
use super::*;

/// Mostly short; sometimes about the length at which an entry leaves its leaf, or longer than a leaf.
fn bytes(rng: &mut Rng) -> Vec<u8> {
    let len = match rng.u8(..20) {
        0 => rng.usize(900..1100),
        1..6 => rng.usize(220..260),
        _ => rng.usize(..30),
    };
    vec![rng.u8(..); len]
}

/// Keys that are shorter than a prefix, that share their prefix, and that are long.
fn key(rng: &mut Rng) -> Vec<u8> {
    let mut key = vec![0; [0, 1, 7, 12, 300][rng.usize(..5)]];
    key.extend(&rng.u16(..3000).to_le_bytes()[..rng.usize(..20).min(2)]);
    key
}

/// Checks the shape and the sizes, and returns the number of leaves.
fn check(subtree: &Subtree) -> usize {
    assert!(subtree.len > 0);
    let children = subtree.children();
    if let Node::Leaf(leaf) = &subtree.node {
        assert_eq!(subtree.len, leaf.entries_from(0).count());
        assert_eq!(
            subtree.byte_len,
            leaf.entries_from(0).map(|(key, value)| 2 + key.len() + value.len()).sum::<usize>()
        );
        assert_eq!(subtree.memory_len, leaf.sizes()[3]);
        return 1;
    }
    assert!(children.len() <= MAX_CHILDREN);
    assert!(children.iter().all(|child| child.height() + 1 == subtree.height()));
    assert_eq!(subtree.len, children.iter().map(|child| child.len).sum::<usize>());
    assert_eq!(subtree.byte_len, children.iter().map(|child| child.byte_len).sum::<usize>());
    assert_eq!(subtree.memory_len, 1024 + children.iter().map(|child| child.memory_len).sum::<usize>());
    children.iter().map(check).sum()
}

fn root(tree: &Tree) -> &Subtree {
    tree.root.as_ref().unwrap()
}

fn assert_holds<'a>(tree: &'a Tree, entries: impl DoubleEndedIterator<Item = Entry<'a>> + Clone) {
    tree.root.as_ref().map(check);
    let mut encoded = Vec::new();
    tree.iter().for_each(|entry| crate::value::wire::put_entry(&mut encoded, entry));
    assert_eq!(tree.encoded_len(), encoded.len());
    assert!(tree.iter().eq(entries.clone()));
    assert!(tree.iter().rev().eq(entries.rev()));
}

/// Ascending keys; four entries fill a leaf.
fn numbered(len: usize) -> Tree {
    let mut tree = Tree::new();
    (0..len).for_each(|number| tree.insert_at(number, &number.to_be_bytes(), &[0; 230]));
    tree
}

#[test]
fn by_key_it_behaves_as_a_map_and_clones_never_change() {
    let (mut rng, mut tree, mut model, mut snapshots) = (Rng::with_seed(1), Tree::new(), BTreeMap::new(), Vec::new());
    for step in 0..30_000 {
        let key = key(&mut rng);
        assert_eq!(tree.get(&key), model.get(&key).map(Vec::as_slice));
        if step % 100 == 0 {
            let below = model.range(..key.clone()).count();
            assert_eq!(tree.lower_bound(&key), below);
            assert_eq!(tree.partition_point(|(other, _)| *other < *key), below);
            assert_eq!(tree.upper_bound(&key), below + usize::from(model.contains_key(&key)));
        }
        if rng.u8(..10) < if step < 12_000 { 9 } else { 1 } {
            let value = bytes(&mut rng);
            assert_eq!(tree.insert(&key, &value), model.insert(key, value).is_none());
        } else {
            assert_eq!(tree.remove(&key), model.remove(&key).is_some());
        }
        if step % 2500 == 2499 {
            snapshots.push((tree.clone(), model.clone()));
        }
    }
    assert!(snapshots.iter().any(|(tree, _)| root(tree).height() >= 3));
    for (tree, model) in &snapshots {
        assert_holds(tree, model.iter().map(|(key, value)| (&key[..], &value[..])));
    }
}

#[test]
fn by_position_it_behaves_as_a_deque_and_clones_never_change() {
    let (mut rng, mut tree, mut model, mut snapshots) = (Rng::with_seed(2), Tree::new(), VecDeque::new(), Vec::new());
    for step in 0..40_000 {
        let position = [0, model.len(), rng.usize(..=model.len())][rng.usize(..3)];
        // Empty entries fill leaves by their number and not by their bytes.
        let value = if step % 10_000 < 2000 { Vec::new() } else { bytes(&mut rng) };
        assert_eq!(tree.get_at(position).map(|(_, value)| value), model.get(position).map(Vec::as_slice));
        match rng.u16(..1000) {
            choice @ 0..200 => {
                let end = position + rng.usize(..=if choice == 0 { model.len() } else { 3 });
                tree.remove_range(position..end);
                model.drain(position..end.min(model.len()));
            }
            200..300 if position < model.len() => {
                tree.replace_at(position, &[], &value);
                model[position] = value;
            }
            _ => {
                tree.insert_at(position, &[], &value);
                model.insert(position, value);
            }
        }
        if step % 1000 == 999 {
            snapshots.push((tree.clone(), model.clone()));
        }
    }
    for (tree, model) in &snapshots {
        assert_holds(tree, model.iter().map(|value| (&[][..], &value[..])));
    }
}

#[test]
fn both_ends_of_an_iterator_meet() {
    let (mut rng, tree) = (Rng::with_seed(3), numbered(100));
    for _ in 0..300 {
        let (start, end) = (rng.usize(..110), rng.usize(..110));
        let (mut entries, mut expected) = (tree.range(start..end), start..end.min(100));
        for _ in 0..=expected.len() {
            assert_eq!(entries.len(), expected.len());
            let (entry, number) = if rng.bool() {
                (entries.next(), expected.next())
            } else {
                (entries.next_back(), expected.next_back())
            };
            assert_eq!(entry.map(|(key, _)| usize::from_be_bytes(key.try_into().unwrap())), number);
        }
    }
}

#[test]
fn a_queue_keeps_full_leaves_and_its_height() {
    assert!(size_of::<Leaf>() + size_of::<usize>() <= 1024);
    let mut tree = numbered(400);
    for _ in 0..20_000 {
        tree.insert_at(0, &[], &[0; 238]);
        tree.remove_range(400..401);
    }
    assert_eq!((check(root(&tree)), root(&tree).height()), (100, 2));
}

#[test]
fn scattered_removals_give_leaves_back() {
    let (mut rng, mut tree) = (Rng::with_seed(4), Tree::new());
    (0..20_000).for_each(|position| tree.insert_at(position, &[], &[0; 18]));
    while tree.len() > 1000 {
        let position = rng.usize(..tree.len());
        tree.remove_range(position..position + 1);
    }
    assert!(check(root(&tree)) * 1024 < 3 * tree.byte_len());
}

#[test]
fn only_a_large_unshared_tree_is_freed_in_the_background() {
    let is_deferred = |mut tree: Tree| {
        let mut reclaimer = Reclaimer::default();
        reclaimer.release(tree.root.take().unwrap());
        !reclaimer.deferred.is_empty()
    };
    let old = numbered(5000);
    let mut new = old.clone();
    new.insert(b"key", b"value");
    assert!(!is_deferred(numbered(100)));
    assert!(!is_deferred(old));
    assert!(is_deferred(new));
}
