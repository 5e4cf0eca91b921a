//! The import from running servers: one, or all masters of a Redis Cluster.
//!
//! A master drops a replica that does not read or acknowledge, so no shard can wait for another. Each has a thread, which
//! copies its keys and then follows its writes. The first thread that fails ends the import.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::client::{Client, Target};
use super::durability::{Durability, Writes};
use super::eviction::EvictionCounts;
use super::import_lock::ImportLock;
use super::live::{self, Link, Position};
use super::loader::{Loader, Mode};
use super::progress::{self, Progress, Warnings, bar};
use super::signals::watch_signals;
use super::source::{Source, Sources};
use super::summary::{Omissions, Summary, keys};
use super::{ImportArguments, failure, scan, with_advice};
use crate::{Failure, print};

/// How often the threads are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the nodes are looked at, to tell a rolling restart from one of several nodes at once.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
const WRITES_MAY_BE_LOST: &str = "nodes of the cluster have restarted together, and may have lost writes that the source does not send again; \
    empty the cluster, and repeat the command";

pub(super) fn import(arguments: &ImportArguments, target: &Target, warnings: &Warnings) -> Result<(), Failure> {
    let mut sources = Sources::find(&arguments.source, target.retry_period, warnings)?;
    arguments.require_complete(warnings).map_err(|failure| with_advice(failure, "Nothing was imported."))?;
    if !arguments.skip_unsupported {
        let mut omissions = Omissions::default();
        sources.servers.iter_mut().try_for_each(|source| source.check_types(&mut omissions))?;
        omissions.check(false).map_err(|failure| with_advice(failure, "Nothing was imported."))?;
    }
    ImportLock::hold(target, warnings, |lock| copy_and_follow(sources, arguments, (target, lock), warnings))
}

/// Releases the lock between the two stages, so that the keys can be checked before the clients switch over.
fn copy_and_follow(
    Sources { servers, lacks_shards }: Sources,
    arguments: &ImportArguments,
    (target, lock): (&Target, &mut ImportLock),
    warnings: &Warnings,
) -> Result<(), Failure> {
    let mode = arguments.mode();
    let count = servers.len();
    if !arguments.scan && mode == Mode::Keep && !servers.iter().any(Source::is_ringkv) {
        require_empty(&mut lock.target.connect()?)?;
    }
    let evictions = EvictionCounts::of(target)?;
    let mut durability = Durability::watch(target)?;
    let job = Job {
        target: lock.target.clone(),
        mode,
        wants_replication: !arguments.scan,
        skips_unsupported: arguments.skip_unsupported,
        is_one_of_several: count > 1,
        is_stopping: Arc::default(),
        warnings: warnings.clone(),
    };
    let mut workers =
        servers.into_iter().map(|source| Worker::spawn(job.clone(), source)).collect::<Result<Vec<_>, _>>()?;

    let copied = wait(&mut workers, &mut durability, Stage::Copied, copy_progress)?;
    if copied.followed == 0 {
        require_durable(&mut durability)?;
    }
    lock.release()?;
    print(&format!("Imported {}{}", copied.summary, copied.omissions.report()))?;
    arguments.require_complete(warnings)?;
    if copied.followed > 0 {
        watch_signals(job.is_stopping, "Importing").map_err(failure)?;
        progress::note("Following the source. To switch over, stop its writers and press Ctrl-C.");
    }
    let ended = wait(&mut workers, &mut durability, Stage::Ended, follow_progress)?;
    if ended.followed > 0 {
        require_durable(&mut durability)?;
        let Position { offset, replayed, copied, .. } = ended.position;
        let place = if count == 1 { format!(" at offset {offset},") } else { String::new() };
        let omissions = ended.omissions.report();
        print(&format!(
            "Stopped{place} after replaying {replayed} commands and copying {}\n{omissions}",
            keys(copied)
        ))?;
    }
    if ended.has_more_writes {
        return Err(failure("the source still takes writes, and those after the signal were not imported"));
    }
    evictions.check(target)?;
    arguments.require_complete(warnings)?;
    match (ended.followed == count && !warnings.is_incomplete(), lacks_shards) {
        (true, false) => print("The cluster has every write of the source\n"),
        (true, true) => {
            print("The cluster has every write of the source, which is only one shard of a Redis Cluster\n")
        }
        (false, _) => Ok(()),
    }
}

fn require_durable(durability: &mut Durability) -> Result<(), Failure> {
    if durability.sync()? { Ok(()) } else { Err(failure(WRITES_MAY_BE_LOST)) }
}

fn require_empty(cluster: &mut Client) -> Result<(), Failure> {
    match scan::count_keys(cluster)? {
        0 => Ok(()),
        count => Err(failure(format!(
            "the cluster holds {}, which following a server may overwrite. Add --replace to allow that, or --scan to copy only the missing keys once.",
            keys(count)
        ))),
    }
}

