//! LCS: the longest subsequence that two values have in common.
//!
//! The keys may be in different slots; each is read separately. The work grows with the product of the lengths, and
//! Redis refuses values for which it would need more memory than its largest value has. This implementation has the
//! same limit, although it needs only one bit per pair of bytes. Even that much work takes a good part of a second, so
//! a long comparison runs on a thread of its own.

mod table;

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::value::StringRef;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::work::Work;

use table::{LcsTable, Match};

/// What LCS replies in place of WRONGTYPE.
const NO_STRINGS: &str = "ERR The specified keys must contain string values";

/// The options of LCS.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LcsOptions {
    /// LEN: the reply is only the length.
    length: bool,
    /// IDX: the reply has the positions of the matches in both values.
    indexes: bool,
    /// WITHMATCHLEN: with the length of each match.
    match_lengths: bool,
    /// MINMATCHLEN: without matches that are shorter.
    match_length_min: usize,
}

/// LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN].
pub(crate) fn lcs(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let string = |key: usize| context.current[key].map_or(Some(StringRef::EMPTY), |current| current.value.as_string());
    let (one, other) = string(0).zip(string(1)).ok_or(CommandError::text(NO_STRINGS))?;
    let options = parse_options(context.args[3..].iter().copied())?;
    Work::Steps((one.len() + 1).saturating_mul(other.len() + 1)).announce(context)?;
    reserve::building(context, || table::memory_for(one.len(), other.len()))?;
    let (one, other) = (one.to_bytes(), other.to_bytes());
    let mut table = LcsTable::new(&one, &other, !options.length)?;
    table.fill();
    write_reply(&table, options, context.protocol, context.out);
    Ok(())
}

/// Reads the arguments of LCS after its keys.
pub(crate) fn parse_options<'a>(args: impl IntoIterator<Item = &'a [u8]>) -> Result<LcsOptions, CommandError> {
    let mut options = LcsOptions::default();
    let mut args = args.into_iter();
    while let Some(option) = args.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("LEN") {
            options.length = true;
        } else if is("IDX") {
            options.indexes = true;
        } else if is("WITHMATCHLEN") {
            options.match_lengths = true;
        } else if is("MINMATCHLEN") {
            let length_min = parse_i64(args.next().ok_or(CommandError::Syntax)?).ok_or(CommandError::NotAnInteger)?;
            options.match_length_min = usize::try_from(length_min).unwrap_or(0);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    if options.length && options.indexes { Err(CommandError::LcsOptions) } else { Ok(options) }
}

fn write_reply(table: &LcsTable<'_>, options: LcsOptions, protocol: Protocol, out: &mut Vec<u8>) {
    let length = i64::try_from(table.length()).unwrap_or(i64::MAX);
    if options.length {
        return reply::integer(out, length);
    }
    let matches = table.matches();
    if !options.indexes {
        return reply::bulk(out, &table.text(&matches));
    }
    let shown: Vec<&Match> = matches.iter().filter(|found| found.length >= options.match_length_min).collect();
    reply::map(out, protocol, 2);
    reply::bulk(out, b"matches");
    reply::array(out, shown.len());
    for found in shown {
        reply::array(out, if options.match_lengths { 3 } else { 2 });
        for start in [found.one, found.other] {
            reply::array(out, 2);
            write_position(out, start);
            write_position(out, start + found.length - 1);
        }
        if options.match_lengths {
            write_position(out, found.length);
        }
    }
    reply::bulk(out, b"len");
    reply::integer(out, length);
}

fn write_position(out: &mut Vec<u8>, position: usize) {
    reply::count(out, position);
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    // The replies were recorded from redis-server 7.0.15.

    const ALL: &str = "$7\r\nmatches\r\n*2\r\n*2\r\n*2\r\n:4\r\n:7\r\n*2\r\n:5\r\n:8\r\n\
                       *2\r\n*2\r\n:2\r\n:3\r\n*2\r\n:0\r\n:1\r\n$3\r\nlen\r\n:6\r\n";

    #[tokio::test]
    async fn the_reply_has_four_formats() {
        let mut bench = TestBench::single_node();
        bench.ask("MSET a ohmytext b mynewtext");
        let long = "*4\r\n$7\r\nmatches\r\n*1\r\n*3\r\n*2\r\n:4\r\n:7\r\n*2\r\n:5\r\n:8\r\n:4\r\n$3\r\nlen\r\n:6\r\n";
        for (request, answer) in [
            ("LCS a b", "$6\r\nmytext\r\n"),
            ("LCS a b LEN", ":6\r\n"),
            ("LCS a b IDX", &format!("*4\r\n{ALL}")),
            ("LCS a b idx minmatchlen -4", &format!("*4\r\n{ALL}")),
            ("LCS a b IDX MINMATCHLEN 4 WITHMATCHLEN", long),
            ("LCS a b MINMATCHLEN 3 WITHMATCHLEN", "$6\r\nmytext\r\n"),
        ] {
            assert_eq!(bench.ask_and_wait(request).await, answer, "{request}");
        }
        bench.ask("HELLO 3");
        assert_eq!(bench.ask_and_wait("LCS a b IDX").await, format!("%2\r\n{ALL}"));
    }

    #[tokio::test]
    async fn missing_keys_are_empty_and_a_value_is_all_of_itself() {
        let mut bench = TestBench::single_node();
        bench.ask("SET a abc");
        let itself = "*4\r\n$7\r\nmatches\r\n*1\r\n*2\r\n*2\r\n:0\r\n:2\r\n*2\r\n:0\r\n:2\r\n$3\r\nlen\r\n:3\r\n";
        for (request, answer) in [
            ("LCS none a", "$0\r\n\r\n"),
            ("LCS none a IDX", "*4\r\n$7\r\nmatches\r\n*0\r\n$3\r\nlen\r\n:0\r\n"),
            ("LCS none none LEN", ":0\r\n"),
            ("LCS a a IDX", itself),
        ] {
            assert_eq!(bench.ask_and_wait(request).await, answer, "{request}");
        }
    }

    #[tokio::test]
    async fn invalid_options_are_refused() {
        let mut bench = TestBench::single_node();
        let both = "-ERR If you want both the length and indexes, please just use IDX.\r\n";
        let not_an_integer = "-ERR value is not an integer or out of range\r\n";
        for (request, answer) in [
            ("LCS a b LEN IDX", both),
            ("LCS a b FOO", "-ERR syntax error\r\n"),
            ("LCS a b MINMATCHLEN", "-ERR syntax error\r\n"),
            ("LCS a b MINMATCHLEN x", not_an_integer),
            ("LCS a b idx idx len x", "-ERR syntax error\r\n"),
        ] {
            assert_eq!(bench.ask_and_wait(request).await, answer, "{request}");
        }
    }

    #[tokio::test]
    async fn values_whose_comparison_would_take_too_much_are_refused() {
        let mut bench = TestBench::single_node();
        bench.ask("SETRANGE a 11584 a");
        let answer = bench.ask_and_wait("LCS a a").await;
        assert_eq!(answer, "-ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len\r\n");
    }
}
