//! EXPIRE, its variants, and PERSIST: they change a key's expiry.
//!
//! An expiry in the past deletes the key, and the reply is 1, as in Redis. A key without an expiry counts as one that
//! expires later than any.

use std::cmp::Ordering;

use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::{CurrentValue, UpdateContext};
use smallvec::SmallVec;

use crate::data::key::read_query::TimeUnit;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;

/// EXPIRE key seconds [NX | XX | GT | LT].
pub(crate) fn expire(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_expiry(context, TimeUnit::Seconds, now_ms(context), "expire")
}

/// PEXPIRE key milliseconds [NX | XX | GT | LT].
pub(crate) fn pexpire(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_expiry(context, TimeUnit::Milliseconds, now_ms(context), "pexpire")
}

/// EXPIREAT key unix-time-seconds [NX | XX | GT | LT].
pub(crate) fn expire_at(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_expiry(context, TimeUnit::Seconds, 0, "expireat")
}

/// PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT].
pub(crate) fn pexpire_at(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_expiry(context, TimeUnit::Milliseconds, 0, "pexpireat")
}

/// PERSIST key.
#[expect(clippy::unnecessary_wraps, reason = "the shape of all rules")]
pub(crate) fn persist(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let current = context.current[0].filter(|held| held.expires_at.is_some());
    if current.is_some() {
        context.expire(0, None);
    }
    context.integer(i64::from(current.is_some()));
    Ok(())
}

/// The time to which relative times are added.
fn now_ms(context: &UpdateContext<'_>) -> i64 {
    i64::try_from(context.now.0).unwrap_or(i64::MAX)
}

/// Sets the key's expiry, counted from `base`, if the key exists and the options allow it.
fn set_expiry(
    context: &mut UpdateContext<'_>,
    unit: TimeUnit,
    base: i64,
    command: &'static str,
) -> Result<(), CommandError> {
    let conditions = ExpireCondition::parse(&context.args[3..])?;
    let number = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    let at = unix_ms(number, unit, base).ok_or(CommandError::InvalidExpireTime(command))?;
    let allowed =
        |current: &CurrentValue<'_>| conditions.iter().all(|condition| condition.allows(current.expires_at, at));
    if !context.current[0].as_ref().is_some_and(allowed) {
        context.integer(0);
        return Ok(());
    }
    match u64::try_from(at).map(UnixMs) {
        Ok(at) if at > context.now => context.expire(0, Some(at)),
        Ok(_) | Err(_) => context.delete(0),
    }
    context.integer(1);
    Ok(())
}

/// `number` units after `base`, in Unix milliseconds; `None` if that overflows.
pub(crate) fn unix_ms(number: i64, unit: TimeUnit, base: i64) -> Option<i64> {
    let ms = match unit {
        TimeUnit::Seconds => number.checked_mul(1000)?,
        TimeUnit::Milliseconds => number,
    };
    ms.checked_add(base)
}

/// Condition on the present expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpireCondition {
    /// NX: there is none.
    Nx,
    /// XX: there is one.
    Xx,
    /// GT: it is earlier than the new one.
    Gt,
    /// LT: it is later than the new one.
    Lt,
}

impl ExpireCondition {
    /// The condition that an option names.
    pub(crate) fn named(option: &[u8]) -> Option<Self> {
        let names: [(&[u8], Self); 4] = [(b"NX", Self::Nx), (b"XX", Self::Xx), (b"GT", Self::Gt), (b"LT", Self::Lt)];
        names.into_iter().find_map(|(name, condition)| option.eq_ignore_ascii_case(name).then_some(condition))
    }

    fn parse(options: &[&[u8]]) -> Result<SmallVec<[Self; 2]>, CommandError> {
        let mut conditions = SmallVec::new();
        for option in options {
            let condition = Self::named(option).ok_or_else(|| CommandError::unsupported_option(option))?;
            if !conditions.contains(&condition) {
                conditions.push(condition);
            }
        }
        if conditions.contains(&Self::Nx) && conditions.len() > 1 {
            return Err(CommandError::ExpireNxWithOthers);
        }
        if conditions.contains(&Self::Gt) && conditions.contains(&Self::Lt) {
            return Err(CommandError::ExpireGtWithLt);
        }
        Ok(conditions)
    }

