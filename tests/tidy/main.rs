//! Style that a compiler does not check: which layer may import which, and what may stand in one file only.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod cycles;
mod impls;
mod manual;
mod settings_table;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The crates that have layers, by the folder of their sources. A module may import those in later rows, and none of
/// its own row. Between crates, Cargo enforces the order.
const LAYERS: &[(&str, &[&[&str]])] = &[
    ("src", &[&["server"], &["http", "sentinel"], &["session"]]),
    ("crates/cluster/src", &[&["coordinator"], &["node"], &["replica"], &["disk", "handler"]]),
    (
        "crates/base/src",
        &[
            &["pubsub", "tls", "rdb"],
            &["topology", "health", "activity"],
            &["config", "codec", "clock", "flush", "ledger", "scan_filter"],
            &["binary", "hash_tags"],
            &["version", "value", "database", "record"],
            &["ring"],
            &["memory"],
            &["time", "timeouts", "util"],
            &["mutation", "redis_version"],
        ],
    ),
];

struct SourceFile {
    path: PathBuf,
    text: String,
}

impl SourceFile {
    /// The path of its module within its crate, which is empty for the crate's root.
    fn module(&self) -> Vec<String> {
        let path = self.path.strip_prefix(root()).unwrap().with_extension("");
        let below_src = path.iter().skip_while(|name| *name != "src").skip(1);
        below_src.filter(|name| *name != "mod" && *name != "lib").map(|name| name.display().to_string()).collect()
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

/// The `src` folder of each crate of the product.
fn source_folders() -> Vec<String> {
    let crates = fs::read_dir(root().join("crates")).unwrap();
    let folders = crates.map(|entry| format!("crates/{}/src", entry.unwrap().file_name().display()));
    folders.chain(["src".to_owned()]).collect()
}

/// The Rust files of all crates of the product.
fn product_sources() -> impl Iterator<Item = SourceFile> {
    ["src", "crates"].into_iter().flat_map(sources)
}

/// Fails with one line per file that breaks a rule.
fn assert_none(offenders: &[String]) {
    assert!(offenders.is_empty(), "\n{}", offenders.join("\n"));
}

#[test]
fn every_module_has_a_layer_and_imports_only_those_below_it() {
    let mut offenders = Vec::new();
    for (folder, rows) in LAYERS {
        let row = |layer: &str| rows.iter().position(|row| row.contains(&layer));
        for source in sources(folder) {
            let module = source.module();
            let Some(layer) = module.first().filter(|layer| *layer != "main") else { continue };
            let from = row(layer).unwrap_or_else(|| panic!("give {folder}/{layer} a row in LAYERS"));
            for import in source.imports() {
                if import != *layer && row(&import).is_some_and(|to| to <= from) {
                    offenders.push(format!("{} imports {import}", source.path.display()));
                }
            }
        }
    }
    assert_none(&offenders);
}

/// The command line is not optimised for speed, so the modules that serve requests must not use it.
#[test]
fn only_the_start_of_a_node_imports_the_command_line() {
    let serving = ["src/session", "src/http", "src/sentinel"].into_iter().flat_map(sources);
    let importing = serving.filter(|source| source.text.contains("ringkv_cli") || source.imports().contains("cli"));
    assert_none(&importing.map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

#[test]
fn every_file_says_first_what_it_is_for() {
    let silent = |source: &SourceFile| !source.text.starts_with("//!");
    let all = product_sources().chain(sources("tests"));
    assert_none(&all.filter(silent).map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

/// A file that neither Cargo.toml nor a module names would never run.
#[test]
fn every_file_of_tests_is_in_a_test_binary() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let node_tests = fs::read_to_string(root().join("tests/Cargo.toml")).unwrap();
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
        manifest.contains(&format!("path = \"tests/{below_tests}\""))
            || node_tests.contains(&format!("path = \"{below_tests}\""))
            || files.iter().any(names_it)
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
    let tested = product_sources().filter(|source| source.text.contains("mod tests"));
    let tested: Vec<_> = tested.map(|source| source.module().join("::")).collect();
    for module in modules.split(' ') {
        assert!(tested.iter().any(|path| path == module), "{module}");
    }
}

#[test]
fn the_wall_clock_is_read_in_one_file() {
    let time = root().join("crates/base/src/time.rs");
    let call = concat!("SystemTime", "::now");
    let all = product_sources().chain(sources("tests"));
    let elsewhere = all.filter(|source| source.path != time && source.text.contains(call));
    assert_none(&elsewhere.map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

/// The gate lints without that feature, and sees all code only if `cfg!` is the only way to ask for it.
#[test]
fn the_feature_for_mutations_hides_no_code() {
    let hides_code = |source: &SourceFile| source.text.replace("cfg!(feature", "").contains("feature = \"mutations\"");
    let all = ["src", "crates", "tests", "examples", "bench"].into_iter().flat_map(sources);
    assert_none(&all.filter(hides_code).map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

#[test]
fn nothing_is_left_for_later() {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("todo", "!("), concat!("unimplemented", "!(")];
    let all = product_sources().chain(sources("tests"));
    let unfinished = all.filter(|source| marks.iter().any(|mark| source.text.contains(mark)));
    assert_none(&unfinished.map(|source| source.path.display().to_string()).collect::<Vec<_>>());
}

#[test]
fn groups_of_imports_are_taken_apart() {
    assert_eq!(first_segments("ring::{Slot, NodeNumber}, time::UnixMs}; x, y"), ["ring", "time"]);
    assert_eq!(first_segments("codec}"), ["codec"]);
}
