//! `ringkv import`: from RDB files, or from a running server.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use super::client::Client;
use super::live::{self, Link};
use super::loader::{Loader, Mode};
use super::progress::{self, Progress, bar};
use super::summary::{Omissions, keys};
use super::{ImportArguments, failure, scan};
use crate::cli::{Failure, print};
use crate::rdb::{Item, Reader};

pub(in crate::cli) fn import(arguments: &ImportArguments) -> Result<(), Failure> {
    let mode = if arguments.replace { Mode::Replace } else { Mode::Keep };
    match &arguments.path {
        Some(path) => from_files(&rdb_files(path)?, mode, arguments),
        None => from_server(mode, arguments),
    }
}

fn from_server(mode: Mode, arguments: &ImportArguments) -> Result<(), Failure> {
    let (endpoint, retry_period) = (arguments.source()?, arguments.cluster.retry_period());
    let mut source = Client::connect(vec![endpoint.clone()], retry_period)?;
    let mut cluster = arguments.cluster.connect()?;
    let is_ringkv = source.raise_read_quorum()?;
    if !arguments.scan {
        let link = if is_ringkv {
            Err("it is a node of ringkv".to_owned())
        } else {
            if mode == Mode::Keep {
                require_empty(&mut cluster)?;
            }
            Link::open(endpoint, retry_period)?
        };
        match link {
            Ok(link) => {
                return live::run(link, source, Loader::new(cluster, Mode::Mirror, arguments.skip_unsupported)?);
            }
            Err(reason) => progress::note(format!(
                "{} does not offer replication ({reason}).\nIts keys are copied once with SCAN; writes from now on may be missed.",
                source.address()
            )),
        }
    }
    let mut loader = Loader::new(cluster, mode, arguments.skip_unsupported)?;
    let outcome = scan::for_each_key(&mut source, |dumped| loader.add(dumped.decode()?)).and_then(|()| loader.flush());
    outcome.and(print(&loader.report())).and_then(|()| loader.check_eviction())
}

fn require_empty(cluster: &mut Client) -> Result<(), Failure> {
    match scan::databases(cluster)?.iter().map(|(_, size)| size).sum() {
        0 => Ok(()),
        count => Err(failure(format!(
            "the cluster holds {}, which following a server may overwrite. Add --replace to allow that, or --scan to copy only the missing keys once.",
            keys(count)
        ))),
    }
}

fn from_files(files: &[PathBuf], mode: Mode, arguments: &ImportArguments) -> Result<(), Failure> {
    let mut loader = Loader::new(arguments.cluster.connect()?, mode, arguments.skip_unsupported)?;
    let total = check(files, loader.databases, arguments.skip_unsupported)
        .map_err(|failure| with_advice(failure, "Nothing was imported."))?;
    let skipped = arguments.resume_after;
    if skipped > total {
        return Err(Failure::usage_error(format!(
            "ringkv: --resume-after {skipped}: the source has only {}",
            keys(total)
        )));
    }
    let outcome = load(files, &mut loader, skipped, total).map_err(|failure| {
        with_advice(
            failure,
            &format!("To continue, repeat the command with --resume-after {}", skipped + loader.done()),
        )
    });
    outcome.and(print(&loader.report())).and_then(|()| loader.check_eviction())
}

fn with_advice(mut failure: Failure, advice: &str) -> Failure {
    failure.message.extend(["\n", advice]);
    failure
}

/// Reads the files before anything is written, since their checksums come last. Returns the number of keys.
fn check(files: &[PathBuf], databases: u64, skips_unsupported: bool) -> Result<u64, Failure> {
    let (mut progress, mut omissions, mut count) = (Progress::new(), Omissions::default(), 0);
    for_each_item(files, |item| {
        omissions.inspect(&item, databases);
        count += u64::from(matches!(item, Item::Entry(_)));
        progress.show(|| format!("Checking: {}", keys(count)));
        Ok(())
    })?;
    omissions.check(skips_unsupported).map(|()| count)
}

fn load(files: &[PathBuf], loader: &mut Loader, skipped: u64, total: u64) -> Result<(), Failure> {
    let (mut progress, mut to_skip) = (Progress::new(), skipped);
    for_each_item(files, |item| {
        let done = skipped + loader.done();
        progress.show(|| format!("Importing {} {} done", bar(done, total), keys(done)));
        if to_skip > 0 && matches!(item, Item::Entry(_)) {
            to_skip -= 1;
            return Ok(());
        }
        loader.add(item)
    })?;
    loader.flush()
}

fn for_each_item(files: &[PathBuf], mut visit: impl FnMut(Item) -> Result<(), Failure>) -> Result<(), Failure> {
    for path in files {
        let mut file = BufReader::new(File::open(path).map_err(|error| unusable(path, error))?);
        let mut reader = Reader::new(&mut file).map_err(|error| unusable(path, error))?;
        while let Some(item) =
            reader.next_item().map_err(|error| unusable(path, format!("{error} (at byte {})", reader.position())))?
        {
            visit(item)?;
        }
        if file.fill_buf().map_err(|error| unusable(path, error))?.starts_with(b"*") {
            return Err(unusable(path, "this is an append-only file; let redis-server load it, and SAVE"));
        }
    }
    Ok(())
}

/// The file itself, or the RDB files of a directory in the order of their names.
fn rdb_files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let metadata = fs::metadata(path).map_err(|error| unusable(path, error))?;
    if metadata.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    if !metadata.is_dir() {
        return Err(unusable(path, "the data are read twice, so save them in a regular file first"));
    }
    let files: io::Result<Vec<_>> =
        fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files = files.map_err(|error| unusable(path, error))?;
    if files.iter().any(|file| file.extension() == Some("aof".as_ref())) {
        return Err(unusable(path, "append-only files cannot be imported; let redis-server SAVE, and name that file"));
    }
    files.retain(|file| file.extension() == Some("rdb".as_ref()));
    if files.is_empty() {
        return Err(unusable(path, "there is no .rdb file in this directory"));
    }
    files.sort();
    Ok(files)
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> Failure {
    failure(format!("{}: {reason}", path.display()))
}
