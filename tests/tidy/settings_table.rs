//! The table in `docs/configuration.md` is made from the rows of the settings. `RINGKV_WRITE_DOCS=1 cargo test --test tidy` writes it.

use std::collections::BTreeSet;
use std::fmt::Write;

use ringkv::config::{LoadedConfig, Section, Setting};

const HEAD: &str = "| key | default | range | set by | meaning |\n|---|---|---|---|---|\n";

fn render() -> String {
    let defaults = LoadedConfig::default();
    let mut table = HEAD.to_owned();
    for section in [Section::Cluster, Section::Server] {
        writeln!(table, "| **`{}`** | | | | |", section.header()).unwrap();
        for setting in Setting::all().filter(|setting| setting.section == section) {
            let key = setting.page.map_or(format!("`{}`", setting.key), |page| format!("[`{}`]({page})", setting.key));
            let set_by = match (setting.is_of_node(), setting.is_mutable()) {
                (false, _) => "cluster",
                (true, false) => "node",
                (true, true) => "node, CONFIG SET",
            };
            let cells =
                [key, setting.default_in(&defaults), setting.legal_values(), set_by.to_owned(), meaning(setting)];
            writeln!(table, "| {} |", cells.join(" | ")).unwrap();
        }
    }
    table
}

/// The meaning of a setting, and those of its names that do not follow from its key.
fn meaning(setting: &Setting) -> String {
    let regular = setting.key.replace('_', "-");
    let mut text = setting.meaning.to_owned();
    let in_redis: Vec<&str> = setting.names.iter().map(String::as_str).filter(|&name| name != regular).collect();
    if !in_redis.is_empty() {
        let words = if setting.names.contains(&regular) { "Redis also takes the name" } else { "Redis calls it" };
        write!(text, " {words} `{}`.", in_redis.join("` or `")).unwrap();
    }
    if setting.flag != regular {
        write!(text, " Its flag is `--{}`, and its variable `{}`.", setting.flag, setting.variable).unwrap();
    }
    if !setting.directives.contains(&regular) {
        write!(text, " A redis.conf has to say `{}`; Redis' `{regular}` is ignored there.", setting.directives[0])
            .unwrap();
    }
    text
}

#[test]
fn the_table_of_settings_is_that_of_the_rows() {
    let path = super::root().join("docs/configuration.md");
    let old = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = old.split_once(HEAD).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    let page = format!("{before}{}\n{after}", render());
    if std::env::var_os("RINGKV_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "run RINGKV_WRITE_DOCS=1 cargo test --test tidy");
}

#[test]
fn no_two_settings_share_a_name() {
    let mut all = BTreeSet::new();
    for setting in Setting::all() {
        let own: BTreeSet<_> = setting.names.iter().chain(&setting.directives).chain([&setting.flag]).collect();
        assert!(all.is_disjoint(&own), "{}", setting.key);
        all.extend(own);
    }
}
