//! APPEND and SETRANGE.

use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::updates::{UpdateContextExt, check_length};
use crate::command::work::Work;
use crate::handler::UpdateContext;

/// APPEND key value.
pub(crate) fn append(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let current = context.string()?;
    let (value, added) = (current.map_or(&[][..], |held| held.value), context.args[2]);
    let length = value.len() + added.len();
    check_length(length)?;
    if current.is_none() || !added.is_empty() {
        Work::Pass(length).announce(context)?;
        context.put(0, [value, added].concat(), current.and_then(|held| held.expires_at));
    }
    context.length(length);
    Ok(())
}

/// SETRANGE key offset value. A gap between the old end and `offset` is filled with zero bytes.
pub(crate) fn set_range(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let offset = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    let offset = usize::try_from(offset).map_err(|_| CommandError::OffsetOutOfRange)?;
    let (current, part) = (context.string()?, context.args[3]);
    let value = current.map_or(&[][..], |held| held.value);
    if part.is_empty() {
        context.length(value.len());
        return Ok(());
    }
    let end = offset.saturating_add(part.len());
    check_length(end)?;
    let mut value = copy_padded(context, value, end)?;
    value[offset..end].copy_from_slice(part);
    context.length(value.len());
    context.put(0, value, current.and_then(|held| held.expires_at));
    Ok(())
}

/// A copy of a string to write to, filled up with zero bytes to at least `length`.
pub(super) fn copy_padded(
    context: &mut UpdateContext<'_>,
    string: &[u8],
    length: usize,
) -> Result<Vec<u8>, CommandError> {
    let length = length.max(string.len());
    Work::Pass(length).announce(context)?;
    let mut copy = Vec::with_capacity(length);
    copy.extend_from_slice(string);
    copy.resize(length, 0);
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use crate::command::testing::TestBench;

    // The expected replies are those of redis-server 7.0.15.

    #[test]
    fn append_lengthens_the_value_and_keeps_its_expiry() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("APPEND k abc"), ":3\r\n");
        assert_eq!(bench.ask("APPEND k def"), ":6\r\n");
        bench.ask("SET k ab EX 100");
        assert_eq!(bench.ask("APPEND k ''"), ":2\r\n");
        assert_eq!(bench.ask("APPEND k cd"), ":4\r\n");
        assert_eq!(bench.ask("GET k"), "$4\r\nabcd\r\n");
        assert_eq!(bench.ask("TTL k"), ":100\r\n");
        assert_eq!(bench.ask("APPEND empty ''"), ":0\r\n");
        assert_eq!(bench.ask("EXISTS empty"), ":1\r\n");
    }

    #[test]
    fn setrange_writes_over_a_part_and_fills_gaps_with_zeros() {
        let mut bench = TestBench::single_node();
        let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
        for (request, reply) in [
            ("SETRANGE none 3 ''", ":0\r\n"),
            ("EXISTS none", ":0\r\n"),
            ("SETRANGE none 3 abc", ":6\r\n"),
            ("GET none", "$6\r\n\0\0\0abc\r\n"),
            ("SETEX k 100 abcd", "+OK\r\n"),
            ("SETRANGE k 1 XX", ":4\r\n"),
            ("SETRANGE k 6 z", ":7\r\n"),
            ("GET k", "$7\r\naXXd\0\0z\r\n"),
            ("TTL k", ":100\r\n"),
            ("SETRANGE k 100 ''", ":7\r\n"),
            ("SETRANGE k -1 ''", "-ERR offset is out of range\r\n"),
            ("SETRANGE k x y", "-ERR value is not an integer or out of range\r\n"),
            ("SETRANGE k 536870911 ''", ":7\r\n"),
            ("SETRANGE k 536870912 x", too_long),
            ("SETRANGE k 9223372036854775807 x", too_long),
        ] {
            assert_eq!(bench.ask(request), reply, "{request}");
        }
    }
}
