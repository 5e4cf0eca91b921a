//! `ringkv import --dry-run`: reads the whole source as an import would, writes nothing, and names all that the cluster
//! lacks.

use ringkv_base::rdb::Item;
use ringkv_base::time::WallClock;
use ringkv_lua::Library;

use super::client::{Client, Target};
use super::files::Files;
use super::loader::{Limits, Mode};
use super::nodes::NodeInfo;
use super::progress::{Progress, Warnings};
use super::room::{Forecast, PresentKeys};
use super::source::{Source, Sources};
use super::summary::{Omissions, Summary, keys, unsupported_parts};
use super::upload::Joined;
use super::usage::{Obstacles, set_command};
use super::{ImportArguments, describe_key};
use crate::{Failure, print};

/// Fails at the end if the import, or an application after it, would fail.
pub(super) fn run(arguments: &ImportArguments, target: &Target, warnings: &Warnings) -> Result<(), Failure> {
    let mut sources = match arguments.path {
        Some(_) => Vec::new(),
        None => Sources::find(&arguments.source, target.retry_period, warnings)?.servers,
    };
    let mut findings = Findings::default();
    let mut obstacles = Obstacles::default();
    if target.is_named {
        let mut cluster = target.connect()?;
        findings.limits = Limits::of(&mut cluster)?;
        findings.forecast = empty_forecast(target, arguments.mode())?;
        obstacles.compare(&mut sources, &mut cluster)?;
        read(arguments, sources, &mut findings, warnings)?;
        findings.add_obstacles(&cluster, arguments.skip_unsupported, &mut obstacles);
    } else {
        obstacles.add_unchecked("commands, settings, users and size", "name the cluster with --addr or --config");
        read(arguments, sources, &mut findings, warnings)?;
    }
    let Findings { summary, omissions, .. } = findings;
    print(&format!("Nothing was written. An import would take {summary}"))?;
    let readiness = obstacles.report();
    omissions.check(arguments.skip_unsupported)?;
    print(&omissions.report())?;
    readiness.and(arguments.require_complete(warnings))
}

/// The nodes of the cluster, before the import gives them any key.
fn empty_forecast(target: &Target, mode: Mode) -> Result<Option<Forecast>, Failure> {
    let nodes = NodeInfo::of_all(&target.with_members()?)?;
    let rules = nodes.iter().find_map(|node| node.report.placement.clone()).map(|placement| placement.hash_tags);
    let present_keys = if mode == Mode::Keep { PresentKeys::Stay } else { PresentKeys::AreIgnored };
    Ok(Forecast::new(&nodes, present_keys, (rules.unwrap_or_default(), None), Vec::new()))
}

/// Adds all items of the files or the `sources` to `findings`.
fn read(
    arguments: &ImportArguments,
    sources: Vec<Source>,
    findings: &mut Findings,
    warnings: &Warnings,
) -> Result<(), Failure> {
    let limits = findings.limits;
    let mut progress = Progress::new();
    let mut count = 0;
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
    if let Some(path) = &arguments.path {
        return Files::find(path, warnings)?.for_each_item(&mut visit);
    }
    for mut source in sources {
        match if arguments.scan { None } else { source.request_snapshot()? } {
            Some(snapshot) => {
                snapshot.read(&mut visit)?;
                source.indexes()?.try_for_each(&mut visit)?;
            }
            None => source.scan(&mut |item, _| visit(item))?,
        }
    }
    Ok(())
}

#[derive(Default)]
struct Findings {
    limits: Limits,
    summary: Summary,
    omissions: Omissions,
    /// `None` if the nodes do not tell their room.
    forecast: Option<Forecast>,
    /// The highest database that has a key.
    last_database: u64,
}

impl Findings {
    /// Adds the limits of the cluster that keep keys out.
    fn add_obstacles(&self, cluster: &Client, skips_unsupported: bool, obstacles: &mut Obstacles) {
        if self.last_database >= self.limits.databases && !skips_unsupported {
            let problem = format!("The source has keys in database {}, which the cluster lacks.", self.last_database);
            obstacles.add(problem, set_command(cluster, &[format!("databases={}", self.last_database + 1)]));
        }
        let Some(forecast) = &self.forecast else {
            return obstacles.add_unchecked("size", "the nodes have not told their ring and their memory");
        };
        for shortage in forecast.shortages() {
            let raise = set_command(cluster, &["maxmemory=SIZE".to_owned()]);
            obstacles.add(format!("The keys do not fit: {shortage}."), format!("{raise}, or use more or larger nodes"));
        }
    }

    /// Counts an item, and prints a line for each part of it that cannot be kept.
    fn add(&mut self, item: &Item) -> Result<(), Failure> {
        self.omissions.note_module_data(item);
        if let Item::Entry(entry) | Item::Part(entry) = item
            && let Some(value) = &entry.content.value
            && entry.expires_at.is_none_or(|time| time > WallClock::System.now())
        {
            self.last_database = self.last_database.max(entry.database);
            if let Some(forecast) = &mut self.forecast {
                forecast.add(entry, value, 1);
            }
        }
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
