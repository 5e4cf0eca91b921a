//! Files that import each other in a cycle have to be read together, so cycles stay short.
//!
//! Only `use` declarations and paths count. Calls of methods are not seen; `impls.rs` bounds where methods may be.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, source_folders, sources};

const CYCLE_FILES_MAX: usize = 4;

/// The one crate with a longer cycle: its files are the parts of one data structure, under the same locks.
const EXEMPT: &str = "crates/store/src";

/// A module or an item, by its segments below the crate's root.
type ItemPath = Vec<String>;

/// The modules that each module imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The imports of all files but tests.
#[derive(Default)]
struct Imports {
    by_module: BTreeMap<ItemPath, Vec<ItemPath>>,
    /// What each imported or re-exported name stands for.
    aliases: BTreeMap<ItemPath, ItemPath>,
}

impl Imports {
    /// Notes the `use` declarations of a file, and the paths that its code spells out.
    fn add(&mut self, module: &ItemPath, text: &str) {
        let text = text.split("mod tests {").next().unwrap();
        let code = code_of(text);
        let (mut imports, mut exports, mut rest) = (Vec::new(), Vec::new(), String::new());
        // The names with which a path may begin.
        let mut imported = BTreeSet::from(["crate", "super"].map(String::from));
        for statement in code.split(';') {
            let declaration = statement.match_indices("use ").find_map(|(at, word)| {
                let visibility = statement[..at].rsplit('\n').next().unwrap().trim_start();
                let is_export = visibility == "pub " || visibility.starts_with("pub(") && visibility.ends_with(") ");
                (is_export || visibility.is_empty()).then_some((at, &statement[at + word.len()..], is_export))
            });
            rest = rest + &statement[..declaration.map_or(statement.len(), |(at, ..)| at)] + ";";
            let Some((_, tree, is_export)) = declaration else { continue };
            for target in expand(tree).iter().map(|path| absolute(module, path)) {
                let name = module.iter().chain(target.last()).cloned().collect();
                self.aliases.entry(name).or_insert_with(|| target.clone());
                if is_export {
                    exports.push(target);
                } else {
                    imported.extend(target.last().cloned());
                    imports.push(target);
                }
            }
        }
        let words = rest.split(|sign: char| !sign.is_alphanumeric() && !"_:".contains(sign));
        // A type that is re-exported counts if the code uses it, too.
        let types: BTreeSet<_> = words
            .clone()
            .filter_map(|word| word.split(':').next())
            .filter(|name| name.starts_with(char::is_uppercase))
            .collect();
        imports.extend(exports.into_iter().filter(|target| target.last().is_some_and(|name| types.contains(&**name))));
        let paths = words.filter(|word| word.split_once("::").is_some_and(|(first, _)| imported.contains(first)));
        imports.extend(paths.map(|path| absolute(module, path)));
        self.by_module.insert(module.clone(), imports);
    }

    /// The module that defines an item; `None` for a module itself, of which only the items that are used count.
    fn origin(&self, item: &[String]) -> Option<&[String]> {
        let module = (0..=item.len()).rev().find_map(|depth| self.by_module.get_key_value(&item[..depth]))?.0;
        let (name, inner) = item.split_at_checked(module.len() + 1)?;
        match self.aliases.get(name).filter(|target| !target.starts_with(name)) {
            Some(target) => self.origin(&[target, inner].concat()),
            None => Some(module),
        }
    }

    /// The groups of modules that import each other.
    fn cycles(&self) -> BTreeSet<Vec<String>> {
        let imported = |(module, items): (&ItemPath, &Vec<ItemPath>)| {
            let origins = items.iter().filter_map(|item| self.origin(item));
            (module.join("::"), origins.map(|origin| origin.join("::")).collect())
        };
        let graph: Graph = self.by_module.iter().map(imported).collect();
        let reach: BTreeMap<_, _> = graph.keys().map(|module| (module, reachable(&graph, module))).collect();
        let cycle_of = |module: &String| {
            reach[module].iter().filter(|other| reach[*other].contains(module)).copied().cloned().collect::<Vec<_>>()
        };
        graph.keys().map(cycle_of).filter(|cycle| cycle.len() > 1).collect()
    }
}

/// The lines of a file without comments. Paths in its inline modules are written as if they stood in the file itself.
fn code_of(text: &str) -> String {
    let mut is_in_module = false;
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//")).map(|line| {
        if line.starts_with(|sign: char| !sign.is_whitespace()) {
            is_in_module = line.ends_with('{') && line.split(' ').any(|word| word == "mod");
        }
        match is_in_module {
            true => line.replace("super::", "self::").replace("self::self::", "super::"),
            false => line.to_owned(),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn reachable<'a>(graph: &'a Graph, from: &'a String) -> BTreeSet<&'a String> {
    let (mut found, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        next.extend(graph[module].iter().filter(|other| found.insert(*other)));
    }
    found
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
    let mut offenders = Vec::new();
    for folder in source_folders().iter().filter(|folder| *folder != EXEMPT) {
        let mut imports = Imports::default();
        for source in sources(folder) {
            let module = source.module();
            if !module.iter().any(|name| name.contains("test") || name == "suite") {
                imports.add(&module, &source.text);
            }
        }
        let too_long = imports.cycles().into_iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX);
        offenders.extend(too_long.map(|cycle| format!("{folder}: {}", cycle.join(", "))));
    }
    assert_none(&offenders);
}

#[test]
fn a_cycle_is_found_through_groups_and_re_exports() {
    let (mut imports, module) = (Imports::default(), |path| absolute(&Vec::new(), path));
    imports.add(&module("m"), "pub use a::A;");
    imports.add(&module("m::a"), "use super::{b::{self, B}, c::C};");
    imports.add(&module("m::b"), "use crate::m::A;");
    imports.add(&module("m::c"), "// use super::A;");
    assert_eq!(Vec::from_iter(imports.cycles()), [["m::a", "m::b"]]);
}

#[test]
fn a_cycle_is_found_through_paths_in_the_code() {
    let (mut imports, module) = (Imports::default(), |path| absolute(&Vec::new(), path));
    imports.add(&module("m"), "pub(in crate::m) use a::run;");
    imports.add(&module("m::a"), "fn run() { super::b::run() }");
    imports.add(&module("m::b"), "fn run() { crate::m::c::run() }");
    imports.add(&module("m::c"), "fn run() {\n    use super::d::Item;\n}");
    imports.add(&module("m::d"), "use crate::m;\nfn run() { m::run(); super::e::run() }");
    imports.add(&module("m::e"), "#[cfg(test)]\nmod tests {\n    use crate::m::run;\n}");
    assert_eq!(Vec::from_iter(imports.cycles()), [["m::a", "m::b", "m::c", "m::d"]]);
}

#[test]
fn super_in_an_inline_module_is_its_file() {
    let (mut imports, module) = (Imports::default(), |path| absolute(&Vec::new(), path));
    imports.add(&module("m"), "pub use a::A;");
    imports.add(&module("m::a"), "mod inner {\n    use super::A;\n    use super::super::b::B;\n}");
    imports.add(&module("m::b"), "use super::A;");
    assert_eq!(Vec::from_iter(imports.cycles()), [["m::a", "m::b"]]);
}
