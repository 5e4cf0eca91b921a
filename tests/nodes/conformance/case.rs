//! The format of the test cases.
//!
//! ```text
//! # A comment, or a heading.
//! SET k v | SET k w NX | GET k
//! SET k v EX 100 | ~TTL k
//! MSETNX a 1 b 2
//!   differs: -CROSSSLOT Keys in request don't hash to the same slot
//!   because: keys of different slots cannot be written in one step
//! ```
//!
//! Each line is a case: commands that run one after the other on an empty database. Words are separated by spaces. Quoted text
//! may hold anything (`\n`, `\r`, `\t`, `\\`, `\"`, `\x00`) and may be joined to bare text; `<5000*ab>` is `ab`, 5000 times.
//!
//! Each reply has to equal redis-server's, byte for byte. A sign before a command relaxes that:
//! * `~`: numbers may differ a little, such as a time to live.
//! * `?`: only the type of the reply is compared, such as for a client id.
//! * `%`: members of arrays, sets and maps may be in any order, and a set may be an array. SCAN is repeated from its cursor to
//!   the end, and the keys of all its replies are compared; ringkv must return each key only once. So are HSCAN,
//!   SSCAN and ZSCAN.
//! * `&`: pairs may be in any order, whether they are a map, arrays of two, or neighbours in a flat array.
//!
//! `HSET h !for 200 f# v#` has the words behind the count 200 times, with `#` replaced by 0 to 199. `!repeat 200 LPUSH l #` is
//! 200 commands, numbered in the same way.
//!
//! `!raw BYTES` sends the bytes as they are and compares everything before the reply to the next command, or until the connection
//! ends.
//! `2>` before a step lets a second client take it, in a cluster one of the next node. `!next` reads what a client gets without
//! having sent anything more, such as a message or the second reply to a command.
//! `!block COMMAND` sends a command and goes on once it waits; `!next` reads its reply.
//! `!gone KEY` waits until neither server has the key (for keys that expire).
//!
//! Where ringkv differs on purpose, its reply is below the case: `differs` is about the last command, `differs 2` about the
//! second. It may be limited to `resp2` or `resp3`, and to `alone` (a single node) or `cluster`. A reply is a bare line, whose
//! end is added, or bytes in quotes. `because` gives the reason and is required. A reply that no longer differs is an error.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyMatch {
    Exact,
    Near,
    Kind,
    AnyOrder,
    PairsInAnyOrder,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CaseStep {
    Command {
        words: Vec<Vec<u8>>,
        matching: ReplyMatch,
    },
    Raw(Vec<u8>),
    Gone(Vec<u8>),
    /// Sends a command that waits.
    Block(Vec<Vec<u8>>),
    /// Reads one more reply.
    Next,
    /// A step of the second client.
    Second(Box<CaseStep>),
}

/// An intended difference.
#[derive(Clone, Debug)]
pub(crate) struct Difference {
    /// The step, counted from 0.
    step: usize,
    /// `resp2`, `resp3`, `alone`, `cluster`: all that are listed must hold.
    only: Vec<String>,
    pub(crate) reply: Vec<u8>,
}

#[derive(Clone, Debug)]
pub(crate) struct TestCase {
    pub(crate) place: String,
    pub(crate) text: String,
    pub(crate) steps: Vec<CaseStep>,
    differences: Vec<Difference>,
    reason: Option<String>,
}

impl TestCase {
    /// The reply expected from ringkv at this step instead of redis-server's, in these circumstances.
    pub(crate) fn difference(&self, step: usize, circumstances: &[&str]) -> Option<&Difference> {
        let applies = |difference: &&Difference| {
            difference.step == step && difference.only.iter().all(|only| circumstances.contains(&only.as_str()))
        };
        self.differences.iter().find(applies)
    }

    /// Whether ringkv differs in any step.
    pub(crate) fn has_differences(&self) -> bool {
        !self.differences.is_empty()
    }
}

impl fmt::Display for TestCase {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.place, self.text)
    }
}

/// Parses all cases of a file. An error names the line.
pub(crate) fn parse(file: &str, text: &str) -> Result<Vec<TestCase>, String> {
    let mut cases: Vec<TestCase> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let place = format!("{file}:{number}");
        let failed = |what: &str| format!("{place}: {what}");
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(annotation) = line.strip_prefix("  ") {
            let case = cases.last_mut().ok_or_else(|| failed("no case above"))?;
            add_annotation(case, annotation).map_err(|what| failed(&what))?;
        } else {
            let steps = words(line).and_then(|words| steps(&words)).map_err(|what| failed(&what))?;
            let text = line.to_owned();
            cases.push(TestCase { place, text, steps, differences: Vec::new(), reason: None });
        }
    }
    match cases.iter().find(|case| case.reason.is_some() == case.differences.is_empty()) {
        Some(case) => Err(format!("{}: a difference has a reply and a reason", case.place)),
        None => Ok(cases),
    }
}

