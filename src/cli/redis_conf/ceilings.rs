//! Limits that Redis lets an operator raise further than ringkv can go. A node starts with its own largest value then, and
//! warns: most such settings are generous rather than needed.

use crate::config::{DATABASES, MAX_CLIENTS, MAX_VALUE_BYTES, NumericSetting, TCP_KEEPALIVE, parse_memory};

const CEILINGS: [(&str, NumericSetting); 4] = [
    ("databases", DATABASES),
    ("maxclients", MAX_CLIENTS),
    ("proto-max-bulk-len", MAX_VALUE_BYTES),
    ("tcp-keepalive", TCP_KEEPALIVE),
];

/// The number to use if `value` is too large for the directive `name`, which adds a warning.
pub(in crate::cli) fn lowered(name: &str, value: &str, warnings: &mut Vec<String>) -> Option<u64> {
    let (_, NumericSetting { max, .. }) = CEILINGS.into_iter().find(|(known, _)| *known == name)?;
    parse_memory(value).is_ok_and(|number| number > max).then(|| {
        warnings.push(format!("`{name}` is lowered to {max}, the most that ringkv supports"));
        max
    })
}
