//! `docs/command-reference.md` is made from the command table. `RINGKV_WRITE_DOCS=1 cargo test --test tidy` writes it.

use std::collections::BTreeMap;
use std::fmt::Write;

use ringkv::command::catalog::table;

const HEAD: &str = "# Command reference

All commands of ringkv, from its command table. `COMMAND DOCS name` shows the arguments of one, and [Commands](commands.md) says where
they differ from Redis.
";

fn render() -> String {
    let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
    for spec in table::everything().filter(|spec| !spec.is_internal() && !spec.name.ends_with("|help")) {
        groups.entry(spec.group.name()).or_default().insert(spec.name.replace('|', " ").to_uppercase(), spec.summary);
    }
    let mut page = HEAD.to_owned();
    for (group, commands) in groups {
        writeln!(page, "\n## {group}\n\n| command | what it does |\n|---|---|").unwrap();
        for (name, summary) in commands {
            writeln!(page, "| {name} | {summary} |").unwrap();
        }
    }
    page
}

#[test]
fn the_command_reference_is_that_of_the_table() {
    let (path, page) = (super::root().join("docs/command-reference.md"), render());
    if std::env::var_os("RINGKV_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "run RINGKV_WRITE_DOCS=1 cargo test --test tidy");
}