fn add_annotation(case: &mut TestCase, annotation: &str) -> Result<(), String> {
    let (head, rest) = annotation.split_once(": ").ok_or("neither `differs: ...` nor `because: ...`")?;
    if head == "because" {
        case.reason = Some(rest.to_owned());
        return Ok(());
    }
    let mut head = head.split(' ').peekable();
    if head.next() != Some("differs") {
        return Err("neither `differs` nor `because`".to_owned());
    }
    let position = head.peek().and_then(|word| word.parse::<usize>().ok());
    let step = position.unwrap_or(case.steps.len());
    if position.is_some() {
        head.next();
    }
    if step == 0 || step > case.steps.len() {
        return Err(format!("there is no command {step}"));
    }
    let only: Vec<String> = head.map(str::to_owned).collect();
    if let Some(word) = only.iter().find(|word| !["resp2", "resp3", "alone", "cluster"].contains(&word.as_str())) {
        return Err(format!("differs where: {word}?"));
    }
    case.differences.push(Difference { step: step - 1, only, reply: reply(rest)? });
    Ok(())
}

pub(crate) fn reply(text: &str) -> Result<Vec<u8>, String> {
    if !text.starts_with('"') {
        return Ok(format!("{text}\r\n").into_bytes());
    }
    match words(text)?.as_slice() {
        [word] => Ok(word.bytes.clone()),
        _ => Err("a reply is a line, or bytes in quotes".to_owned()),
    }
}

/// A word, and whether it is bare: only bare words can be syntax, such as `|` and `!raw`.
#[derive(Clone)]
struct Word {
    bytes: Vec<u8>,
    is_bare: bool,
}

impl Word {
    fn is(&self, text: &str) -> bool {
        self.is_bare && self.bytes == text.as_bytes()
    }
}

fn steps(words: &[Word]) -> Result<Vec<CaseStep>, String> {
    let mut steps = Vec::new();
    for words in words.split(|word| word.is("|")) {
        match words {
            [first, rest @ ..] if first.is("!repeat") => {
                for copy in numbered_copies(rest)? {
                    steps.push(step(&copy)?);
                }
            }
            _ => steps.push(step(words)?),
        }
    }
    Ok(steps)
}

/// As many copies of the other words as the first word says, each with its number in the place of `#`.
fn numbered_copies(words: &[Word]) -> Result<Vec<Vec<Word>>, String> {
    let count = words.first().and_then(|count| String::from_utf8_lossy(&count.bytes).parse::<usize>().ok());
    let numbered = |word: &Word, number: usize| {
        let parts: Vec<&[u8]> = word.bytes.split(|&byte| byte == b'#').collect();
        Word { bytes: parts.join(number.to_string().as_bytes()), is_bare: word.is_bare }
    };
    let copy = |number| words[1..].iter().map(|word| numbered(word, number)).collect();
    Ok((0..count.ok_or("a count has to follow")?).map(copy).collect())
}

fn step(words: &[Word]) -> Result<CaseStep, String> {
    if let Some(at) = words.iter().position(|word| word.is("!for")) {
        return step(&[&words[..at], &numbered_copies(&words[at + 1..])?.concat()].concat());
    }
    let first = words.first().ok_or("an empty command")?;
    if first.is("2>") {
        return step(&words[1..]).map(|step| CaseStep::Second(Box::new(step)));
    }
    if first.is("!block") {
        return Ok(CaseStep::Block(words[1..].iter().map(|word| word.bytes.clone()).collect()));
    }
    if first.is("!next") {
        return if words.len() == 1 { Ok(CaseStep::Next) } else { Err("takes no word".to_owned()) };
    }
    if first.is("!raw") || first.is("!gone") {
        let [_, only] = words else { return Err("takes one word".to_owned()) };
        let bytes = only.bytes.clone();
        return Ok(if first.is("!raw") { CaseStep::Raw(bytes) } else { CaseStep::Gone(bytes) });
    }
    let mut words: Vec<Vec<u8>> = words.iter().map(|word| word.bytes.clone()).collect();
    let matching = match first.bytes.first() {
        Some(b'~') if first.is_bare => ReplyMatch::Near,
        Some(b'?') if first.is_bare => ReplyMatch::Kind,
        Some(b'%') if first.is_bare => ReplyMatch::AnyOrder,
        Some(b'&') if first.is_bare => ReplyMatch::PairsInAnyOrder,
        _ => ReplyMatch::Exact,
    };
    if matching != ReplyMatch::Exact {
        words[0].remove(0);
    }
    Ok(CaseStep::Command { words, matching })
}

fn words(line: &str) -> Result<Vec<Word>, String> {
    let mut signs = line.chars().peekable();
    let mut words = Vec::new();
    loop {
        while signs.next_if_eq(&' ').is_some() {}
        if signs.peek().is_none() {
            return Ok(words);
        }
        words.push(word(&mut signs)?);
    }
}