/// Returns the sum of the workers' states when all have reached `stage`, and shows their progress until then.
fn wait(
    workers: &mut [Worker],
    durability: &mut Durability,
    stage: Stage,
    line: fn(&State) -> String,
) -> Result<State, Failure> {
    let mut progress = Progress::new();
    let mut looked_at = Instant::now();
    loop {
        workers.iter_mut().try_for_each(Worker::check)?;
        let mut sum = State { stage, ..State::default() };
        for worker in &*workers {
            sum.merge(&worker.state.lock());
        }
        if sum.stage == stage {
            return Ok(sum);
        }
        if looked_at.elapsed() >= RESTART_INTERVAL {
            if durability.look()? == Writes::MayBeLost {
                return Err(failure(WRITES_MAY_BE_LOST));
            }
            looked_at = Instant::now();
        }
        progress.show(|| line(&sum));
        thread::sleep(POLL_INTERVAL);
    }
}

fn copy_progress(&State { keys_done, keys_total, .. }: &State) -> String {
    match keys_total {
        0 => format!("Loading the snapshot: {}", keys(keys_done)),
        _ => format!("Copying {} {}", bar(keys_done, keys_total), keys(keys_done)),
    }
}

fn follow_progress(&State { position: Position { lag, replayed, copied, .. }, .. }: &State) -> String {
    format!("Lag: {lag} bytes; {replayed} commands replayed, {} copied", keys(copied))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
enum Stage {
    #[default]
    Copying,
    Copied,
    Ended,
}

/// How far the import from one server has come, or the sum of several.
#[derive(Default, Debug)]
struct State {
    stage: Stage,
    keys_done: u64,
    /// An estimate; 0 for a snapshot.
    keys_total: u64,
    summary: Summary,
    omissions: Omissions,
    /// How many servers are followed after the copy.
    followed: usize,
    position: Position,
    has_more_writes: bool,
}

impl State {
    fn merge(&mut self, other: &Self) {
        self.stage = self.stage.min(other.stage);
        self.keys_done += other.keys_done;
        self.keys_total += other.keys_total;
        self.summary.merge(&other.summary);
        self.omissions.merge(&other.omissions);
        self.followed += other.followed;
        self.position.offset = self.position.offset.max(other.position.offset);
        self.position.lag = self.position.lag.saturating_add(other.position.lag);
        self.position.replayed += other.position.replayed;
        self.position.copied += other.position.copied;
        self.has_more_writes |= other.has_more_writes;
    }
}

/// The thread of one server. If another one fails, it ends with the process.
struct Worker {
    state: Arc<Mutex<State>>,
    /// `None` once it has ended well.
    thread: Option<JoinHandle<Result<(), Failure>>>,
}

impl Worker {
    fn spawn(job: Job, mut source: Source) -> Result<Self, Failure> {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let work = move || {
            job.run(&mut source, &shared).map_err(|failure| match job.is_one_of_several {
                true => with_advice(failure, &format!("This was at the shard of {}.", source.client.address())),
                false => failure,
            })
        };
        Ok(Self { state, thread: Some(thread::Builder::new().spawn(work).map_err(failure)?) })
    }

    /// Fails if the thread has failed.
    fn check(&mut self) -> Result<(), Failure> {
        let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) else { return Ok(()) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// What each thread has to do.
#[derive(Clone)]
struct Job {
    target: Target,
    mode: Mode,
    wants_replication: bool,
    skips_unsupported: bool,
    is_one_of_several: bool,
    is_stopping: Arc<AtomicBool>,
    warnings: Warnings,
}

impl Job {
    fn run(&self, source: &mut Source, state: &Mutex<State>) -> Result<(), Failure> {
        let (mut loader, link) = self.copy(source, state)?;
        {
            let mut state = state.lock();
            (state.summary, state.omissions) = (loader.summary.clone(), loader.omissions.clone());
            (state.stage, state.followed) = (Stage::Copied, link.is_some().into());
        }
        let mut has_more_writes = false;
        if let Some(link) = link {
            let (signals, report) = ((&*self.is_stopping, &self.warnings), |position| state.lock().position = position);
            has_more_writes = live::follow(link, &mut source.client, &mut loader, signals, report)?;
        }
        source.check_unchanged()?;
        let mut state = state.lock();
        (state.stage, state.omissions, state.has_more_writes) = (Stage::Ended, loader.omissions, has_more_writes);
        Ok(())
    }

    /// Copies the keys from a snapshot, which a link follows, or else with SCAN.
    fn copy(&self, source: &mut Source, state: &Mutex<State>) -> Result<(Loader, Option<Link>), Failure> {
        let snapshot = if self.wants_replication { source.request_snapshot()? } else { None };
        // They are read when the snapshot has begun, so the link tells of each later change.
        let indexes = snapshot.is_some().then(|| source.indexes()).transpose()?;
        let mode = if snapshot.is_some() { Mode::Mirror } else { self.mode };
        let mut loader = Loader::new(self.target.connect()?, mode, self.skips_unsupported)?;
        let mut add = |item, total| {
            loader.add(item)?;
            let mut state = state.lock();
            (state.keys_done, state.keys_total) = (loader.done(), total);
            Ok(())
        };
        let read = match snapshot {
            Some(snapshot) => {
                let added = indexes.into_iter().flatten().try_for_each(|index| add(index, 0));
                added.and_then(|()| snapshot.read(|item| add(item, 0)).map(Some))
            }
            None => source.copy_once(!self.wants_replication, &mut add).map(|()| None),
        };
        match read.and_then(|link| loader.flush().map(|()| link)) {
            Ok(link) => Ok((loader, link)),
            Err(failure) if self.is_one_of_several => Err(failure),
            Err(failure) => print(&loader.report()).and(Err(failure)),
        }
    }
}
