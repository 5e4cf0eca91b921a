//! INCR, DECR, INCRBY and DECRBY: the value is a 64-bit integer in decimal digits.

use bytes::Bytes;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;

/// INCR key.
pub(crate) fn incr(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    add(context, 1)
}

/// DECR key.
pub(crate) fn decr(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    add(context, -1)
}

/// INCRBY key increment.
pub(crate) fn incr_by(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let increment = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    add(context, increment)
}

/// DECRBY key decrement.
pub(crate) fn decr_by(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let decrement = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    let increment = decrement.checked_neg().ok_or(CommandError::DecrementWouldOverflow)?;
    add(context, increment)
}

/// Adds to the key's value and keeps its expiry. A missing key counts as 0.
fn add(context: &mut UpdateContext<'_>, increment: i64) -> Result<(), CommandError> {
    let current = context.string()?;
    let number = current.map_or(Some(0), |held| parse_i64(held.value.as_block()?)).ok_or(CommandError::NotAnInteger)?;
    let sum = number.checked_add(increment).ok_or(CommandError::IncrementWouldOverflow)?;
    let expires_at = current.and_then(|held| held.expires_at);
    context.put(0, Bytes::copy_from_slice(itoa::Buffer::new().format(sum).as_bytes()), expires_at);
    context.integer(sum);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    // The expected replies are those of redis-server 7.0.15.

    #[test]
    fn counters_start_at_zero_and_keep_their_expiry() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("INCR k"), ":1\r\n");
        assert_eq!(bench.ask("INCRBY k 41"), ":42\r\n");
        assert_eq!(bench.ask("DECR k"), ":41\r\n");
        assert_eq!(bench.ask("DECRBY k -9"), ":50\r\n");
        assert_eq!(bench.ask("GET k"), "$2\r\n50\r\n");
        bench.ask("SET k 9 PX 1000");
        assert_eq!(bench.ask("INCR k"), ":10\r\n");
        assert_eq!(bench.ask("PTTL k"), ":1000\r\n");
    }

    #[test]
    fn a_failed_increment_changes_nothing() {
        let mut bench = TestBench::single_node();
        let not_an_integer = "-ERR value is not an integer or out of range\r\n";
        let overflow = "-ERR increment or decrement would overflow\r\n";
        bench.ask("SET k 9223372036854775807");
        assert_eq!(bench.ask("INCR k"), overflow);
        assert_eq!(bench.ask("INCRBY k x"), not_an_integer);
        assert_eq!(bench.ask("DECRBY k -9223372036854775808"), "-ERR decrement would overflow\r\n");
        assert_eq!(bench.ask("GET k"), "$19\r\n9223372036854775807\r\n");
        bench.ask("SET k ' 1'");
        assert_eq!(bench.ask("INCR k"), not_an_integer);
    }
}
