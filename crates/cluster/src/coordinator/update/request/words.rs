//! The words in which an update travels to its proposer: the one encoder and the one parser.
//!
//! | update | words |
//! |---|---|
//! | command | as the client has sent them |
//! | query | `RREAD version command` |
//! | script | `REVAL mode[<tab>permissions] seed source "keys database[ origin flags]" key... argument...` |
//! | script by its digest | as a script, with `REVALSHA` and the 20 bytes of its digest, which its source may follow in the same word |
//! | function | as a script, with `RFCALL` and `"name[ library version]"` in place of `REVAL` and the source |
//! | transaction | `REXEC "watched length..." (key version)... step...`, with `-` for the version of an absent key |
//! | what was seen of an absent key | `"- version time"` with replicas and `"- stamp"` without, in place of `-` |
//! | an open script or transaction | `ROPEN count key... script or transaction`, with the keys that a trial run has found |
//! | series | `RMANY "length..." update...` |
//! | a member that may block, or is divided | `RBLOCKS update`, `RDIVIDED update`, or both in this order |
//! | repair | `RSYNC key` |
//! | decision | `RDECIDE key id kind`, where the kind is `UPDATE` or `WRITE` |
//! | an update with an id | `RID id key update`, with the key by which the ledgers find it |
//! | an update that writes its keys even if they do not change | `RREWRITE clock update`, with the hybrid clock of its sender |
//! | an update that claims its keys at once | `RSTARVED time update`, with the time since which its request has been failing |
//! | a pop of a wave | `RPLACE wave "rank size" update` |
//!
//! The flags of a script are 1 if it is monitored, plus 2 if it yields. A length is a number of words. The client's words stay as they are, without a copy.

use std::str::FromStr;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::database::Database;
use ringkv_base::ledger::Doubt;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::script_digest::ScriptDigest;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::Place;

use super::watched::{Seen, WatchedKey};
use super::{
    Action, CalledLibrary, Query, ScriptCall, ScriptCode, ScriptMode, ScriptOrigin, StepRef, Traits, Transaction,
    Update,
};
use crate::coordinator::update::compute::executor::Executor;

const QUERY: &[u8] = b"RREAD";
const SCRIPT: &[u8] = b"REVAL";
const SCRIPT_BY_DIGEST: &[u8] = b"REVALSHA";
const FUNCTION: &[u8] = b"RFCALL";
const TRANSACTION: &[u8] = b"REXEC";
const OPEN: &[u8] = b"ROPEN";
const SERIES: &[u8] = b"RMANY";
const REPAIR: &[u8] = b"RSYNC";
const STARVED: &[u8] = b"RSTARVED";
const REWRITE: &[u8] = b"RREWRITE";
const ID: &[u8] = b"RID";
const PLACE: &[u8] = b"RPLACE";
const DECIDE: &[u8] = b"RDECIDE";
const OF_UPDATE: &[u8] = b"UPDATE";
const OF_WRITE: &[u8] = b"WRITE";
const ABSENT: &[u8] = b"-";
const MODES: [(ScriptMode, &[u8]); 3] =
    [(ScriptMode::ReadWrite, b"RW"), (ScriptMode::ReadOnly, b"RO"), (ScriptMode::MemoryFull, b"FULL")];
/// The traits that the members of a series bring with them.
const MEMBER_MARKS: [(Traits, &[u8]); 2] = [(Traits::BLOCKS, b"RBLOCKS"), (Traits::DIVIDED, b"RDIVIDED")];

/// Enough for most updates, with their ids.
const USUAL_WORDS: usize = 16;
/// The words of a script before its keys.
const SCRIPT_HEADER_WORDS: usize = 5;
const MALFORMED: &str = "ERR syntax error";

/// What stands for a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) enum ScriptForm {
    Text,
    /// Its digest and its text, which the receiver keeps.
    Both,
    /// The receiver has kept its text. The parser leaves that empty.
    Digest,
}

/// Chooses the form of a script with this digest and this text.
type ChooseForm<'a> = dyn FnMut(ScriptDigest, &Bytes) -> ScriptForm + 'a;

impl Update {
    /// Its words behind these marks, with its scripts in these forms.
    pub(in crate::coordinator::update) fn to_words_with(
        &self,
        marks: Marks<'_>,
        form_of: &mut ChooseForm<'_>,
    ) -> Vec<Bytes> {
        let mut words = Vec::with_capacity(USUAL_WORDS);
        marks.encode(&mut words);
        self.encode(form_of, &mut words);
        words
    }

