//! SCAN, KEYS and RANDOMKEY: their arguments and replies. The coordinator does the scan itself.
//!
//! If a pattern can match keys of only one slot (it has no wildcard, or none before the end of its `{hash tag}`), only
//! that slot is scanned.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::{Database, name_of};
use ringkv_base::hash_tags::{HashTags, Tagging};
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::{Need, SMALL_BYTES};
use ringkv_base::ring::Slot;
use ringkv_base::scan_filter::ScanFilter;
use ringkv_base::topology::Quorum;
use ringkv_base::util::glob::Glob;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::off_thread;
use ringkv_base::value::Kind;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, QuorumError, ScanRange, ScannedKeys};

use crate::admin::client::share;
use crate::admin::client::state::SessionState;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::limits::KEYS_BYTES_MAX;
use crate::pattern;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::request::work::Work;
use crate::server::Server;

use super::cursor::{COUNT_DEFAULT, cursor_at, parse_cursor, position_of, under_rules, without_rules};

/// Keys that KEYS requests at once.
const PAGE_KEYS: usize = 4096;
/// A page of KEYS takes this fraction of the working memory at most, so that a short reply fits on a full node.
const PAGE_DIVISOR: usize = 4;
/// About what a key takes while it is listed: in the pages of the nodes, in their union, and in the reply.
const LISTED_KEY_BYTES: usize = 256;
/// A SCAN reserves memory for at most so many keys, since it reads a bounded number of pages.
const RESERVED_KEYS_MAX: usize = 16 * PAGE_KEYS;
/// A match of so many steps takes not much longer than a copy of the key.
const SHORT_STEPS_MAX: usize = 2048;

/// The arguments of a SCAN.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ScanRequest {
    /// The range that is left to scan; `None` if no further key can match.
    pub(crate) range: Option<ScanRange>,
    pub(crate) count: usize,
    pub(crate) pattern: Pattern,
    /// The name of the type of the keys to return, if not any.
    pub(crate) kind: Option<Bytes>,
}

impl ScanRequest {
    /// The request for all keys that match, at once.
    pub(crate) fn all(pattern: Pattern) -> Self {
        Self { range: Some(pattern.range()), count: usize::MAX, pattern, kind: None }
    }

    /// Whether keys of this type are returned.
    pub(crate) fn wants(&self, kind: Kind) -> bool {
        self.kind.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(kind.name().as_bytes()))
    }

    /// The filter by which replicas leave out keys that are not returned.
    fn filter(&self) -> Option<Arc<ScanFilter>> {
        let kind = Kind::ALL.iter().copied().find(|&kind| self.kind.is_some() && self.wants(kind));
        self.pattern.filter(kind)
    }

    /// For each of `count` keys, whether it has the wanted type. Their `kinds` are awaited only if one is wanted.
    pub(crate) async fn check_types(
        &self,
        count: usize,
        kinds: impl Future<Output = Result<Vec<Option<Kind>>, QuorumError>>,
    ) -> Result<Vec<bool>, QuorumError> {
        if self.kind.is_none() {
            return Ok(vec![true; count]);
        }
        Ok(kinds.await?.into_iter().map(|kind| kind.is_some_and(|kind| self.wants(kind))).collect())
    }
}

/// The filter on the keys that are returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Pattern {
    Any,
    Glob {
        text: Bytes,
        glob: Arc<Glob>,
        /// The slot of all keys that it may match, if there is only one.
        slot: Option<Slot>,
    },
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type].
pub(crate) fn scan(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let args: Vec<&[u8]> = context.request.args().collect();
    let request = parse(&args[1..], &context.server.replica.topology.tagging)?;
    Ok(Flow::defer(move |DeferredContext { server, state, quorum, batch, .. }| {
        Box::pin(async move { serve_scan(server, state, quorum, request, &mut batch.out).await })
    }))
}

/// KEYS pattern.
pub(crate) fn keys(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let pattern = Pattern::new(context.request.arg(1), &context.server.replica.topology.tagging.rules)?;
    Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move { serve_keys(server, state, &pattern, &mut batch.out).await })
    }))
}

/// RANDOMKEY.
pub(crate) fn random_key() -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(
            async move { serve_random_key(&server.coordinator, state.database, state.protocol, &mut batch.out).await },
        )
    })
}

/// DBSIZE.
pub(crate) fn count_keys() -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        Box::pin(async move {
            let keys = share::count_keys(server, state.view, state.database).await?;
            reply::count(&mut batch.out, keys);
            Ok(())
        })
    })
}

