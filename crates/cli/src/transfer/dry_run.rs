//! `ringkv import --dry-run`: reads the whole source as an import would, writes nothing, and names all that cannot be kept.

use ringkv_base::rdb::Item;
use ringkv_base::time::WallClock;
use ringkv_lua::Library;

use super::client::Target;
use super::files::Files;
use super::loader::Limits;
use super::progress::{Progress, Warnings};
use super::source::Sources;
use super::summary::{Omissions, Summary, keys, unsupported_parts};
use super::upload::Joined;
use super::{ImportArguments, describe_key};
use crate::{Failure, print};

/// Fails as the import would if something cannot be kept, but only at the end.
pub(super) fn run(arguments: &ImportArguments, target: &Target, warnings: &Warnings) -> Result<(), Failure> {
    let limits = if target.is_named { Limits::of(&mut target.connect()?)? } else { Limits::default() };
    let (mut findings, mut progress, mut count) = (Findings { limits, ..Findings::default() }, Progress::new(), 0);
    let mut joined = Joined::default();
    let mut visit = |item: Item| {
        count += u64::from(matches!(item, Item::Entry(_)));
        progress.show(|| format!("Checking: {}", keys(count)));
        match item {
            // Only a limit that is lower than the default has to see the whole value.
            Item::Part(entry) | Item::Entry(entry) if !entry.is_whole() && limits.keeps_large_values_out() => {
                joined.add(entry)?.map_or(Ok(()), |whole| findings.add(&whole.into()))
            }
            item => findings.add(&item),
        }
    };
    match &arguments.path {
        Some(path) => Files::find(path, warnings)?.for_each_item(&mut visit)?,
        None => {
            for mut source in Sources::find(&arguments.source, target.retry_period, warnings)?.servers {
                match if arguments.scan { None } else { source.request_snapshot()? } {
                    Some(snapshot) => {
                        snapshot.read(&mut visit)?;
                        source.indexes()?.try_for_each(&mut visit)?;
                    }
                    None => source.scan(&mut |item, _| visit(item))?,
                }
            }
        }
    }
    let Findings { summary, omissions, .. } = findings;
    print(&format!("Nothing was written. An import would take {summary}"))?;
    omissions.check(arguments.skip_unsupported)?;
    print(&omissions.report())
}

#[derive(Default)]
struct Findings {
    limits: Limits,
    summary: Summary,
    omissions: Omissions,
}

impl Findings {
    /// Counts an item, and prints a line for each part of it that cannot be kept.
    fn add(&mut self, item: &Item) -> Result<(), Failure> {
        self.omissions.note_module_data(item);
        let (mut parts, mut key) = (unsupported_parts(item, self.limits.databases), None);
        if let Item::Entry(entry) = item {
            key = Some((entry.database, entry.key.as_slice()));
            match entry.content.value.as_ref().filter(|_| entry.database < self.limits.databases) {
                None => {}
                Some(_) if entry.expires_at.is_some_and(|time| time <= WallClock::System.now()) => {
                    self.summary.expired += 1;
                }
                Some(value) => match self.limits.encode(&entry.key, value.as_ref()) {
                    Ok(_) => self.summary.add(value.as_ref().kind()),
                    Err(what) => parts.push(what),
                },
            }
        }
        match item {
            Item::Library(source) if parts.is_empty() => self.summary.libraries.extend(Library::name_in(source)),
            Item::Index(index) if parts.is_empty() => {
                _ = self.summary.indexes.insert(index.name.clone(), index.clone());
            }
            _ => {}
        }
        for what in parts {
            let place = key.map(|(database, key)| format!(": {}", describe_key(database, key))).unwrap_or_default();
            print(&format!("Cannot keep {what}{place}\n"))?;
            self.omissions.add(what, key);
        }
        Ok(())
    }
}
