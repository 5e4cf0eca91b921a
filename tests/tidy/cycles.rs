//! Files that import each other in a cycle have to be read together, so cycles stay short.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, root, sources};

const CYCLE_FILES_MAX: usize = 4;

/// The layers with longer cycles. In the first three, many files add methods to the one type that holds their state. The
/// command table names all handlers, and EXEC, EVAL, ACL and COMMAND look commands up in it.
const EXEMPT: [&str; 4] = ["store", "replica", "coordinator", "command"];

/// A module or an item, by its segments below the crate's root.
type ItemPath = Vec<String>;

/// The imports of all files but tests.
#[derive(Default)]
struct Imports {
    by_module: BTreeMap<ItemPath, Vec<ItemPath>>,
    /// What each imported or re-exported name stands for.
    aliases: BTreeMap<ItemPath, ItemPath>,
}

impl Imports {
    fn add(&mut self, module: &ItemPath, text: &str) {
        let imports = self.by_module.entry(module.clone()).or_default();
        for (at, _) in text.match_indices("use ") {
            let visibility = text[..at].rsplit('\n').next().unwrap();
            if !["", "pub ", "pub(crate) ", "pub(super) "].contains(&visibility) {
                continue;
            }
            for path in expand(text[at + "use ".len()..].split(';').next().unwrap()) {
                let target = absolute(module, &path);
                self.aliases.insert(module.iter().chain(target.last()).cloned().collect(), target.clone());
                imports.extend(visibility.is_empty().then_some(target));
            }
        }
    }

    /// The module that defines an item.
    fn origin<'a>(&'a self, item: &'a [String]) -> &'a [String] {
        let depth = (0..=item.len()).rfind(|&depth| self.by_module.contains_key(&item[..depth])).unwrap_or(0);
        let alias =
            item.get(..=depth).and_then(|name| self.aliases.get(name).filter(|target| !target.starts_with(name)));
        alias.map_or(&item[..depth], |target| self.origin(target))
    }

    fn reachable<'a>(&'a self, from: &'a [String]) -> BTreeSet<&'a [String]> {
        let (mut found, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            let origins = self.by_module.get(module).into_iter().flatten().map(|item| self.origin(item));
            next.extend(origins.filter(|origin| origin.first() == from.first() && found.insert(*origin)));
        }
        found
    }

    /// The modules of all cycles through this one.
    fn cycle_of(&self, module: &[String]) -> Vec<String> {
        let leads_back = |other: &&[String]| self.reachable(other).contains(module);
        self.reachable(module).into_iter().filter(leads_back).map(|other| other.join("::")).collect()
    }
}

/// The paths of an import with groups.
fn expand(tree: &str) -> Vec<String> {
    let (mut prefixes, mut paths) = (Vec::new(), Vec::new());
    for piece in tree.split_inclusive(['{', '}', ',']) {
        let name = piece.trim_end_matches(['{', '}', ',']).split_whitespace().next().unwrap_or_default();
        if piece.ends_with('{') {
            prefixes.push(name);
        } else if !name.is_empty() {
            paths.push(prefixes.concat() + name);
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

fn absolute(module: &ItemPath, path: &str) -> ItemPath {
    let mut segments = module.clone();
    for segment in path.split("::") {
        match segment {
            "crate" => segments.clear(),
            "super" => drop(segments.pop()),
            "self" => {}
            name => segments.push(name.to_owned()),
        }
    }
    segments
}

#[test]
fn import_cycles_are_short() {
    let mut imports = Imports::default();
    for source in sources("src") {
        let path = source.path.strip_prefix(root().join("src")).unwrap().with_extension("");
        let module: ItemPath =
            path.iter().filter(|name| *name != "mod").map(|name| name.display().to_string()).collect();
        if !module.iter().any(|name| name.contains("test") || name == "suite") && !EXEMPT.contains(&&*source.layer()) {
            imports.add(&module, &source.text);
        }
    }
    let cycles: BTreeSet<_> = imports.by_module.keys().map(|module| imports.cycle_of(module)).collect();
    let too_long = cycles.iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX);
    assert_none(&too_long.map(|cycle| cycle.join(", ")).collect::<Vec<_>>());
}

#[test]
fn a_cycle_is_found_through_groups_and_re_exports() {
    let (mut imports, module) = (Imports::default(), |path| absolute(&Vec::new(), path));
    imports.add(&module("m"), "pub use a::A;");
    imports.add(&module("m::a"), "use super::{b::{self, B}, c::C};");
    imports.add(&module("m::b"), "use crate::m::A;");
    imports.add(&module("m::c"), "// use super::A;");
    assert_eq!(imports.cycle_of(&module("m::a")), ["m::a", "m::b"]);
}