fn word(signs: &mut Peekable<Chars<'_>>) -> Result<Word, String> {
    let mut word = Word { bytes: Vec::new(), is_bare: true };
    while let Some(sign) = signs.next_if(|sign| *sign != ' ') {
        match sign {
            '"' => {
                word.is_bare = false;
                quoted(signs, &mut word.bytes)?;
            }
            '<' => {
                word.is_bare = false;
                repeated(signs, &mut word.bytes)?;
            }
            _ => word.bytes.extend_from_slice(sign.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Ok(word)
}

fn quoted(signs: &mut Peekable<Chars<'_>>, bytes: &mut Vec<u8>) -> Result<(), String> {
    loop {
        match signs.next().ok_or("a quote without an end")? {
            '"' => return Ok(()),
            '\\' => bytes.push(escaped(signs)?),
            sign => bytes.extend_from_slice(sign.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

fn escaped(signs: &mut Peekable<Chars<'_>>) -> Result<u8, String> {
    match signs.next() {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some(sign @ ('\\' | '"')) => Ok(u8::try_from(sign).expect("it is ASCII")),
        Some('x') => {
            let digits: String = signs.by_ref().take(2).collect();
            u8::from_str_radix(&digits, 16).map_err(|_| format!("\\x{digits}?"))
        }
        other => Err(format!("\\{}?", other.unwrap_or(' '))),
    }
}

fn repeated(signs: &mut Peekable<Chars<'_>>, bytes: &mut Vec<u8>) -> Result<(), String> {
    let inside: String = signs.by_ref().take_while(|sign| *sign != '>').collect();
    let (count, text) = inside.split_once('*').ok_or("in <> stands a count, *, and what is repeated")?;
    let count: usize = count.parse().map_err(|_| format!("no count: {count}"))?;
    bytes.extend(text.as_bytes().repeat(count));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &[&str], matching: ReplyMatch) -> CaseStep {
        CaseStep::Command { words: words.iter().map(|word| word.as_bytes().to_vec()).collect(), matching }
    }

    #[test]
    fn a_line_is_a_case_of_several_commands() {
        let cases =
            parse("f", "# no case\n\nSET k \"a |\\x00\" | ~TTL k | %KEYS * | ?TIME\nGET <3*ab>c | \"~x\"\n").unwrap();
        assert_eq!(cases.len(), 2);
        assert_eq!(cases[0].place, "f:3");
        let expected = [
            command(&["SET", "k", "a |\0"], ReplyMatch::Exact),
            command(&["TTL", "k"], ReplyMatch::Near),
            command(&["KEYS", "*"], ReplyMatch::AnyOrder),
            command(&["TIME"], ReplyMatch::Kind),
        ];
        assert_eq!(cases[0].steps, expected);
        let expected = [command(&["GET", "abababc"], ReplyMatch::Exact), command(&["~x"], ReplyMatch::Exact)];
        assert_eq!(cases[1].steps, expected);
        assert_eq!(
            parse("f", "!raw \"a\\r\\n\" | !gone k").unwrap()[0].steps,
            [CaseStep::Raw(b"a\r\n".to_vec()), CaseStep::Gone(b"k".to_vec())]
        );
    }

    #[test]
    fn words_and_commands_are_generated() {
        let steps = |text| parse("f", text).unwrap().remove(0).steps;
        assert_eq!(steps("HSET h !for 2 f# #.# | !repeat 2 &A #"), steps("HSET h f0 0.0 f1 1.1 | &A 0 | &A 1"));
    }

    #[test]
    fn a_second_client_takes_part() {
        let expected = [
            CaseStep::Second(Box::new(command(&["GET", "k"], ReplyMatch::Kind))),
            CaseStep::Next,
            CaseStep::Second(Box::new(CaseStep::Next)),
        ];
        assert_eq!(parse("f", "2> ?GET k | !next | 2> !next").unwrap()[0].steps, expected);
    }

    #[test]
    fn a_difference_is_found_where_it_holds() {
        let text = "A | B\n  differs: -ERR no\n  differs 1 resp3 alone: \"_\\r\\n\"\n  because: it does\n";
        let case = &parse("f", text).unwrap()[0];
        assert_eq!(case.difference(1, &["resp2", "cluster"]).unwrap().reply, b"-ERR no\r\n");
        assert_eq!(case.difference(0, &["resp3", "alone"]).unwrap().reply, b"_\r\n");
        assert!(case.difference(0, &["resp2", "alone"]).is_none());
        assert!(case.difference(0, &["resp3", "cluster"]).is_none());
    }

    #[test]
    fn errors_name_the_line() {
        for (text, what) in [
            ("  differs: x", "f:1: no case above"),
            ("A\n  differs: x", "f:1: a difference has a reply and a reason"),
            ("A\n  because: x", "f:1: a difference has a reply and a reason"),
            ("A\n  differs 2: x", "f:2: there is no command 2"),
            ("A\n  differs here: x", "f:2: differs where: here?"),
            ("A\n  word", "f:2: neither `differs: ...` nor `because: ...`"),
            ("A \"b", "f:1: a quote without an end"),
            ("A | | B", "f:1: an empty command"),
            ("A \"\\q\"", "f:1: \\q?"),
            ("!raw a b", "f:1: takes one word"),
            ("!next a", "f:1: takes no word"),
            ("2>", "f:1: an empty command"),
        ] {
            assert_eq!(parse("f", text).unwrap_err(), what, "{text}");
        }
    }
}
