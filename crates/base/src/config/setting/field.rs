//! The types that hold the values of settings, and their conversion from and to text.

use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;

use super::kind::Source;
use crate::config::{
    AclPubsubDefault, AppendFsync, ClientView, EventClasses, LogLevel, MaxmemoryClients, MaxmemoryPolicy, OutputLimits,
    QuorumErrors, SaveRules, Secret, Supervised, TlsAuthClients,
};
use crate::redis_version::RedisVersion;

/// Shown instead of a password.
const HIDDEN: &str = "(hidden)";

/// The field of a setting.
pub(in crate::config) trait Field {
    /// Takes a value that the kind of the setting has checked. It is bytes, because a path need not be UTF-8.
    fn set(&mut self, value: &[u8], source: Source) -> Result<(), String>;

    fn show(&self) -> String;
}

fn parse<T: FromStr<Err: Display>>(value: &[u8]) -> Result<T, String> {
    String::from_utf8_lossy(value).parse().map_err(|error: T::Err| error.to_string())
}

/// Implements [`Field`] by `FromStr` and `Display`.
macro_rules! plain_fields {
    ($($type:ty),+) => {$(
        impl Field for $type {
            fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
                *self = parse(value)?;
                Ok(())
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

plain_fields!(u16, u32, u64, usize, i64, f64, String, EventClasses, MaxmemoryClients, RedisVersion);
plain_fields!(AclPubsubDefault, AppendFsync, ClientView, MaxmemoryPolicy, QuorumErrors, Supervised, TlsAuthClients);

impl Field for bool {
    fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
        *self = parse(value)?;
        Ok(())
    }

    fn show(&self) -> String {
        if *self { "yes" } else { "no" }.to_owned()
    }
}

/// Implements [`Field`] for an option that is `None` until the setting is given.
macro_rules! optional_fields {
    ($($type:ty),+) => {$(
        impl Field for Option<$type> {
            fn set(&mut self, value: &[u8], source: Source) -> Result<(), String> {
                self.get_or_insert_default().set(value, source)
            }

            fn show(&self) -> String {
                self.as_ref().map(Field::show).unwrap_or_default()
            }
        }
    )+};
}

optional_fields!(bool, String, SaveRules);

/// A port or a quorum, where 0 is none.
impl Field for Option<u16> {
    fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
        *self = Some(parse(value)?).filter(|&port| port > 0);
        Ok(())
    }

    fn show(&self) -> String {
        self.unwrap_or(0).to_string()
    }
}

impl Field for Option<PathBuf> {
    fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
        *self = (!value.is_empty()).then(|| OsStr::from_bytes(value).into());
        Ok(())
    }

    fn show(&self) -> String {
        self.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    }
}

impl Field for Option<Secret> {
    fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
        *self = if value.is_empty() { None } else { Some(Secret::new(parse(value)?)) };
        Ok(())
    }

    fn show(&self) -> String {
        if self.is_some() { HIDDEN } else { "" }.to_owned()
    }
}

impl Field for Option<LogLevel> {
    fn set(&mut self, value: &[u8], source: Source) -> Result<(), String> {
        let says_nothing = value.trim_ascii().is_empty() && source != Source::Command;
        *self = if says_nothing { None } else { Some(parse(value)?) };
        Ok(())
    }

    fn show(&self) -> String {
        self.clone().unwrap_or_default().to_string()
    }
}

impl Field for SaveRules {
    fn set(&mut self, value: &[u8], source: Source) -> Result<(), String> {
        let Self(rules) = parse(value).map_err(|advice| source.error(&advice, "Invalid save parameters"))?;
        // The lines of a redis.conf add up, and an empty one clears them.
        if source != Source::Directive || rules.is_empty() {
            self.0.clear();
        }
        self.0.extend(rules);
        Ok(())
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Field for OutputLimits {
    fn set(&mut self, value: &[u8], _: Source) -> Result<(), String> {
        *self = self.changed_by(&String::from_utf8_lossy(value))?;
        Ok(())
    }

    fn show(&self) -> String {
        self.to_string()
    }
}
