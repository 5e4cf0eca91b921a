//! The files that lead to a moment. All are checked before any is applied.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ringkv_base::rdb::Item;
use ringkv_base::time::UnixMs;

use super::files::{self, Batch, Checked, Fetched};
use super::points::{GAP_MS, Point};
use crate::Failure;
use crate::transfer::backup::file;
use crate::transfer::backup::increment::{self, Definitions, FileId};
use crate::transfer::backup::names::{IncrementName, Name, show_time};
use crate::transfer::backup::setup::{self, Setup};
use crate::transfer::backup::store::Store;
use crate::transfer::files::Files;
use crate::transfer::progress::{Progress, Warnings, bar};
use crate::transfer::summary::{Omissions, keys};
use crate::transfer::{failure, reason_of};

/// A rejected increment is fetched again after this time, since a sound file may have replaced it.
const REJECTION_TIME: Duration = Duration::from_mins(10);

/// The increments that could not be added to a route. A standby remembers them, or it would fetch them with each look at the store.
#[derive(Default)]
pub(in crate::transfer::backup) struct Rejections(RefCell<Vec<Rejection>>);

struct Rejection {
    /// The file behind which it was tried.
    after: FileId,
    place: String,
    obstacle: String,
    at: Instant,
}

/// What the items of a file add up to.
#[derive(Default)]
struct Contents {
    keys: u64,
    definitions: Definitions,
    omissions: Omissions,
}

impl Contents {
    fn add(&mut self, item: Item) -> Result<(), Failure> {
        self.omissions.inspect(&item, u64::MAX);
        match item {
            Item::Entry(_) => self.keys += 1,
            Item::Library(source) => self.definitions.libraries.push(source),
            Item::Index(index) => self.definitions.indexes.push(index),
            Item::Part(_) | Item::Unsupported(_) => {}
        }
        self.omissions.check(false)
    }
}

pub(in crate::transfer::backup) struct Route {
    /// With it, the route begins at an empty cluster.
    pub(in crate::transfer::backup) base: Option<Checked>,
    pub(in crate::transfer::backup) increments: Vec<Checked>,
    /// Those at its end, unless they are the same as at its start.
    pub(in crate::transfer::backup) definitions: Option<Definitions>,
    /// The last file, and the backup that it belongs to.
    pub(in crate::transfer::backup) end: FileId,
    pub(in crate::transfer::backup) backup: Name,
    /// Why it ends early, if it does.
    pub(in crate::transfer::backup) obstacle: Option<String>,
}

impl Route {
    /// A route without files, for a cluster that has the moment of `end`.
    pub(in crate::transfer::backup) fn at(backup: Name, end: FileId) -> Self {
        Self { base: None, increments: Vec::new(), definitions: None, end, backup, obstacle: None }
    }

    /// The route from an empty cluster to `point`.
    pub(in crate::transfer::backup) fn from_base(
        store: &Store,
        point: &Point,
        with_setup: bool,
    ) -> Result<Self, Failure> {
        let fetched = store.fetch(&point.base, &[file::NAME, setup::FILE].map(String::from))?;
        let mut route = Self::of_directory(fetched, point.base.clone(), with_setup)?;
        if point.increment.is_some() {
            route.extend(store, &point.base, point.time(), &Rejections::default())?;
        }
        Ok(route)
    }

    /// The route that consists of the backup in a directory.
    pub(super) fn of_directory(fetched: Fetched, name: Name, with_setup: bool) -> Result<Self, Failure> {
        let (directory, _) = &fetched;
        let path = directory.join(file::NAME);
        let (mut progress, mut contents) = (Progress::new(), Contents::default());
        contents.definitions.setup = if with_setup { Setup::load(directory)? } else { None };
        Files::find(&path, &Warnings::default())?.for_each_item(&mut |item| {
            progress.show(|| format!("Checking: {}", keys(contents.keys)));
            contents.add(item)
        })?;
        let Contents { keys, definitions, .. } = contents;
        let end = FileId::of(&path, name.time)?;
        Ok(Self {
            base: Some(Checked {
                batch: Rc::new(Batch::Kept(fetched)),
                name: file::NAME.to_owned(),
                id: end,
                is_base: true,
                keys,
            }),
            definitions: Some(definitions),
            ..Self::at(name, end)
        })
    }

    pub(in crate::transfer::backup) fn time(&self) -> UnixMs {
        UnixMs(self.end.time)
    }

