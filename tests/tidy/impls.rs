//! A call of a method needs no import, so the test of cycles does not see it. What is bounded instead is the number of files over
//! which the methods of one type are spread.

use std::collections::BTreeMap;

use super::{assert_none, product_sources, root, word};

/// The files with methods of one type, its own file included.
const FILES_MAX: usize = 6;

/// The types that have more. Lower a number when a type is divided. New work gets a type of its own, not a higher number.
const LARGE_TYPES: &[(&str, usize)] = &[
    ("LocalKvStore", 26),
    ("ConsistentHashingKvStore", 23),
    ("Replica", 15),
    ("Context", 14),
    ("UpdateEngine", 10),
    ("Batch", 8),
    ("SlotTable", 8),
];

/// The type to which a block with this head adds methods. Traits do not count, since their callers import them.
fn implemented_type(head: &str) -> Option<String> {
    let mut depth = 0;
    let is_outside_of_generics = |sign: &char| {
        depth += i32::from(*sign == '<') - i32::from(*sign == '>');
        depth == 0 && *sign != '>'
    };
    let head: String = head.replace("->", "").chars().filter(is_outside_of_generics).collect();
    match head.split_whitespace().collect::<Vec<_>>()[..] {
        ["impl", path] | ["impl", path, "where", ..] => path.rsplit("::").next().map(word),
        _ => None,
    }
}

/// The types of other files to which this file adds methods, outside of its tests.
fn extended_types(text: &str) -> Vec<String> {
    let defined: Vec<_> =
        ["struct ", "enum "].iter().flat_map(|keyword| text.split(keyword).skip(1).map(word)).collect();
    let heads = text.match_indices("\nimpl").filter_map(|(at, _)| text[at..].split('{').next());
    let mut types: Vec<_> = heads.filter_map(implemented_type).filter(|name| !defined.contains(name)).collect();
    types.sort();
    types.dedup();
    types
}

#[test]
fn the_methods_of_a_type_are_in_few_files() {
    let mut other_files = BTreeMap::<String, Vec<String>>::new();
    for source in product_sources() {
        let path = source.path.strip_prefix(root()).unwrap().display().to_string();
        for name in extended_types(&source.text).into_iter().filter(|_| !path.contains("test")) {
            other_files.entry(name).or_default().push(path.clone());
        }
    }
    let too_spread = other_files.iter().filter_map(|(name, files)| {
        let files_max = LARGE_TYPES.iter().find(|(large, _)| large == name).map_or(FILES_MAX, |(_, max)| *max);
        let count = files.len() + 1;
        (count > files_max).then(|| format!("{name} is in {count} files, {files_max} may be: its own and {files:?}"))
    });
    assert_none(&too_spread.collect::<Vec<_>>());
}

#[test]
fn only_methods_of_other_files_types_count() {
    let text = "
struct Own;
impl Own {}
impl Plain {}
impl Plain {}
impl<'a, F: Fn() -> Vec<u8>> super::Generic<'a, F> {}
impl<T> Bounded<T>
where
    T: Clone,
{}
impl<T> From<T>
    for Converted {}
mod tests {
    impl Tested {}
}";
    assert_eq!(extended_types(text), ["Bounded", "Generic", "Plain"]);
}
