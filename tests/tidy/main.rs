//! Style that a compiler does not check: which layer may import which, and what may stand in one file only.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod command_reference;
mod cycles;
mod impls;
mod manual;
mod released_examples;
mod settings_table;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The layers: each may import those in later rows, none of the same row. A module in no row (the binary, the crate's root
/// and the deprecated paths) may import anything.
const LAYERS: &[&[&str]] = &[
    &["server", "cli"],
    &["http", "sentinel"],
    &["session"],
    &["command"],
    &["script"],
    &["coordinator"],
    &["node"],
    &["replica"],
    &["disk", "handler", "search"],
    &["store", "peer"],
    &["pubsub", "tls", "rdb"],
    &["topology", "health", "activity"],
    &["config", "codec", "clock", "flush", "ledger"],
    &["binary", "hash_tags"],
    &["version", "value", "database", "record"],
    &["ring"],
    &["time", "timeouts", "util"],
    &["log", "mutation"],
];

/// Exceptions: a layer, and one of its own row or above that it may import.
const EXCEPTIONS: &[(&str, &str)] = &[
    // The server is started with the parsed command line.
    ("server", "cli"),
];

struct SourceFile {
    path: PathBuf,
    text: String,
}

impl SourceFile {
    /// The layer: the first folder below src, or the file there.
    fn layer(&self) -> String {
        let path = self.path.strip_prefix(root().join("src")).expect("below src");
        let first = path.iter().next().expect("a name").to_string_lossy().into_owned();
        first.trim_end_matches(".rs").to_owned()
    }

    /// The layers that it imports: every `crate::x` outside of comments, in whatever form.
    fn imports(&self) -> BTreeSet<String> {
        let code: String = self.text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        let mut found = BTreeSet::new();
        for rest in code.split("crate::").skip(1) {
            match rest.strip_prefix('{') {
                None => drop(found.insert(word(rest))),
                Some(group) => found.extend(first_segments(group)),
            }
        }
        found
    }
}

/// The first word of each path in a group, up to its closing brace.
fn first_segments(group: &str) -> Vec<String> {
    let mut depth = 0_usize;
    let mut heads = vec![word(group)];
    for (at, sign) in group.char_indices() {
        match sign {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => heads.push(word(&group[at + 1..])),
            _ => {}
        }
    }
    heads
}

fn word(text: &str) -> String {
    text.trim_start().chars().take_while(|sign| sign.is_alphanumeric() || *sign == '_').collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All Rust files below `folder` of the package.
fn sources(folder: &str) -> Vec<SourceFile> {
    let mut folders = vec![root().join(folder)];
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                sources.push(SourceFile { path, text });
            }
        }
    }
    assert!(!sources.is_empty(), "no files in {folder}");
    sources
}

fn row(layer: &str) -> Option<usize> {
    LAYERS.iter().position(|row| row.contains(&layer))
}

/// Fails with one line per file that breaks a rule.
fn assert_none(offenders: &[String]) {
    assert!(offenders.is_empty(), "\n{}", offenders.join("\n"));
}

#[test]
fn a_layer_imports_only_layers_below_it() {
    let mut offenders = Vec::new();
    for source in sources("src") {
        let layer = source.layer();
        let Some(from) = row(&layer) else { continue };
        for import in source.imports() {
            let allowed = import == layer
                || row(&import).is_none_or(|to| to > from)
                || EXCEPTIONS.contains(&(layer.as_str(), import.as_str()));
            if !allowed {
                offenders.push(format!("{} ({layer}) imports {import}", source.path.display()));
            }
        }
    }
    assert_none(&offenders);
}

#[test]
fn every_module_of_the_crate_has_its_layer() {
    let free = ["lib", "main"];
    let unknown = |source: &SourceFile| row(&source.layer()).is_none() && !free.contains(&source.layer().as_str());
    let offenders: Vec<_> = sources("src").iter().filter(|source| unknown(source)).map(SourceFile::layer).collect();
    assert_none(&offenders);
}