/// Parses the arguments after the command's name.
pub(crate) fn parse(args: &[&[u8]], tagging: &Tagging) -> Result<ScanRequest, CommandError> {
    let cursor = parse_cursor(args[0]).ok_or(CommandError::InvalidCursor)?;
    let (mut count, mut pattern, mut kind) = (COUNT_DEFAULT, &b"*"[..], None);
    for index in (1..args.len()).step_by(2) {
        let value = args.get(index + 1).ok_or(CommandError::Syntax)?;
        match args[index].to_ascii_lowercase().as_slice() {
            b"count" => {
                let number = parse_i64(value).ok_or(CommandError::NotAnInteger)?;
                count = usize::try_from(number).ok().filter(|&count| count > 0).ok_or(CommandError::Syntax)?;
            }
            b"match" => pattern = value,
            b"type" => kind = Some(*value),
            _ => return Err(CommandError::Syntax),
        }
    }
    let (pattern, kind) = (Pattern::new(pattern, &tagging.rules)?, kind.map(Bytes::copy_from_slice));
    let range = position_of(without_rules(cursor, tagging)).map(|place| pattern.range().from(place));
    Ok(ScanRequest { range, count, pattern, kind })
}

impl Pattern {
    pub(crate) fn new(text: &[u8], rules: &HashTags) -> Result<Self, CommandError> {
        if text == b"*" {
            return Ok(Self::Any);
        }
        let glob = Arc::new(pattern::compile(text)?);
        Ok(Self::Glob { text: Bytes::copy_from_slice(text), glob, slot: slot_of(text, rules) })
    }

    /// The filter by which replicas leave out other names, and values of another `kind`.
    fn filter(&self, kind: Option<Kind>) -> Option<Arc<ScanFilter>> {
        let text = match self {
            Self::Any => &b"*"[..],
            Self::Glob { text, .. } => text,
        };
        ScanFilter::new(text, kind).map(Arc::new)
    }

    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Glob { glob, .. } => glob.matches(name),
        }
    }

    /// False if a short look shows that a name does not match.
    pub(crate) fn may_match(&self, name: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Glob { glob, .. } => glob.may_match(name, SHORT_STEPS_MAX),
        }
    }

    /// The work of matching names of these lengths. Fails if that is too much for any thread.
    pub(crate) fn work(&self, lengths: impl Iterator<Item = usize>) -> Result<Work, CommandError> {
        match self {
            Self::Any => Ok(Work::Steps(0)),
            Self::Glob { glob, .. } => pattern::work(glob, lengths),
        }
    }

    /// The keys that match. If that takes long, another thread finds them.
    pub(crate) async fn select(&self, keys: Vec<Bytes>) -> Result<Vec<Bytes>, CommandError> {
        let (work, pattern) = (self.work(keys.iter().map(Bytes::len))?, self.clone());
        let select = move || keys.into_iter().filter(|key| pattern.matches(name_of(key))).collect();
        Ok(if work.is_quick() { select() } else { off_thread(Lane::Reads, select).await })
    }

    /// The range that may have matching keys.
    fn range(&self) -> ScanRange {
        match self {
            Self::Any => ScanRange::ALL,
            Self::Glob { slot, .. } => slot.map_or(ScanRange::ALL, ScanRange::slot),
        }
    }
}

/// The slot of all keys that a pattern may match, if there is only one.
fn slot_of(glob: &[u8], rules: &HashTags) -> Option<Slot> {
    let literal = glob.iter().position(|byte| b"*?[\\".contains(byte)).map_or(glob, |end| &glob[..end]);
    let has_tag = || {
        let open = memchr::memchr(b'{', literal)?;
        memchr::memchr(b'}', &literal[open + 1..]).filter(|&length| length > 0)
    };
    (literal.len() == glob.len() || has_tag().is_some()).then(|| rules.slot_of(literal))
}

/// Serves SCAN.
async fn serve_scan(
    server: &Server,
    state: &SessionState,
    quorum: Quorum,
    request: ScanRequest,
    out: &mut Vec<u8>,
) -> Result<(), QuorumError> {
    let (coordinator, database) = (&server.coordinator, state.database);
    // COUNT is a hint, so without room it is lowered.
    let mut reservation = server.replica.working_memory.empty_reservation();
    let need = Need { bytes: request.count.min(RESERVED_KEYS_MAX) * LISTED_KEY_BYTES, growth: 0 };
    let has_room = need.bytes <= SMALL_BYTES || reservation.try_grow(need, false);
    let count = if has_room { request.count } else { SMALL_BYTES / LISTED_KEY_BYTES };
    let filter = request.filter();
    let scanned = match request.range {
        Some(range) => share::scan(server, state.view, range.in_database(database), filter.as_ref(), count).await?,
        None => ScannedKeys::default(),
    };
    let mut found = match request.pattern.select(scanned.keys).await {
        Ok(found) => found,
        Err(error) => return refuse(&error, out),
    };
    let mut are_wanted = request.check_types(found.len(), coordinator.read_kinds(quorum, &found)).await?.into_iter();
    found.retain(|_| are_wanted.next() == Some(true));
    reply::array(out, 2);
    let cursor = scanned.next.map_or(0, |next| under_rules(cursor_at(next), &server.replica.topology.tagging));
    reply::bulk(out, cursor.to_string().as_bytes());
    reply::array(out, found.len());
    for key in found {
        reply::bulk(out, name_of(&key));
    }
    Ok(())
}

