//! The slow log: the last commands whose clients waited long. LATENCY shows such commands, too, from a threshold of its own.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::Request;
use ringkv_base::time::UnixMs;

use crate::admin::client::registry::Client;
use crate::catalog::spec::CommandSpec;

use super::latency_spikes::LatencySpikes;
use super::redaction::redact_arg;

/// Limit of an entry's arguments. The last ones may say how many are missing.
const ARGS_MAX: usize = 32;
/// Most bytes that an entry keeps of an argument.
const ARG_BYTES_MAX: usize = 128;

/// The last slow commands, newest first, and the threshold for being slow.
#[derive(Debug)]
pub struct SlowLog {
    slower_than_micros: AtomicI64,
    spike_millis: AtomicU64,
    /// The lower of the two thresholds in nanoseconds, so that a fast command needs one comparison; never reached if nothing is slow.
    threshold_nanos: AtomicU64,
    len_max: AtomicU64,
    log: Mutex<Log>,
}

#[derive(Debug, Default)]
struct Log {
    entries: VecDeque<SlowCommand>,
    next_id: u64,
    spikes: LatencySpikes,
}

/// One slow command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlowCommand {
    /// Unique in this incarnation of the node, and increasing.
    pub(crate) id: u64,
    /// When the command ended.
    pub(crate) at: UnixMs,
    pub(crate) took: Duration,
    /// The command's words, shortened.
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) address: String,
    pub(crate) client_name: String,
}

impl Default for SlowLog {
    /// With the defaults of Redis.
    fn default() -> Self {
        let log = Self {
            slower_than_micros: AtomicI64::default(),
            spike_millis: AtomicU64::default(),
            threshold_nanos: AtomicU64::default(),
            len_max: AtomicU64::new(128),
            log: Mutex::default(),
        };
        log.set_slower_than(Self::SLOWER_THAN_DEFAULT.subsec_micros().into());
        log
    }
}

impl SlowLog {
    /// As in Redis.
    pub(crate) const SLOWER_THAN_DEFAULT: Duration = Duration::from_millis(10);

    /// `slowlog-log-slower-than`: commands that take this many microseconds or more are slow; if negative, none are.
    #[must_use]
    pub(crate) fn slower_than(&self) -> i64 {
        self.slower_than_micros.load(Ordering::Relaxed)
    }

    /// Sets `slowlog-log-slower-than`.
    pub(crate) fn set_slower_than(&self, micros: i64) {
        self.slower_than_micros.store(micros, Ordering::Relaxed);
        self.update_threshold();
    }

    /// `latency-monitor-threshold`: commands that take this many milliseconds or more are spikes; if 0, none are.
    pub(crate) fn spike_millis(&self) -> u64 {
        self.spike_millis.load(Ordering::Relaxed)
    }

    pub(crate) fn set_spike_millis(&self, millis: u64) {
        self.spike_millis.store(millis, Ordering::Relaxed);
        self.update_threshold();
    }

    /// The thresholds of the log and of spikes.
    fn thresholds(&self) -> [Duration; 2] {
        let of_log = u64::try_from(self.slower_than()).map_or(Duration::MAX, Duration::from_micros);
        let of_spikes =
            Some(self.spike_millis()).filter(|&millis| millis > 0).map_or(Duration::MAX, Duration::from_millis);
        [of_log, of_spikes]
    }

    fn update_threshold(&self) {
        let [of_log, of_spikes] = self.thresholds();
        self.threshold_nanos.store(super::nanos(of_log.min(of_spikes)), Ordering::Relaxed);
    }

    pub(crate) fn spikes(&self) -> LatencySpikes {
        self.log.lock().spikes.clone()
    }

    /// Forgets the spikes, and returns whether there were any.
    pub(crate) fn reset_spikes(&self) -> bool {
        !std::mem::take(&mut self.log.lock().spikes).history.is_empty()
    }

    /// `slowlog-max-len`: how many commands are kept.
    #[must_use]
    pub(crate) fn len_max(&self) -> u64 {
        self.len_max.load(Ordering::Relaxed)
    }

    /// Sets `slowlog-max-len`. The log is cut to it when the next entry is added, as in Redis.
    pub(crate) fn set_len_max(&self, commands: u64) {
        self.len_max.store(commands, Ordering::Relaxed);
    }

    pub fn is_slow(&self, took: Duration) -> bool {
        took.as_nanos() >= u128::from(self.threshold_nanos.load(Ordering::Relaxed))
    }

