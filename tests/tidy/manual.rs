//! The manual holds together: its links lead somewhere, it has every page and command, and the pages that the product names exist.

use std::fs;
use std::path::{Path, PathBuf};

use ringkv::command::catalog::table;

use super::{assert_none, product_sources, root};

fn pages_in(folder: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(root().join(folder)).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// The lines of a page outside of its blocks of code.
fn prose(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap();
    text.split("```").step_by(2).flat_map(str::lines).map(str::to_owned).collect()
}

/// The targets of a page's links within the repository.
fn links(page: &Path) -> Vec<String> {
    let lines = prose(page);
    let targets = lines.iter().flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split_once(')'));
    targets.map(|(target, _)| target.to_owned()).filter(|target| !target.contains("://")).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (path, section) = link.split_once('#').map_or((link, None), |(path, section)| (path, Some(section)));
    let target = if path.is_empty() { page.to_owned() } else { page.parent().unwrap().join(path) };
    let is_heading = |line: &String, section| line.starts_with('#') && anchor(line.trim_start_matches('#')) == section;
    target.exists() && section.is_none_or(|section| prose(&target).iter().any(|line| is_heading(line, section)))
}

#[test]
fn every_link_leads_to_a_file_and_its_section() {
    let pages = ["", "docs", "docs/internals", "bench", "scripts"].into_iter().flat_map(pages_in);
    let broken = pages.flat_map(|page| {
        let broken: Vec<_> = links(&page).into_iter().filter(|link| !leads_somewhere(&page, link)).collect();
        broken.into_iter().map(move |link| format!("{}: {link}", page.display()))
    });
    assert_none(&broken.collect::<Vec<_>>());
}

#[test]
fn the_index_has_every_page() {
    let listed = links(&root().join("docs/README.md"));
    let names = pages_in("docs").into_iter().map(|page| page.file_name().unwrap().to_string_lossy().into_owned());
    assert_none(&names.filter(|name| name != "README.md" && !listed.contains(name)).collect::<Vec<_>>());
}

/// A subcommand stands in one line with its command.
#[test]
fn the_page_of_commands_has_every_command() {
    let lines = prose(&root().join("docs/commands.md"));
    let is_in = |name: &str, line: &String| {
        let words: Vec<&str> = line.split([' ', ',', ';', '|', '(', ')']).collect();
        name.split('|').all(|part| words.contains(&part))
    };
    let public = table::everything().filter(|spec| !spec.is_internal() && !spec.name.ends_with("|help"));
    let names = public.map(|spec| spec.name.to_uppercase());
    assert_none(&names.filter(|name| !lines.iter().any(|line| is_in(name, line))).collect::<Vec<_>>());
}

#[test]
fn every_alert_names_its_section() {
    let rules = fs::read_to_string(root().join("deploy/prometheus/alerts.yml")).unwrap();
    let has_section = |rule: &&str| {
        let link = rule.split_once("runbook: \"").and_then(|(_, rest)| rest.split_once('"'));
        link.is_some_and(|(link, _)| link.contains('#') && leads_somewhere(&root().join("README.md"), link))
    };
    assert_none(
        &rules.split("- alert: ").skip(1).filter(|rule| !has_section(rule)).map(str::to_owned).collect::<Vec<_>>(),
    );
}

/// Errors, warnings, the help and comments name pages by their paths.
#[test]
fn every_page_that_the_product_names_exists_with_its_section() {
    let readme = root().join("README.md");
    let mut named = Vec::new();
    for source in product_sources() {
        for (start, _) in source.text.match_indices("docs/") {
            let is_in_link = |letter: char| letter.is_alphanumeric() || "/.#_-".contains(letter);
            let link = source.text[start..].split(|letter| !is_in_link(letter)).next().unwrap().trim_end_matches('.');
            if link.contains(".md") {
                named.push(link.to_owned());
            }
        }
    }
    assert!(named.len() > 20, "the product names more pages than these: {named:?}");
    named.retain(|link| !leads_somewhere(&readme, link));
    assert_none(&named);
}