    /// Whether `at` may replace `present`.
    pub(crate) fn allows(self, present: Option<UnixMs>, at: i64) -> bool {
        let order = present.map_or(Ordering::Less, |present| i128::from(at).cmp(&i128::from(present.0)));
        match self {
            Self::Nx => present.is_none(),
            Self::Xx => present.is_some(),
            Self::Gt => order == Ordering::Greater,
            Self::Lt => order == Ordering::Less,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{NOW, TestBench};

    // The expected replies are those of redis-server 7.0.15.

    #[test]
    fn each_command_counts_in_its_unit_from_its_base() {
        let mut bench = TestBench::single_node();
        for (command, pttl) in [
            ("EXPIRE k 10".to_owned(), 10_000),
            ("pexpire k 10".to_owned(), 10),
            (format!("EXPIREAT k {}", NOW.0 / 1000 + 2), 1877),
            (format!("PEXPIREAT k {}", NOW.0 + 3), 3),
        ] {
            assert_eq!(bench.ask(&command), ":0\r\n", "{command}");
            bench.ask("SET k v");
            assert_eq!(bench.ask(&command), ":1\r\n", "{command}");
            assert_eq!(bench.ask("PTTL k"), format!(":{pttl}\r\n"), "{command}");
            assert_eq!(bench.ask("GET k"), "$1\r\nv\r\n");
            bench.ask("DEL k");
        }
    }

    #[test]
    fn a_time_that_has_passed_deletes_the_key() {
        let mut bench = TestBench::single_node();
        for command in [
            "EXPIRE k 0",
            "EXPIRE k -1",
            "EXPIRE k -1 NX",
            "EXPIRE k -9223372036854775 LT",
            "PEXPIRE k -9223372036854775808",
            "EXPIREAT k 0",
            "PEXPIREAT k 1",
        ] {
            bench.ask("SET k v");
            assert_eq!(bench.ask(command), ":1\r\n", "{command}");
            assert_eq!(bench.ask("EXISTS k"), ":0\r\n", "{command}");
            assert_eq!(bench.ask(command), ":0\r\n", "{command}");
        }
        bench.ask("SET k v EX 100");
        assert_eq!(bench.ask("EXPIRE k -1 GT"), ":0\r\n");
        assert_eq!(bench.ask("TTL k"), ":100\r\n");
    }

    #[test]
    fn conditions_look_at_the_present_expiry() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k v");
        for (options, reply) in [
            ("10 GT", 0),
            ("10 XX", 0),
            ("10 LT", 1),
            ("20 LT", 0),
            ("10 lt", 0),
            ("20 nx", 0),
            ("20 gt", 1),
            ("20 GT", 0),
            ("30 XX GT", 1),
            ("10 LT XX", 1),
            ("5 NX NX", 0),
            ("7 xx", 1),
        ] {
            assert_eq!(bench.ask(&format!("EXPIRE k {options}")), format!(":{reply}\r\n"), "{options}");
        }
        assert_eq!(bench.ask("TTL k"), ":7\r\n");
        bench.ask("SET k v");
        assert_eq!(bench.ask("EXPIRE k 10 NX"), ":1\r\n");
        bench.ask("SET k v");
        assert_eq!(bench.ask("EXPIRE k 10 XX LT"), ":0\r\n");
    }

    #[test]
    fn argument_errors_are_those_of_redis() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("EXPIRE k abc", "ERR value is not an integer or out of range"),
            ("EXPIRE k abc FOO", "ERR Unsupported option FOO"),
            ("PEXPIRE k x y z", "ERR Unsupported option y"),
            ("EXPIRE k 1 ''", "ERR Unsupported option "),
            ("EXPIRE k 10 NX XX", "ERR NX and XX, GT or LT options at the same time are not compatible"),
            ("EXPIRE k abc NX GT", "ERR NX and XX, GT or LT options at the same time are not compatible"),
            ("EXPIRE k 10 GT LT", "ERR GT and LT options at the same time are not compatible"),
            ("EXPIRE k 9223372036854775807", "ERR invalid expire time in 'expire' command"),
            ("EXPIRE k 9223372036854775", "ERR invalid expire time in 'expire' command"),
            ("EXPIRE k -9223372036854775808", "ERR invalid expire time in 'expire' command"),
            ("PEXPIRE k 9223372036854775807", "ERR invalid expire time in 'pexpire' command"),
            ("EXPIREAT k 9223372036854775807", "ERR invalid expire time in 'expireat' command"),
            ("EXPIRE k", "ERR wrong number of arguments for 'expire' command"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
        bench.ask("SET k v");
        assert_eq!(bench.ask("PEXPIREAT k 9223372036854775807"), ":1\r\n");
        assert_eq!(bench.ask("PEXPIRETIME k"), ":9223372036854775807\r\n");
    }

    #[test]
    fn persist_removes_an_expiry_once() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("PERSIST k"), ":0\r\n");
        bench.ask("SET k v EX 10");
        assert_eq!(bench.ask("PERSIST k"), ":1\r\n");
        assert_eq!(bench.ask("PERSIST k"), ":0\r\n");
        assert_eq!((bench.ask("TTL k"), bench.ask("GET k")), (":-1\r\n".to_owned(), "$1\r\nv\r\n".to_owned()));
    }
}
