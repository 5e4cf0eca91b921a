//! The source of the expected replies: a real server, or a recording of one, so that the comparisons run on any machine.
//!
//! Tests use the recordings by default. With `RINGKV_REFERENCE=live` they use the servers, and with `RINGKV_REFERENCE=record` they
//! also write the recordings anew.
//!
//! A file in `tests/nodes/recordings` begins with its Unix time. Each further line has the name of a case and its replies, separated
//! by tabs and quoted as in `case.rs`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use ringkv_base::time::WallClock;

use super::case;
use crate::harness::Requirement;

const REMEDY: &str = "record it: RINGKV_REFERENCE=record scripts/test.sh live-conformance";
/// The name of a case has so many characters of its text, and a hash of all.
const NAME_CHARS: usize = 40;
/// A letter that is repeated so often is written with its count.
const RUN_BYTES_MIN: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Replay,
    Live,
    Record,
}

impl Mode {
    pub(crate) fn from_environment() -> Self {
        match env::var("RINGKV_REFERENCE").as_deref() {
            Err(_) => Self::Replay,
            Ok("live") => Self::Live,
            Ok("record") if env::var_os("RINGKV_CASES").is_none() => Self::Record,
            Ok("record") => panic!("a recording needs all cases: unset RINGKV_CASES"),
            Ok(other) => panic!("RINGKV_REFERENCE is 'live' or 'record', not '{other}'"),
        }
    }
}

/// A running server `S`, or its recording.
pub(crate) struct Reference<S> {
    server: Option<S>,
    mode: Mode,
    path: PathBuf,
    cases: BTreeMap<String, Vec<Vec<u8>>>,
    /// The name of the present case, and how many of its replies were replayed.
    case: String,
    replayed: usize,
    /// How long ago the replies were given.
    pub(crate) age_seconds: i64,
}

impl<S> Reference<S> {
    /// Reads the recording `name`, or calls `start`, which may run `program`.
    pub(crate) fn open(name: &str, mode: Mode, program: Requirement, start: impl FnOnce() -> S) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("nodes/recordings/{name}.txt"));
        let (server, (age_seconds, cases)) = if mode == Mode::Replay {
            (None, read(&path))
        } else {
            assert!(Requirement::declare(&[program]), "a live comparison needs its server");
            (Some(start()), Default::default())
        };
        Self { server, mode, path, cases, case: String::new(), replayed: 0, age_seconds }
    }

    /// Begins the case with this text.
    pub(crate) fn begin(&mut self, text: &str) {
        let start: String = text.escape_default().take(NAME_CHARS).collect();
        self.case = format!("{start} #{:08x}", crc32c::crc32c(text.as_bytes()));
        self.replayed = 0;
        if self.mode == Mode::Record {
            self.cases.remove(&self.case);
        }
    }

    /// Does something to a running server that has no reply to compare.
    pub(crate) fn prepare(&mut self, action: impl FnOnce(&mut S)) {
        if let Some(server) = &mut self.server {
            action(server);
        }
    }

    /// The next reply of the present case: what `ask` gets from the server, or what it got when it was recorded.
    pub(crate) fn reply(&mut self, ask: impl FnOnce(&mut S) -> io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
        let Some(server) = &mut self.server else {
            let reply = self.cases.get(&self.case).and_then(|replies| replies.get(self.replayed)).cloned();
            self.replayed += 1;
            return reply.ok_or_else(|| io::Error::other(format!("'{}' lacks a reply; {REMEDY}", self.case)));
        };
        let reply = ask(server)?;
        if self.mode == Mode::Record {
            self.cases.entry(self.case.clone()).or_default().push(reply.clone());
        }
        Ok(reply)
    }

    /// A case with a single reply, which is text.
    pub(crate) fn text(&mut self, case: &str, ask: impl FnOnce(&mut S) -> String) -> String {
        self.begin(case);
        String::from_utf8(self.reply(|server| Ok(ask(server).into_bytes())).unwrap()).unwrap()
    }
}

impl<S> Drop for Reference<S> {
    fn drop(&mut self) {
        // A test that fails has not asked for all replies.
        if self.mode != Mode::Record || std::thread::panicking() {
            return;
        }
        let mut text = format!("{}\n", now_seconds());
        for (name, replies) in &self.cases {
            let replies: Vec<_> = replies.iter().map(|reply| quote(reply)).collect();
            writeln!(text, "{name}\t{}", replies.join("\t")).unwrap();
        }
        fs::write(&self.path, text).unwrap();
    }
}

fn now_seconds() -> i64 {
    i64::try_from(WallClock::System.now().0 / 1000).unwrap()
}

/// The age of a recording, and the replies of its cases.
fn read(path: &Path) -> (i64, BTreeMap<String, Vec<Vec<u8>>>) {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}; {REMEDY}", path.display()));
    let mut lines = text.lines();
    let recorded_at: i64 = lines.next().and_then(|line| line.parse().ok()).expect("it begins with its time");
    let parse = |line: &str| {
        let (name, replies) = line.split_once('\t').expect("each case has a reply");
        (name.to_owned(), replies.split('\t').map(|reply| case::reply(reply).unwrap()).collect())
    };
    (now_seconds() - recorded_at, lines.map(parse).collect())
}

fn quote(bytes: &[u8]) -> String {
    let mut text = String::new();
    for run in bytes.chunk_by(u8::eq) {
        if run.len() >= RUN_BYTES_MIN && run[0].is_ascii_alphanumeric() {
            write!(text, "\"<{}*{}>\"", run.len(), char::from(run[0])).unwrap();
        } else if run[0] == b'\'' {
            text.push_str(&"'".repeat(run.len()));
        } else {
            write!(text, "{}", run.escape_ascii()).unwrap();
        }
    }
    format!("\"{text}\"")
}

#[test]
fn a_recording_keeps_any_bytes() {
    let runs = (0..=u8::MAX).flat_map(|byte| [byte; RUN_BYTES_MIN]).collect();
    for bytes in [Vec::new(), (0..=u8::MAX).collect(), runs, b"\\' <3*a> | #".to_vec()] {
        assert!(!quote(&bytes).contains(['\t', '\r', '\n']));
        assert_eq!(case::reply(&quote(&bytes)), Ok(bytes));
    }
}