#[test]
fn every_file_says_first_what_it_is_for() {
    let silent = |source: &SourceFile| !source.text.starts_with("//!");
    let all = sources("src").into_iter().chain(sources("tests"));
    assert_none(&all.filter(silent).map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

/// A file that neither Cargo.toml nor a module names would never run.
#[test]
fn every_file_of_tests_is_in_a_test_binary() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let files = sources("tests");
    let is_named = |path: &Path| {
        let below_tests = path.strip_prefix(root().join("tests")).unwrap().display();
        let module = if path.ends_with("mod.rs") { path.parent().unwrap() } else { path };
        let parents = ["mod.rs", "main.rs"].map(|name| module.with_file_name(name));
        let as_child = format!("mod {};", module.file_stem().unwrap().display());
        let as_shared = format!("path = \"../{below_tests}\"");
        let names_it = |file: &SourceFile| {
            file.text.contains(&as_shared) || (parents.contains(&file.path) && file.text.contains(&as_child))
        };
        manifest.contains(&format!("path = \"tests/{below_tests}\"")) || files.iter().any(names_it)
    };
    let unnamed = files.iter().filter(|file| !is_named(&file.path));
    assert_none(&unnamed.map(|file| file.path.display().to_string()).collect::<Vec<_>>());
}

/// The gate compiles `fuzz/src` without libFuzzer, so a target must hold no code of its own.
#[test]
fn a_fuzz_target_only_calls_the_check_of_its_module() {
    let library = fs::read_to_string(root().join("fuzz/src/lib.rs")).unwrap();
    for target in sources("fuzz/targets") {
        let name = target.path.file_stem().unwrap().display();
        let code: Vec<_> = target.text.lines().filter(|line| !line.is_empty() && !line.starts_with("//")).collect();
        let call = format!("libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::{name}::check(input));");
        assert_eq!(code, ["#![no_main]", &call]);
        assert!(library.contains(&format!("pub mod {name};")), "{name}");
        let module = fs::read_to_string(root().join(format!("fuzz/src/{name}.rs"))).unwrap();
        assert!(module.lines().any(|line| line.starts_with("pub fn check(") && line.ends_with(": &[u8]) {")), "{name}");
    }
}

/// A filter that matches no test would pass without a word.
#[test]
fn miri_runs_modules_that_have_tests() {
    let script = fs::read_to_string(root().join("scripts/miri.sh")).unwrap();
    let modules = script.lines().find_map(|line| line.strip_prefix("MODULES=(")?.strip_suffix(')')).unwrap();
    for module in modules.split(' ') {
        let text = fs::read_to_string(root().join(format!("src/{}.rs", module.replace("::", "/"))));
        assert!(text.is_ok_and(|text| text.contains("mod tests")), "{module}");
    }
}

#[test]
fn the_wall_clock_is_read_in_one_file() {
    let time = root().join("src/time.rs");
    let call = concat!("SystemTime", "::now");
    let all = sources("src").into_iter().chain(sources("tests"));
    let elsewhere = all.filter(|source| source.path != time && source.text.contains(call));
    assert_none(&elsewhere.map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

/// The gate lints without that feature, and sees all code only if `cfg!` is the only way to ask for it.
#[test]
fn the_feature_for_mutations_hides_no_code() {
    let hides_code = |source: &SourceFile| source.text.replace("cfg!(feature", "").contains("feature = \"mutations\"");
    let all = ["src", "tests", "examples", "bench"].into_iter().flat_map(sources);
    assert_none(&all.filter(hides_code).map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

#[test]
fn nothing_is_left_for_later() {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("todo", "!("), concat!("unimplemented", "!(")];
    let all = sources("src").into_iter().chain(sources("tests"));
    let unfinished = all.filter(|source| marks.iter().any(|mark| source.text.contains(mark)));
    assert_none(&unfinished.map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

#[test]
fn groups_of_imports_are_taken_apart() {
    assert_eq!(first_segments("ring::{Slot, NodeNumber}, time::UnixMs}; x, y"), ["ring", "time"]);
    assert_eq!(first_segments("codec}"), ["codec"]);
}
