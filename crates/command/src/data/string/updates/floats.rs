//! INCRBYFLOAT: a value that is a decimal fraction.

use ringkv_cluster::handler::UpdateContext;

use crate::data::string::long_double::LongDouble;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// INCRBYFLOAT key increment.
pub(crate) fn incr_by_float(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let parse = |text: &[u8]| LongDouble::parse(text).ok_or(CommandError::NotAFloat);
    let current = context.string()?;
    let number = parse(current.map_or(Some(&b"0"[..]), |held| held.value.as_block()).ok_or(CommandError::NotAFloat)?)?;
    let sum = number.checked_add(parse(context.args[2])?).ok_or(CommandError::InfiniteSum)?.text();
    context.bulk(sum.as_bytes());
    context.put(0, sum, current.and_then(|held| held.expires_at));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    // The expected replies are those of redis-server 7.0.15.

    #[test]
    fn fractions_are_added_and_the_expiry_stays() {
        let mut bench = TestBench::single_node();
        let not_a_float = "-ERR value is not a valid float\r\n";
        let infinite = "-ERR increment would produce NaN or Infinity\r\n";
        for (request, reply) in [
            ("INCRBYFLOAT k 0.1", "$3\r\n0.1\r\n"),
            ("INCRBYFLOAT k 0.2", "$3\r\n0.3\r\n"),
            ("GET k", "$3\r\n0.3\r\n"),
            ("INCRBYFLOAT k -0.3", "$1\r\n0\r\n"),
            ("INCRBYFLOAT k inf", infinite),
            ("INCRBYFLOAT k nan", not_a_float),
            ("INCRBYFLOAT k x", not_a_float),
            ("SET k abc", "+OK\r\n"),
            ("INCRBYFLOAT k 1", not_a_float),
            ("SET k ''", "+OK\r\n"),
            ("INCRBYFLOAT k 1", not_a_float),
            ("SET k 1 EX 100", "+OK\r\n"),
            ("INCRBYFLOAT k 1.5", "$3\r\n2.5\r\n"),
            ("TTL k", ":100\r\n"),
        ] {
            assert_eq!(bench.ask(request), reply, "{request}");
        }
    }
}
