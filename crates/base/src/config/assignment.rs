//! What `ringkv set` and CLUSTER SET say about a setting that CONFIG SET could change on one node.

use super::setting::{Effect, Source};
use super::settings::{LoadedConfig, Setting};

const PASSWORD: &str = "the password of all nodes is that of the user default; change it with `ringkv set \
                        --requirepass-file FILE` or ACL SETUSER";

/// A value for all nodes.
#[derive(Clone)]
pub struct Assignment {
    /// The setting to change or reset.
    pub setting: &'static Setting,
    /// `None` gives each node the value of its own configuration back.
    pub value: Option<String>,
}

impl Assignment {
    /// Stands in place of a name, before the setting that is to lose its value for all nodes.
    pub const RESET: &str = "RESET";

    /// Parses a pair of arguments of CLUSTER SET; `None` if it is about another kind of setting. The error says what to
    /// write instead.
    ///
    /// # Errors
    /// The value is invalid, or the setting cannot be set or reset in this way.
    pub fn parse(name: &str, value: &str) -> Result<Option<Self>, String> {
        if name.eq_ignore_ascii_case(Self::RESET) {
            let advice = || format!("{value} cannot be reset; name a setting that CONFIG SET can change");
            return Ok(Some(Self { setting: mutable(value)?.ok_or_else(advice)?, value: None }));
        }
        let Some(setting) = mutable(name)? else { return Ok(None) };
        let checked = setting.set(&mut LoadedConfig::default(), value.as_bytes(), Source::Command);
        checked.map_err(|advice| format!("invalid {name}: {advice}"))?;
        Ok(Some(Self { setting, value: Some(value.to_owned()) }))
    }
}

/// The password is left to the users, which keep and send only its digest.
fn mutable(name: &str) -> Result<Option<&'static Setting>, String> {
    match Setting::of_any_name(name) {
        Some(setting) if setting.effect == Effect::Password => Err(PASSWORD.to_owned()),
        setting => Ok(setting.filter(|setting| setting.is_mutable())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str, value: &str) -> Result<Option<&'static str>, String> {
        Ok(Assignment::parse(name, value)?.map(|assignment| assignment.setting.key))
    }

    #[test]
    fn a_setting_is_found_by_each_of_its_names() {
        for (name, value) in [("max_clients", "5"), ("Max-Clients", "5"), ("maxclients", "5"), ("reset", "maxclients")]
        {
            assert_eq!(key(name, value), Ok(Some("max_clients")), "{name}");
        }
        for other in ["write_quorum", "move_rate", "zone.a", "dir", ""] {
            assert_eq!(key(other, "1"), Ok(None), "{other}");
        }
    }

    #[test]
    fn a_mistake_says_what_to_write() {
        for (name, value, advice) in [
            ("timeout", "-1", "invalid timeout: argument must be between"),
            ("requirepass", "sesame", "--requirepass-file"),
            ("RESET", "write_quorum", "write_quorum cannot be reset"),
        ] {
            assert!(key(name, value).unwrap_err().contains(advice), "{name}");
        }
    }
}