    fn encode(&self, form_of: &mut ChooseForm<'_>, words: &mut Vec<Bytes>) {
        if self.is_open() && matches!(self.action, Action::Script(_) | Action::Transaction(_)) {
            let found = if self.traits.contains(Traits::FOUND_KEYS) { &self.keys[..] } else { &[] };
            words.extend([OPEN.into(), numbers([found.len()])]);
            words.extend_from_slice(found);
        }
        match &self.action {
            Action::Command(command) => words.extend_from_slice(command),
            Action::Query(query) => {
                words.extend([QUERY.into(), Bytes::copy_from_slice(&query.version.to_text())]);
                words.extend_from_slice(&query.words);
            }
            Action::Script(call) => encode_script(call, form_of, words),
            Action::Transaction(transaction) => encode_transaction(transaction, form_of, words),
            Action::Series(members) => {
                words.extend([SERIES.into(), Bytes::new()]);
                let header = words.len() - 1;
                let lengths = numbers(members.iter().map(|member| {
                    let before = words.len();
                    let marks = MEMBER_MARKS.into_iter().filter(|(marked, _)| member.traits.contains(*marked));
                    words.extend(marks.map(|(_, mark)| Bytes::from(mark)));
                    member.encode(form_of, words);
                    words.len() - before
                }));
                words[header] = lengths;
            }
            Action::Decide(Doubt { id, is_plain_write }) => {
                let kind = if *is_plain_write { OF_WRITE } else { OF_UPDATE };
                words.extend([DECIDE.into(), self.keys[0].clone(), Bytes::copy_from_slice(&id.to_text()), kind.into()]);
            }
            Action::Repair | Action::Settle => words.extend([REPAIR.into(), self.keys[0].clone()]),
        }
    }

    /// Parses the words of an update. The `executor` knows the keys of its commands.
    ///
    /// # Errors
    /// The text of the error for the client.
    pub fn parse(words: Vec<Bytes>, protocol: Protocol, executor: &dyn Executor) -> Result<Self, String> {
        let members = match &words[..] {
            [name, key, id, kind] if name == DECIDE => {
                let doubt = Doubt { id: Version::parse(id).ok_or(MALFORMED)?, is_plain_write: kind == OF_WRITE };
                return Ok(Self::decision(key.clone(), doubt));
            }
            [name, key] if name == REPAIR => return Ok(Self::repair(key.clone())),
            [name, header, rest @ ..] if name == SERIES => {
                let lengths = parse_numbers(header).filter(|lengths| are_lengths_of(lengths, rest.len()));
                let mut rest = words.into_iter().skip(2);
                lengths.map(|lengths| lengths.into_iter().map(|length| rest.by_ref().take(length).collect()).collect())
            }
            _ => return parse_single(words, protocol, executor),
        };
        let members = members.filter(|members: &Vec<_>| !members.is_empty()).ok_or(MALFORMED)?.into_iter();
        let members = members.map(|words| parse_member(words, protocol, executor)).collect::<Result<_, _>>()?;
        Ok(Self::series(Arc::new(members), protocol))
    }
}

/// What stands before the words of a forwarded update, in this order.
#[derive(Clone, Copy, Default)]
pub(in crate::coordinator::update) struct Marks<'a> {
    /// The place of a pop in its wave.
    pub(in crate::coordinator::update) place: Option<Place>,
    /// Since when its request has been failing, if that is starved.
    pub(in crate::coordinator::update) starved_since: Option<Hlc>,
    /// The clock above which its ballot has to be, if it has [`Traits::REWRITE`].
    pub(in crate::coordinator::update) rewrite_above: Option<Hlc>,
    /// Its id, and the key by which it is found.
    pub(in crate::coordinator::update) id: Option<(Version, &'a Bytes)>,
}

impl Marks<'_> {
    fn encode(self, words: &mut Vec<Bytes>) {
        if let Some(Place { wave, rank, size }) = self.place {
            words.extend([PLACE.into(), Bytes::copy_from_slice(&wave.to_text()), numbers([rank, size])]);
        }
        if let Some(since) = self.starved_since {
            words.extend([STARVED.into(), numbers([since.0])]);
        }
        if let Some(clock) = self.rewrite_above {
            words.extend([REWRITE.into(), numbers([clock.0])]);
        }
        if let Some((id, key)) = self.id {
            words.extend([ID.into(), Bytes::copy_from_slice(&id.to_text()), key.clone()]);
        }
    }
}