    /// Adds a slow request of `client`; `others` is the number of other commands in its batch, and `note` a last word.
    pub(crate) fn add(
        &self,
        (spec, request): (&CommandSpec, &Request<'_>),
        (others, note): (u64, Option<String>),
        client: &Client,
        took: Duration,
        at: UnixMs,
    ) {
        let [of_log, of_spikes] = self.thresholds();
        if took >= of_spikes {
            self.log.lock().spikes.add(took, at);
        }
        if took < of_log {
            return;
        }
        let args = shortened(spec, request, others, note);
        let (address, client_name) = (client.address.clone(), client.info().name);
        let len_max = usize::try_from(self.len_max()).unwrap_or(usize::MAX);
        let mut log = self.log.lock();
        let id = log.next_id;
        log.next_id += 1;
        log.entries.push_front(SlowCommand { id, at, took, args, address, client_name });
        log.entries.truncate(len_max);
    }

    /// The last `count` slow commands, newest first.
    pub(crate) fn latest(&self, count: usize) -> Vec<SlowCommand> {
        self.log.lock().entries.iter().take(count).cloned().collect()
    }

    pub fn len(&self) -> usize {
        self.log.lock().entries.len()
    }

    /// Deletes all entries. Ids go on.
    pub(crate) fn reset(&self) {
        self.log.lock().entries.clear();
    }
}

/// A request's words, shortened as Redis does it, the number of other commands in its batch, and the note.
fn shortened(spec: &CommandSpec, request: &Request<'_>, others: u64, note: Option<String>) -> Vec<Vec<u8>> {
    let places = ARGS_MAX - usize::from(others > 0) - usize::from(note.is_some());
    let kept = if request.len() > places { places - 1 } else { request.len() };
    let mut args: Vec<Vec<u8>> = (0..kept).map(|index| cut(redact_arg(spec, request, index))).collect();
    if kept < request.len() {
        args.push(format!("... ({} more arguments)", request.len() - kept).into_bytes());
    }
    if others > 0 {
        args.push(format!("... ({others} more commands)").into_bytes());
    }
    args.extend(note.map(String::into_bytes));
    args
}

fn cut(arg: &[u8]) -> Vec<u8> {
    match arg.split_at_checked(ARG_BYTES_MAX) {
        Some((start, rest)) if !rest.is_empty() => {
            [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
        }
        _ => arg.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::table;
    use crate::testing::request;

    fn words(line: &str, others: u64) -> Vec<String> {
        let requests = request(line);
        let request = requests.first();
        let spec = table::resolve(request.args()).unwrap();
        shortened(spec, &request, others, None).into_iter().map(|word| String::from_utf8(word).unwrap()).collect()
    }

    #[test]
    fn long_arguments_are_cut_where_redis_cuts_them() {
        let (fits, long) = ("y".repeat(128), "x".repeat(200));
        assert_eq!(words(&format!("SET k {fits}"), 0), ["SET", "k", &fits]);
        let expected = format!("{}... (72 more bytes)", "x".repeat(128));
        assert_eq!(words(&format!("SET k {long}"), 0), ["SET", "k", &expected]);
    }

    #[test]
    fn many_arguments_are_counted_from_the_thirty_second_on() {
        let mget = |keys: usize| format!("MGET{}", " k".repeat(keys));
        assert_eq!(words(&mget(31), 0).len(), 32);
        assert!(!words(&mget(31), 0).contains(&"... (1 more arguments)".to_owned()));
        assert_eq!(words(&mget(32), 0)[31], "... (2 more arguments)");
        assert_eq!(words(&mget(40), 0)[31], "... (10 more arguments)");
        assert_eq!(words(&mget(40), 7)[30..], ["... (11 more arguments)", "... (7 more commands)"]);
    }

    #[test]
    fn commands_of_the_same_batch_are_counted() {
        assert_eq!(words("GET k", 15), ["GET", "k", "... (15 more commands)"]);
    }

    #[test]
    fn commands_are_slow_from_the_threshold_on_unless_it_is_negative() {
        let log = SlowLog::default();
        let is_slow = |micros| log.is_slow(Duration::from_micros(micros));
        assert_eq!((is_slow(9_999), is_slow(10_000)), (false, true));
        log.set_slower_than(0);
        assert!(is_slow(0));
        log.set_slower_than(-1);
        assert!(!is_slow(1_000_000_000_000), "not even days are");
    }
}
