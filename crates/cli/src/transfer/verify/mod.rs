//! `ringkv verify`: compares all keys of running servers with those of the cluster.
//!
//! One pass lists the keys of the source and reads each at both sides. A second one lists those of the cluster, and
//! asks the source whether it has them. Only the keys that seem to differ are remembered, so memory does not grow with
//! the data.

mod judge;
mod sides;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::progress::{Progress, Warnings, bar};
use super::scan::{Scan, next_page};
use super::source::Sources;
use super::summary::keys;
use super::{VerifyArguments, failure};
use crate::{Failure, print};

use super::name_list::NameList;
use judge::{Difference, Suspect, Verdict};
use sides::{Side, Sides};

/// With so many suspects, the listing waits until they are judged.
const SUSPECTS_MAX: usize = 50_000;
/// How many suspects are read at a time.
const PAGE_KEYS: usize = 256;
/// The pause between two looks at the suspects.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn verify(arguments: &VerifyArguments, config: Option<&Path>) -> Result<(), Failure> {
    let target = arguments.cluster.target(config)?;
    let warnings = Warnings::default();
    let sources = Sources::find(&arguments.source, target.retry_period, &warnings)?;
    let mut comparison = Comparison {
        sides: Sides::new(sources.servers, target.connect()?)?,
        suspects: Vec::new(),
        report: NameList::new(&arguments.differences, "--differences"),
        progress: Progress::new(),
    };
    let outcome = comparison.run(&warnings);
    drop(comparison.progress);
    warnings.repeat();
    let compared = outcome?;
    if let Some(mut summary) = comparison.report.finish()? {
        if comparison.report.has(Difference::Changing) {
            summary += "\nTo compare the keys that keep changing, stop their writers and verify again.";
        }
        return Err(failure(format!("the source and the cluster differ in {summary}")));
    }
    if warnings.is_incomplete() {
        return Err(failure("no key differs, but not all may have been compared, as the warnings say"));
    }
    print(&format!("The source and the cluster are equal: {}\n", keys(compared)))
}

struct Comparison<'a> {
    sides: Sides,
    /// The keys that have differed at their first look, in the order of their listing.
    suspects: Vec<Suspect>,
    report: NameList<'a, Difference>,
    progress: Progress,
}

impl Comparison<'_> {
    /// Returns how many keys the source has listed.
    fn run(&mut self, warnings: &Warnings) -> Result<u64, Failure> {
        let mut listings = Vec::new();
        let mut total = 0;
        for side in self.sides.all() {
            let scan = Scan::new(self.sides.client(side), warnings)?;
            total += scan.total();
            listings.extend(scan.used_databases().into_iter().map(|database| (side, database)));
        }
        let mut listed = 0;
        let mut compared = 0;
        for (side, database) in listings {
            let mut cursor = b"0".to_vec();
            loop {
                let mut names = next_page(self.sides.client(side), database, &mut cursor, None)?;
                listed += names.len() as u64;
                match side {
                    Side::Source(_) => compared += names.len() as u64,
                    Side::Cluster => names = self.sides.absent_at_source(database, &names)?,
                }
                self.compare(database, names)?;
                self.progress.show(|| format!("Comparing {} {}", bar(listed, total), keys(compared)));
                if cursor == b"0" {
                    break;
                }
            }
        }
        self.judge_suspects()?;
        self.sides.check_unchanged()?;
        Ok(compared)
    }

    /// Takes the first look at these keys.
    fn compare(&mut self, database: u64, names: Vec<Vec<u8>>) -> Result<(), Failure> {
        let looks = self.sides.look(database, &names)?;
        let now = Instant::now();
        let differing = names.into_iter().zip(looks).filter(|(_, look)| look.difference().is_some());
        self.suspects.extend(differing.map(|(name, look)| Suspect::new(database, name, look, now)));
        if self.suspects.len() >= SUSPECTS_MAX { self.judge_suspects() } else { Ok(()) }
    }

    /// Looks at the suspects again and again, until each has a verdict. A write may have been on its way.
    fn judge_suspects(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        while !self.suspects.is_empty() {
            let count = self.suspects.len() as u64;
            self.progress.show(|| format!("Looking again at {}", keys(count)));
            thread::sleep(LOOK_INTERVAL);
            let mut looks = Vec::new();
            let of_databases = self.suspects.chunk_by(|one, next| one.database == next.database);
            for page in of_databases.flat_map(|suspects| suspects.chunks(PAGE_KEYS)) {
                let names: Vec<_> = page.iter().map(|suspect| suspect.name.clone()).collect();
                let looked_at = Instant::now();
                looks.extend(self.sides.look(page[0].database, &names)?.into_iter().map(|look| (look, looked_at)));
            }
            for (mut suspect, (look, looked_at)) in std::mem::take(&mut self.suspects).into_iter().zip(looks) {
                match suspect.judge(look, began, looked_at) {
                    Verdict::Equal => {}
                    Verdict::Differs(difference) => self.report.add(suspect.database, &suspect.name, difference)?,
                    Verdict::LookAgain => self.suspects.push(suspect),
                }
            }
        }
        Ok(())
    }
}