/// Removes the id and its key, if the words have them.
pub(in crate::coordinator::update) fn take_id(words: &mut Vec<Bytes>) -> Option<(Version, Bytes)> {
    let id = match &words[..] {
        [name, id, _, ..] if name == ID => Version::parse(id)?,
        _ => return None,
    };
    Some((id, words.drain(..3).next_back()?))
}

/// Removes the mark of a rewrite, if the words have it, and returns its clock.
pub(in crate::coordinator::update) fn take_rewrite_mark(words: &mut Vec<Bytes>) -> Option<Hlc> {
    take_mark(words, REWRITE)
}

/// Removes the mark of a starved request, if the words have it, and returns its time.
pub(in crate::coordinator::update) fn take_starved_mark(words: &mut Vec<Bytes>) -> Option<Hlc> {
    take_mark(words, STARVED)
}

fn take_mark(words: &mut Vec<Bytes>, mark: &[u8]) -> Option<Hlc> {
    let time = match &words[..] {
        [name, time, ..] if name == mark => Hlc(parse_number(time)?),
        _ => return None,
    };
    words.drain(..2);
    Some(time)
}

/// Removes the place in a wave, if the words have one.
pub(in crate::coordinator::update) fn take_place(words: &mut Vec<Bytes>) -> Option<Place> {
    let [name, wave, numbers, ..] = &words[..] else { return None };
    let [rank, size] = (name == PLACE).then(|| parse_numbers(numbers))??[..] else { return None };
    let place = Place { wave: Version::parse(wave)?, rank: rank.try_into().ok()?, size: size.try_into().ok()? };
    words.drain(..3);
    Some(place)
}

fn encode_script(call: &ScriptCall, form_of: &mut ChooseForm<'_>, words: &mut Vec<Bytes>) {
    let mode = MODES.iter().find(|(mode, _)| *mode == call.mode).map(|(_, word)| *word).unwrap_or_default();
    let options = call.permissions.as_ref().map_or(mode.into(), |limits| [mode, limits].join(&b'\t').into());
    let (keys, database) = (call.key_count, call.database.number().into());
    let counts = match call.origin {
        Some(ScriptOrigin { node, is_monitored, yields }) => {
            numbers([keys, database, node.as_usize(), usize::from(is_monitored) | usize::from(yields) << 1])
        }
        None => numbers([keys, database]),
    };
    let (kind, code) = match &call.code {
        ScriptCode::Text(source) => match call.digest.map(|digest| (form_of(digest, source), digest)) {
            None | Some((ScriptForm::Text, _)) => (SCRIPT, source.clone()),
            Some((ScriptForm::Both, digest)) => (SCRIPT_BY_DIGEST, [digest.as_bytes(), source].concat().into()),
            Some((ScriptForm::Digest, digest)) => (SCRIPT_BY_DIGEST, Bytes::copy_from_slice(digest.as_bytes())),
        },
        ScriptCode::Function { name, library: CalledLibrary::Unknown } => (FUNCTION, name.clone()),
        ScriptCode::Function { name, library: CalledLibrary::Named(library, version) } => {
            (FUNCTION, [name, library, &version.to_text()[..]].join(&b' ').into())
        }
        // No library has the empty name.
        ScriptCode::Function { name, library: CalledLibrary::Carried(library) } => {
            (FUNCTION, [name, &b""[..], library].join(&b' ').into())
        }
    };
    words.extend([kind.into(), options, numbers([call.seed]), code, counts]);
    words.extend_from_slice(&call.words);
}

fn encode_transaction(transaction: &Transaction, form_of: &mut ChooseForm<'_>, words: &mut Vec<Bytes>) {
    let lengths = transaction.steps().map(|step| match step {
        StepRef::Command(words) => words.len(),
        StepRef::Script(call) => SCRIPT_HEADER_WORDS + call.words.len(),
    });
    words.extend([TRANSACTION.into(), numbers(std::iter::once(transaction.watched.len()).chain(lengths))]);
    for watched in &transaction.watched {
        words.extend([watched.key.clone(), encode_seen(watched.seen())]);
    }
    for step in transaction.steps() {
        match step {
            StepRef::Command(command) => words.extend(command.handles()),
            StepRef::Script(call) => encode_script(call, form_of, words),
        }
    }
}