/// Serves KEYS. Matching keys are collected in encoded form, up to [`KEYS_BYTES_MAX`].
async fn serve_keys(
    server: &Server,
    state: &SessionState,
    pattern: &Pattern,
    out: &mut Vec<u8>,
) -> Result<(), QuorumError> {
    let all = pattern.range().in_database(state.database);
    let (mut count, mut found, mut rest) = (0, Vec::new(), Some(all));
    let (mut reservation, mut has_waited) = (server.replica.working_memory.empty_reservation(), false);
    let page_bytes = (server.replica.working_memory.room().capacity / PAGE_DIVISOR).max(SMALL_BYTES);
    let page_keys = PAGE_KEYS.min(page_bytes / LISTED_KEY_BYTES);
    let filter = pattern.filter(None);
    while let Some(range) = rest {
        let need = Need { bytes: 2 * found.len() + page_keys * LISTED_KEY_BYTES, growth: 0 };
        if !reservation.try_grow(need, has_waited) {
            (count, found, rest) = (0, Vec::new(), Some(all));
            has_waited = true;
            if !reservation.wait_for(need).await {
                return refuse(&CommandError::text(NO_ROOM), out);
            }
            continue;
        }
        let ScannedKeys { keys, next, .. } = share::scan(server, state.view, range, filter.as_ref(), page_keys).await?;
        let keys = match pattern.select(keys).await {
            Ok(keys) => keys,
            Err(error) => return refuse(&error, out),
        };
        count += keys.len();
        for key in keys {
            reply::bulk(&mut found, name_of(&key));
        }
        if found.len() > KEYS_BYTES_MAX {
            return refuse(&CommandError::TooManyKeys, out);
        }
        rest = next.map(|next| range.from(next));
    }
    reply::array(out, count);
    out.append(&mut found);
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "the error is the reply, so the command was served")]
fn refuse(error: &CommandError, out: &mut Vec<u8>) -> Result<(), QuorumError> {
    reply::error(out, &error.to_string());
    Ok(())
}