    /// Adds the later increments of a backup up to a time, as far as they are sound and follow each other.
    pub(in crate::transfer::backup) fn extend(
        &mut self,
        store: &Store,
        backup: &Name,
        until: UnixMs,
        rejections: &Rejections,
    ) -> Result<(), Failure> {
        let mut names = store.increments(backup, UnixMs(self.end.time + 1)..=until)?;
        let Some(first) = names.first().map(|name| store.locate(backup, &name.to_string())) else { return Ok(()) };
        let mut rejected = rejections.0.borrow_mut();
        rejected.retain(|rejection| rejection.after == self.end);
        if let Some(position) = rejected.iter().position(|rejection| rejection.place == first) {
            if rejected[position].at.elapsed() < REJECTION_TIME {
                self.obstacle = Some(rejected[position].obstacle.clone());
                return Ok(());
            }
            rejected.swap_remove(position);
            names.truncate(1);
        }
        let mut progress = Progress::new();
        let mut done = 0;
        for (count, is_kept) in files::batches(store, backup, &names)? {
            let files: Vec<String> = names[done..][..count].iter().map(IncrementName::to_string).collect();
            let fetched = store.fetch(backup, &files)?;
            let directory = fetched.0.clone();
            let batch = Rc::new(match is_kept {
                true => Batch::Kept(fetched),
                false => Batch::Dropped { store: store.clone(), backup: backup.clone(), files },
            });
            for name in &names[done..][..count] {
                progress.show(|| format!("Checking {} {done} increments", bar(done as u64, names.len() as u64)));
                if let Err(failure) = self.add(&batch, &directory, *name) {
                    let place = store.locate(backup, &name.to_string());
                    let obstacle = format!("{place}: {}", reason_of(&failure));
                    self.obstacle = Some(obstacle.clone());
                    rejected.push(Rejection { after: self.end, place, obstacle, at: Instant::now() });
                    return Ok(());
                }
                self.backup.clone_from(backup);
                self.obstacle = None;
                done += 1;
            }
        }
        Ok(())
    }

    /// Checks an increment of a batch that is in `directory` now, and adds it.
    fn add(&mut self, batch: &Rc<Batch>, directory: &Path, name: IncrementName) -> Result<(), Failure> {
        let path = directory.join(name.to_string());
        let mut contents = Contents::default();
        let header = increment::read_file(&path, &mut |item| contents.add(item))?;
        let Contents { keys, definitions, .. } = contents;
        if header.time != name.time.0 {
            return Err(failure("it is of another time than its name says"));
        } else if !header.follows.contains(&self.end) {
            return Err(failure("the file before it is missing, or was replaced"));
        }
        self.end = FileId::of(&path, name.time)?;
        if header.has_definitions {
            self.definitions = Some(Definitions { setup: header.setup, ..definitions });
        }
        self.increments.push(Checked {
            batch: Rc::clone(batch),
            name: name.to_string(),
            id: self.end,
            is_base: false,
            keys,
        });
        Ok(())
    }

    /// Fails unless it ends at `point`, and no later file up to `at` is known to be missing.
    pub(in crate::transfer::backup) fn require(
        &self,
        store: &Store,
        point: &Point,
        at: Option<UnixMs>,
    ) -> Result<(), Failure> {
        let obstacle = match at {
            _ if self.time() != point.time() => {
                Some(self.obstacle.clone().unwrap_or_else(|| "files have just been deleted".to_owned()))
            }
            Some(at) => {
                self.missing_time(store, at)?.map(|time| format!("the increment of {} is missing", show_time(time)))
            }
            None => None,
        };
        obstacle.map_or(Ok(()), |obstacle| {
            Err(failure(format!(
                "{obstacle}. The last time that can be reached before it is {}; give that to --at",
                show_time(self.time())
            )))
        })
    }

    /// Only the first increment after `at` can tell of a file that is missing behind the end.
    fn missing_time(&self, store: &Store, at: UnixMs) -> Result<Option<UnixMs>, Failure> {
        let later = store.increments(&self.backup, UnixMs(at.0 + 1)..=UnixMs(at.0 + GAP_MS))?;
        let Some(next) = later.first().map(IncrementName::to_string) else { return Ok(None) };
        let (directory, _stage) = store.fetch(&self.backup, std::slice::from_ref(&next))?;
        // A damaged file behind the wanted time is no reason to refuse.
        let header = increment::read_file(&directory.join(next), &mut |_| Ok(())).ok();
        let before = header.and_then(|header| header.follows.first().copied());
        Ok(before.map(|id| UnixMs(id.time)).filter(|&time| self.time() < time && time <= at))
    }
}
