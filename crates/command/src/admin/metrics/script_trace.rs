//! The commands that the scripts of an update have called, for `commandstats` and MONITOR, and how many keys it has read.
//! It also has the errors among the replies of a transaction.
//!
//! A script may run several times, and at another node than that of its client. So its trace travels with its reply, and
//! the client's node records it: once, for the run that has taken effect. The two form a RESP push, with which no reply begins.
//!
//! A trace is one string. For each command it has the length of the name in one byte, the name, and the four numbers of
//! [`Calls`] in 64 bits each, little-endian. The misses and the hits are the first two numbers of the name `+reads`,
//! which is no command for any release. The number of errors is the first one of a name such as `-WRONGTYPE`.
//! The name `+key` is followed by a key that may have expired, and its first number is the length of that.
//! A zero byte follows, and then the lines for monitors, without their times.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes};
use ringkv_base::codec::reply;
use ringkv_base::database::Database;
use ringkv_base::time::WallClock;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::catalog::table;
use crate::integer::parse_i64;

use super::statistics::Calls;
use super::{Metrics, error_code, monitor_line, nanos};

/// What stands before a trace and its reply.
const HEADER: &[u8] = b">2\r\n";
/// The name under which the keys that were read are counted.
const LOOKUPS: &str = "+reads";
/// The name that stands before a key that may have expired.
const FURTHER_KEY: &str = "+key";
/// What stands before the code of an error, in place of a name.
const ERROR_MARK: &str = "-";
/// After so many bytes of lines, further commands are only counted.
const LINES_BYTES_MAX: usize = 4 << 20;
/// Room for a command with a name of the usual length, and also for the header.
const ENTRY_BYTES: usize = 48;