fn encode_seen(seen: Seen) -> Bytes {
    match seen {
        Seen::Value(version) => Bytes::copy_from_slice(&version.to_text()),
        Seen::Tombstone { version, time } => [ABSENT, &version.to_text(), &numbers([time.0])].join(&b' ').into(),
        Seen::Stamp(stamp) => [ABSENT, &stamp.to_text()].join(&b' ').into(),
    }
}

fn parse_seen(word: &[u8]) -> Option<Seen> {
    let mut parts = word.splitn(3, |&byte| byte == b' ');
    Some(match (parts.next()?, parts.next(), parts.next()) {
        (ABSENT, Some(stamp), None) => Seen::Stamp(Version::parse(stamp)?),
        (ABSENT, Some(version), Some(time)) => {
            Seen::Tombstone { version: Version::parse(version)?, time: Hlc(parse_number(time)?) }
        }
        _ => Seen::Value(Version::parse(word)?),
    })
}

fn parse_member(mut words: Vec<Bytes>, protocol: Protocol, executor: &dyn Executor) -> Result<Update, String> {
    let mut traits = Traits::empty();
    for (marked, mark) in MEMBER_MARKS {
        if words.first().is_some_and(|first| first == mark) {
            words.remove(0);
            traits |= marked;
        }
    }
    parse_single(words, protocol, executor).map(|member| Update { traits: member.traits | traits, ..member })
}

/// Parses an update that is neither a series nor a repair.
fn parse_single(mut words: Vec<Bytes>, protocol: Protocol, executor: &dyn Executor) -> Result<Update, String> {
    let mut found = None;
    if let [name, count, rest @ ..] = &words[..]
        && name == OPEN
    {
        let count = parse_number::<usize>(count).filter(|&count| count < rest.len()).ok_or(MALFORMED)?;
        found = Some(words.drain(..2 + count).skip(2).collect::<Vec<_>>());
    }
    let action = parse_action(words).ok_or(MALFORMED)?;
    let (mut keys, mut traits) = executor.describe(&action)?;
    if let Some(found) = found {
        traits |= if found.is_empty() { Traits::OPEN } else { Traits::OPEN | Traits::FOUND_KEYS };
        keys.extend(found);
    }
    // What needs no key needs no other node.
    if keys.is_empty() { Err(MALFORMED.to_owned()) } else { Ok(Update::new(action, keys, traits, protocol)) }
}

fn parse_action(mut words: Vec<Bytes>) -> Option<Action> {
    Some(match &**words.first()? {
        SCRIPT | SCRIPT_BY_DIGEST | FUNCTION => Action::Script(Arc::new(parse_script(words)?)),
        TRANSACTION => Action::Transaction(Arc::new(parse_transaction(words.into_iter())?)),
        QUERY if words.len() > 2 => {
            let version = Version::parse(&words[1])?;
            Action::Query(Arc::new(Query { version, words: words.split_off(2) }))
        }
        _ => Action::Command(words),
    })
}

fn parse_script(mut words: Vec<Bytes>) -> Option<ScriptCall> {
    let [kind, options, seed, code, counts, rest @ ..] = &words[..] else { return None };
    let mut parts = options.splitn(2, |&byte| byte == b'\t');
    let (mode, permissions) = (parts.next()?, parts.next().map(|text| options.slice_ref(text)));
    let (key_count, database, origin) = match parse_numbers(counts)?[..] {
        [keys, database] => (keys, database, None),
        [keys, database, node, flags @ 0..=3] => {
            let node = NodeNumber(node.try_into().ok()?);
            (keys, database, Some(ScriptOrigin { node, is_monitored: flags & 1 != 0, yields: flags & 2 != 0 }))
        }
        _ => return None,
    };
    let (code, digest) = match &**kind {
        SCRIPT => (ScriptCode::Text(code.clone()), None),
        SCRIPT_BY_DIGEST => {
            let (digest, source) = ScriptDigest::split_from(code)?;
            (ScriptCode::Text(code.slice_ref(source)), Some(digest))
        }
        _ => (parse_function(code)?, None),
    };
    Some(ScriptCall {
        origin,
        code,
        digest,
        mode: MODES.iter().find(|(_, word)| *word == mode)?.0,
        permissions,
        seed: parse_number(seed)?,
        database: Database::new(database.try_into().ok()?)?,
        key_count: (key_count <= rest.len()).then_some(key_count)?,
        words: words.split_off(SCRIPT_HEADER_WORDS),
    })
}

