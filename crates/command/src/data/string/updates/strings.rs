//! APPEND and SETRANGE.

use ringkv_base::value::StringEditor;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;

use super::edit;

/// APPEND key value.
pub(crate) fn append(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (string, added) = (edit::open(context)?, context.args[2]);
    if added.is_empty() && context.current().is_some() {
        context.length(string.get().len());
        return Ok(());
    }
    let end = string.get().len();
    write_at(context, string, end, added)
}

/// SETRANGE key offset value. A gap between the old end and `offset` is filled with zero bytes.
pub(crate) fn set_range(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let offset = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    let offset = usize::try_from(offset).map_err(|_| CommandError::OffsetOutOfRange)?;
    let (string, part) = (edit::open(context)?, context.args[3]);
    if part.is_empty() {
        context.length(string.get().len());
        return Ok(());
    }
    write_at(context, string, offset, part)
}

/// Writes a part of a string, and replies with the new length.
fn write_at(
    context: &mut UpdateContext<'_>,
    mut string: StringEditor<'_>,
    offset: usize,
    part: &[u8],
) -> Result<(), CommandError> {
    edit::announce(context, &string, offset.saturating_add(part.len()))?;
    string.write(offset, part);
    context.length(string.get().len());
    context.store(0, Some(string.into_value()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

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