/// The commands that scripts have called during one run of an update.
#[derive(Default)]
pub(crate) struct ScriptTrace {
    calls: SmallVec<[(&'static CommandSpec, Calls); 4]>,
    /// How many replies of a transaction are errors with each code.
    errors: BTreeMap<String, u64>,
    lines: Vec<u8>,
    omitted_lines: u64,
    /// How many keys were read that had no value, and how many that had one.
    pub(crate) lookups: [u64; 2],
    /// The keys in which its scripts may have found something expired, if that has an event.
    pub(crate) further_keys: Vec<Bytes>,
}

/// What a trace tells of a client, beside statistics and lines for monitors.
pub(crate) enum Finding<'a> {
    /// A script has called FLUSHALL or FLUSHDB.
    Flush(&'a CommandSpec),
    /// The reply has to wait for the events of this key.
    FurtherKey(&'a [u8]),
}

impl ScriptTrace {
    /// Counts a command that was carried out.
    pub(crate) fn add_call(&mut self, spec: &'static CommandSpec, elapsed: Duration, has_failed: bool) {
        let calls = self.calls_of(spec);
        calls.served += 1;
        calls.nanos += nanos(elapsed);
        calls.failed += u64::from(has_failed);
    }

    /// Counts a command that the script may not use.
    pub(crate) fn add_rejection(&mut self, spec: &'static CommandSpec) {
        self.calls_of(spec).rejected += 1;
    }

    /// Counts an error among the replies of a transaction. The client's node has counted the call itself.
    #[cold]
    pub(crate) fn add_error(&mut self, spec: Option<&'static CommandSpec>, reply: &[u8]) {
        *self.errors.entry(error_code(reply).to_owned()).or_default() += 1;
        if let Some(spec) = spec {
            self.calls_of(spec).failed += 1;
        }
    }

    /// Adds the line of a command for monitors, unless it is an administrative one.
    #[cold]
    pub(crate) fn add_line(&mut self, spec: &CommandSpec, database: Database, words: &[&[u8]]) {
        if spec.flags.contains(Flags::ADMIN) {
            return;
        }
        if self.lines.len() < LINES_BYTES_MAX {
            monitor_line::write_command(&mut self.lines, &format!("{} lua", database.number()), words.iter().copied());
        } else {
            self.omitted_lines += 1;
        }
    }

    fn calls_of(&mut self, spec: &'static CommandSpec) -> &mut Calls {
        let position = self.calls.iter().position(|(other, _)| other.id == spec.id).unwrap_or_else(|| {
            self.calls.push((spec, Calls::default()));
            self.calls.len() - 1
        });
        &mut self.calls[position].1
    }

    /// Puts the trace before the reply that begins at `reply_at`, unless it is empty.
    #[inline]
    pub(crate) fn attach(&self, out: &mut Vec<u8>, reply_at: usize) {
        if !self.calls.is_empty() || self.lookups != [0; 2] || !self.errors.is_empty() || !self.further_keys.is_empty()
        {
            let (trace, reply_end) = (self.encode(), out.len());
            out.reserve(ENTRY_BYTES + trace.len());
            out.extend_from_slice(HEADER);
            reply::bulk(out, &trace);
            out[reply_at..].rotate_left(reply_end - reply_at);
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut trace = Vec::with_capacity((self.calls.len() + 1) * ENTRY_BYTES + self.lines.len());
        let mut push = |name: &str, numbers: [u64; 4], key: &[u8]| {
            trace.push(name.len().try_into().expect("names of commands are short"));
            trace.extend_from_slice(name.as_bytes());
            trace.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
            trace.extend_from_slice(key);
        };
        for &(spec, Calls { served, nanos, failed, rejected }) in &self.calls {
            push(spec.name, [served, nanos, failed, rejected], b"");
        }
        if self.lookups != [0; 2] {
            push(LOOKUPS, [self.lookups[0], self.lookups[1], 0, 0], b"");
        }
        for (code, &count) in &self.errors {
            push(&[ERROR_MARK, code].concat(), [count, 0, 0, 0], b"");
        }
        for key in &self.further_keys {
            push(FURTHER_KEY, [key.len() as u64, 0, 0, 0], key);
        }
        trace.push(0);
        trace.extend_from_slice(&self.lines);
        if self.omitted_lines > 0 {
            let note = format!("... ({} more commands)", self.omitted_lines);
            monitor_line::write_command(&mut trace, "0 lua", std::iter::once(note.as_bytes()));
        }
        trace
    }

    /// Records the trace with which the reply of an update begins, if it has one. Returns where the client's reply begins.
    #[inline]
    pub(crate) fn record(reply: &[u8], metrics: &Metrics, wall: &WallClock, report: &dyn Fn(Finding<'_>)) -> usize {
        let Some((trace, rest)) = reply.strip_prefix(HEADER).and_then(split_bulk) else { return 0 };
        match record_calls(trace, metrics, report) {
            Some([]) => {}
            Some(lines) => show_lines(lines, metrics, wall.now_micros()),
            None => tracing::warn!("another node has sent a malformed trace of a script"),
        }
        reply.len() - rest.len()
    }
}

/// The content of the bulk string with which `bytes` begin, and what follows it.
fn split_bulk(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at(bytes.iter().position(|&byte| byte == b'\r')?);
    let length = parse_i64(length.strip_prefix(b"$")?)?.try_into().ok()?;
    let (content, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    Some((content, rest.strip_prefix(b"\r\n")?))
}

/// Counts the commands of a trace, as far as this release knows them, and returns its lines.
fn record_calls<'a>(mut trace: &'a [u8], metrics: &Metrics, report: &dyn Fn(Finding<'_>)) -> Option<&'a [u8]> {
    while let length @ 1.. = *trace.split_off_first()? {
        let name = trace.split_off(..usize::from(length))?;
        let mut number = || trace.try_get_u64_le().ok();
        let calls = Calls { served: number()?, nanos: number()?, failed: number()?, rejected: number()? };
        if name == LOOKUPS.as_bytes() {
            metrics.lookups.add([calls.served, calls.nanos]);
        } else if name == FURTHER_KEY.as_bytes() {
            report(Finding::FurtherKey(trace.split_off(..calls.served.try_into().ok()?)?));
        } else if let Some(code) = name.strip_prefix(ERROR_MARK.as_bytes()) {
            metrics.errors.add_several(str::from_utf8(code).ok()?, calls.served);
        } else if let Some(spec) = table::find_visible(name) {
            metrics.commands.counters(spec.id).add_calls(calls);
            if matches!(spec.id, CommandId::FlushAll | CommandId::FlushDb) && calls.served > calls.failed {
                report(Finding::Flush(spec));
            }
        }
    }
    Some(trace)
}

/// Shows the lines of a trace to the monitors, with no others between them.
#[cold]
fn show_lines(lines: &[u8], metrics: &Metrics, now_micros: u64) {
    let mut shown = Vec::new();
    for line in lines.split_inclusive(|&byte| byte == b'\n') {
        monitor_line::write_time(&mut shown, now_micros);
        shown.extend_from_slice(line);
    }
    metrics.monitors.publish(&shown);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_trace_stay_the_same() {
        let (mut trace, get, mut out) = (ScriptTrace::default(), table::lookup(b"get").unwrap(), b":1\r\n".to_vec());
        trace.add_call(get, Duration::from_nanos(7), false);
        trace.add_line(get, Database::DEFAULT, &[b"get"]);
        trace.attach(&mut out, 0);
        let numbers = [1, 7, 0, 0].map(u64::to_le_bytes);
        assert_eq!(out, [b">2\r\n$52\r\n\x03get", numbers.as_flattened(), b"\0[0 lua] \"get\"\r\n\r\n:1\r\n"].concat());
    }

    #[test]
    fn lines_have_a_limit() {
        let (mut trace, get) = (ScriptTrace::default(), table::lookup(b"get").unwrap());
        let key = vec![b'k'; LINES_BYTES_MAX / 100];
        (0..150).for_each(|_| trace.add_line(get, Database::DEFAULT, &[b"get", &key]));
        assert!(trace.encode().ends_with(b"\"... (50 more commands)\"\r\n"));
    }
}