fn parse_function(word: &Bytes) -> Option<ScriptCode> {
    let mut parts = word.splitn(3, |&byte| byte == b' ');
    let name = word.slice_ref(parts.next()?);
    let library = match parts.next() {
        None => CalledLibrary::Unknown,
        Some(b"") => CalledLibrary::Carried(word.slice_ref(parts.next()?)),
        Some(library) => CalledLibrary::Named(word.slice_ref(library), Version::parse(parts.next()?)?),
    };
    Some(ScriptCode::Function { name, library })
}

fn parse_transaction(mut words: IntoIter<Bytes>) -> Option<Transaction> {
    let header = parse_numbers(&words.nth(1)?)?;
    let (&watched, lengths) = header.split_first()?;
    if !are_lengths_of(lengths, words.len().checked_sub(watched.checked_mul(2)?)?) {
        return None;
    }
    let mut transaction = Transaction::default();
    for _ in 0..watched {
        transaction.watched.push(WatchedKey::new(words.next()?, parse_seen(&words.next()?)?, None));
    }
    for &length in lengths {
        if matches!(&*words.as_slice()[0], SCRIPT | SCRIPT_BY_DIGEST | FUNCTION) {
            transaction.push_script(parse_script(words.by_ref().take(length).collect())?);
        } else {
            transaction.push_command(words.by_ref().take(length));
        }
    }
    Some(transaction)
}

/// Whether parts of these lengths, none of them empty, make up so many words.
fn are_lengths_of(lengths: &[usize], words: usize) -> bool {
    !lengths.contains(&0) && lengths.iter().try_fold(0_usize, |sum, &length| sum.checked_add(length)) == Some(words)
}

/// One word of numbers with spaces between them.
fn numbers(numbers: impl IntoIterator<Item = impl itoa::Integer>) -> Bytes {
    let (mut text, mut buffer) = (String::new(), itoa::Buffer::new());
    for number in numbers {
        if !text.is_empty() {
            text.push(' ');
        }
        text.push_str(buffer.format(number));
    }
    text.into()
}

fn parse_numbers(word: &[u8]) -> Option<Vec<usize>> {
    word.split(|&byte| byte == b' ').map(parse_number).collect()
}