/// Serves RANDOMKEY.
async fn serve_random_key(
    coordinator: &ConsistentHashingKvStore,
    database: Database,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Result<(), QuorumError> {
    // Each `RandomState` has a new random seed.
    let (random_state, mut draws) = (RandomState::new(), 0_u64);
    let draw = move || {
        draws += 1;
        random_state.hash_one(draws)
    };
    match coordinator.random_key(database, draw).await? {
        Some(key) => reply::bulk(out, name_of(&key)),
        None => reply::null(out, protocol),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::ScanPosition;

    use super::*;
    use crate::testing::TestBench;

    fn parse_line(line: &str) -> Result<ScanRequest, String> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        parse(&args, Tagging::none()).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_arguments_get_the_errors_of_redis() {
        for (line, text) in [
            ("abc", "ERR invalid cursor"),
            ("1.5", "ERR invalid cursor"),
            ("0xff", "ERR invalid cursor"),
            ("5x", "ERR invalid cursor"),
            ("", "ERR invalid cursor"),
            ("-", "ERR invalid cursor"),
            ("-1", "ERR invalid cursor"),
            ("18446744073709551616", "ERR invalid cursor"),
            ("abc COUNT x", "ERR invalid cursor"),
            ("0 COUNT", "ERR syntax error"),
            ("0 COUNT 0", "ERR syntax error"),
            ("0 COUNT -1", "ERR syntax error"),
            ("0 COUNT abc", "ERR value is not an integer or out of range"),
            ("0 COUNT 1.5", "ERR value is not an integer or out of range"),
            ("0 COUNT 9223372036854775808", "ERR value is not an integer or out of range"),
            ("0 COUNT x FOO", "ERR value is not an integer or out of range"),
            ("0 COUNT 5 FOO", "ERR syntax error"),
            ("0 FOO", "ERR syntax error"),
            ("0 FOO bar", "ERR syntax error"),
            ("0 MATCH", "ERR syntax error"),
            ("0 TYPE", "ERR syntax error"),
        ] {
            assert_eq!(parse_line(line), Err(text.to_owned()), "{line}");
        }
    }

    #[test]
    fn cursors_are_read_as_redis_reads_them() {
        let place = |line: &str| parse_line(line).map(|request| request.range.map(|range| cursor_at(range.from)));
        for (line, cursor) in [("0", Some(0)), ("+5", Some(5)), ("007", Some(7))] {
            assert_eq!(place(line), Ok(cursor), "{line}");
        }
        assert_eq!(place("70368744177663"), Ok(Some((1 << 46) - 1)));
        assert_eq!(place("9223372036854775807"), Ok(None));
        assert_eq!(place("18446744073709551615"), Ok(None));
    }

    #[test]
    fn the_last_of_repeated_options_counts() {
        let all = ScanRequest { range: Some(ScanRange::ALL), count: 10, pattern: Pattern::Any, kind: None };
        for line in ["0", "0 MATCH *", "0 COUNT 7 count 10"] {
            assert_eq!(parse_line(line).as_ref(), Ok(&all), "{line}");
        }
        for line in ["0 TYPE list", "0 TYPE string TYPE list"] {
            assert_eq!(parse_line(line), Ok(ScanRequest { kind: Some("list".into()), ..all.clone() }), "{line}");
        }
        let matching = parse_line("0 MATCH a* MATCH b*").unwrap().pattern;
        assert!(matching.matches(b"b1") && !matching.matches(b"a1"));
    }

    #[test]
    fn patterns_that_can_match_in_one_slot_scan_only_that_slot() {
        for (glob, key) in
            [("foo", "foo"), ("{a}*", "{a}"), ("x{a}*{b}", "x{a}"), ("{a}[bc]", "{a}"), ("", ""), ("{}", "{}")]
        {
            assert_eq!(slot_of(glob.as_bytes(), &HashTags::default()), Some(Slot::of_key(key.as_bytes())), "{glob}");
        }
        for glob in ["*", "foo*", "?{a}", "{a*}", "{}*", "{a", "{a?", "\\{a}*", "[{]a}*", "fo\\o"] {
            let expected = if glob == "{a" { Some(Slot::of_key(b"{a")) } else { None };
            assert_eq!(slot_of(glob.as_bytes(), &HashTags::default()), expected, "{glob}");
        }
    }

    #[test]
    fn a_cursor_behind_the_slot_of_a_pattern_is_at_the_end() {
        let slot = Slot::of_key(b"{a}");
        let cursor = cursor_at;
        let behind = cursor(ScanPosition::new(Slot::new(slot.number() + 1).unwrap(), 0));
        assert!(parse_line(&format!("{behind} MATCH {{a}}*")).unwrap().range.unwrap().is_over());
        let within = cursor(ScanPosition::new(slot, 5 * ScanRange::HASHES_PER_PLACE));
        assert_eq!(cursor(parse_line(&format!("{within} MATCH {{a}}*")).unwrap().range.unwrap().from), within);
        assert_eq!(parse_line("0 MATCH {a}*").unwrap().range, Some(ScanRange::slot(slot)));
    }

    #[tokio::test]
    async fn replies_have_the_format_of_redis() {
        let mut bench = TestBench::single_node();
        let mut out = Vec::new();
        serve_random_key(&bench.server.coordinator, Database::DEFAULT, Protocol::Resp2, &mut out).await.unwrap();
        serve_random_key(&bench.server.coordinator, Database::DEFAULT, Protocol::Resp3, &mut out).await.unwrap();
        serve_keys(&bench.server, &bench.state, &Pattern::Any, &mut out).await.unwrap();
        serve_scan(&bench.server, &bench.state, bench.state.quorum, parse_line("0").unwrap(), &mut out).await.unwrap();
        serve_scan(
            &bench.server,
            &bench.state,
            bench.state.quorum,
            parse_line(&u64::MAX.to_string()).unwrap(),
            &mut out,
        )
        .await
        .unwrap();
        assert_eq!(String::from_utf8_lossy(&out), "$-1\r\n_\r\n*0\r\n*2\r\n$1\r\n0\r\n*0\r\n*2\r\n$1\r\n0\r\n*0\r\n");
        bench.ask_pipelined(&["MSET a 1 b 2 c 3", "SET d 4 PXAT 1"]);
        out.clear();
        serve_keys(&bench.server, &bench.state, &Pattern::new(b"[bd]", &HashTags::default()).unwrap(), &mut out)
            .await
            .unwrap();
        serve_scan(&bench.server, &bench.state, bench.state.quorum, parse_line("0 MATCH c").unwrap(), &mut out)
            .await
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&out), "*1\r\n$1\r\nb\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nc\r\n");
    }
}