fn parse_number<T: FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Incarnation;
    use ringkv_peer::messages::golden::{self, FORWARDED, forwarded_words};

    use super::*;
    use crate::coordinator::update::compute::executor::RunScope;
    use crate::coordinator::update::request::Keys;
    use crate::handler::UpdateContext;

    /// Says that every update has the key `k`.
    struct OneKey;

    impl Executor for OneKey {
        fn describe(&self, _: &Action) -> Result<(Keys, Traits), String> {
            Ok(([Bytes::from("k")].into(), Traits::empty()))
        }

        fn run(&self, _: Option<&Action>, _: &mut UpdateContext<'_>, _: Option<RunScope<'_>>) {}
    }

    fn id() -> Version {
        Version::new(Hlc(9), NodeNumber(2), Incarnation::new(7))
    }

    fn words(line: &'static str) -> Vec<Bytes> {
        line.split('|').map(Bytes::from).collect()
    }

    #[test]
    fn every_kind_is_encoded_as_it_was_parsed() {
        for line in [
            "HSET|k|f|v",
            "RREAD|0000000000000009-0002-000000000007|HGET|k|f",
            "REVAL|RW|7|return 1|1 0|k|argument",
            "REVAL|FULL\t+get\t~k|4294967295||0 15",
            "ROPEN|0|REVAL|RO|7|return 1|1 3|k",
            "RFCALL|RW|7|f|1 0|k",
            "REVAL|RW|7|return 1|1 0 2 1|k",
            "REXEC|0 6|RFCALL|RO|7|f jobs 0000000000000009-0002-000000000007|1 0|k",
            "REXEC|0",
            "REXEC|2|a|- 0000000000000009-0002-000000000007 12|b|- 0000000000000009-0002-000000000007",
            "REXEC|2 2 6 1|a|- 0000000000000009-0002-000000000007|b|0000000000000009-0002-000000000007|INCR|k|REVAL|RW|7|return 1|1 0|k|PING",
            "RMANY|2 8 4|INCR|k|ROPEN|0|REVAL|RW|7|return 1|1 0|k|REXEC|0 2|GET|k",
            "RSYNC|k",
        ] {
            let update = Update::parse(words(line), Protocol::Resp3, &OneKey).unwrap();
            assert_eq!(update.to_words_with(Marks::default(), &mut |_, _| ScriptForm::Text), words(line));
        }
    }

    #[test]
    fn every_name_in_this_file_has_golden_bytes() {
        let constants = include_str!("words.rs").split("b\"R").skip(1);
        let names: Vec<_> = constants.filter_map(|rest| Some(format!("R{}", rest.split_once('"')?.0))).collect();
        assert!(names.iter().any(|name| name.as_bytes() == STARVED));
        assert_eq!(golden::missing(names.into_iter()), [""; 0]);
    }

    #[test]
    fn every_kind_keeps_its_golden_bytes() {
        let updates = golden::lines(FORWARDED).into_keys().filter(|name| name.starts_with("update:"));
        let scripts = [("script:digest", ScriptForm::Digest), ("script:both", ScriptForm::Both)];
        for (name, form) in updates.map(|name| (name, ScriptForm::Text)).chain(scripts) {
            let update = Update::parse(forwarded_words(name), Protocol::Resp2, &OneKey).unwrap();
            assert_eq!(matches!(update.action, Action::Command(_)), name == "update:command", "{name}");
            assert_eq!(update.to_words_with(Marks::default(), &mut |_, _| form), forwarded_words(name), "{name}");
        }
    }

    #[test]
    fn a_decision_keeps_its_golden_bytes() {
        for (name, is_plain_write) in [("update:decision", false), ("update:decision-of-write", true)] {
            let decision = Update::decision("k".into(), Doubt { id: id(), is_plain_write });
            assert_eq!(Update::parse(forwarded_words(name), Protocol::Resp2, &OneKey), Ok(decision));
        }
    }

    fn marked(marks: Marks<'_>) -> Vec<Bytes> {
        let mut sent = Vec::new();
        marks.encode(&mut sent);
        sent.extend(words("INCR|k"));
        sent
    }

    #[test]
    fn the_mark_of_a_starved_update_keeps_its_golden_bytes_and_is_taken_off_once() {
        let mut sent = marked(Marks { starved_since: Some(Hlc(7)), ..Marks::default() });
        assert_eq!(sent, forwarded_words("mark:starved"));
        assert_eq!([take_starved_mark(&mut sent), take_starved_mark(&mut sent)], [Some(Hlc(7)), None]);
        assert_eq!(sent, words("INCR|k"));
    }

    #[test]
    fn all_marks_together_keep_their_golden_bytes() {
        let place = Place { wave: id(), rank: 1, size: 3 };
        let mut sent = marked(Marks {
            place: Some(place),
            starved_since: Some(Hlc(7)),
            rewrite_above: Some(Hlc(4660)),
            id: Some((id(), &"k".into())),
        });
        assert_eq!(sent, forwarded_words("mark:all"));

        assert_eq!(take_place(&mut sent), Some(place));
        assert_eq!(take_starved_mark(&mut sent), Some(Hlc(7)));
        assert_eq!(take_rewrite_mark(&mut sent), Some(Hlc(4660)));
        assert_eq!(take_id(&mut sent), Some((id(), "k".into())));
        assert_eq!(sent, words("INCR|k"));
    }

    #[test]
    fn words_that_do_not_fit_together_are_refused() {
        for line in [
            "REXEC",
            "REXEC|0 1",
            "REXEC|0 1|GET|k",
            "REXEC|1 2|k|-|GET",
            "REXEC|1|k|soon",
            "REXEC|1|k|- soon",
            "REXEC|0 0",
            "REXEC|x|GET",
            "REXEC|18446744073709551615 1",
            "REXEC|0 18446744073709551615 2|GET",
            "REVAL|RW|1|x|1 0",
            "REVAL|RW|1|x|0 256",
            "REVAL|WO|1|x|0 0",
            "RFCALL|RW|1|f jobs|0 0",
            "ROPEN|x|INCR|a",
            "ROPEN|2|a|b",
            "RMANY|",
            "RMANY|3|INCR|k",
        ] {
            assert_eq!(Update::parse(words(line), Protocol::Resp2, &OneKey), Err(MALFORMED.to_owned()), "{line}");
        }
    }
}
