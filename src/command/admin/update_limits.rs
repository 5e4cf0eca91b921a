//! The limits of transactions and scripts as settings of CONFIG GET and CONFIG SET.

use std::sync::atomic::Ordering;

use crate::command::server::Server;
use crate::config::{
    DATABASES, NumericSetting, SCRIPT_MEMORY_BYTES_MAX, SCRIPT_TIME_LIMIT_MS, TRANSACTION_KEYS_MAX,
    VALUE_CACHE_BYTES_MAX,
};

/// One of these settings.
#[derive(Clone, Copy)]
pub(super) enum UpdateLimit {
    TransactionKeys,
    ScriptTime,
    ScriptMemory,
    ValueCache,
    Databases,
}

/// Each under all its names.
pub(super) const ALL: [(&str, UpdateLimit); 7] = [
    ("databases", UpdateLimit::Databases),
    ("transaction-keys-max", UpdateLimit::TransactionKeys),
    ("script-time-limit-ms", UpdateLimit::ScriptTime),
    ("busy-reply-threshold", UpdateLimit::ScriptTime),
    ("lua-time-limit", UpdateLimit::ScriptTime),
    ("script-memory-bytes-max", UpdateLimit::ScriptMemory),
    ("value-cache-bytes-max", UpdateLimit::ValueCache),
];

/// Applies the configured limits.
pub(crate) fn configure_update_limits(server: &Server) {
    let settings = &server.settings;
    UpdateLimit::TransactionKeys.set(server, settings.transaction_keys_max as u64);
    UpdateLimit::ScriptTime.set(server, settings.script_time_limit_ms);
    UpdateLimit::ScriptMemory.set(server, settings.script_memory_bytes_max as u64);
    UpdateLimit::ValueCache.set(server, settings.value_cache_bytes_max as u64);
    UpdateLimit::Databases.set(server, settings.databases.into());
}

impl UpdateLimit {
    pub(super) fn range(self) -> &'static NumericSetting {
        match self {
            Self::TransactionKeys => &TRANSACTION_KEYS_MAX,
            Self::ScriptTime => &SCRIPT_TIME_LIMIT_MS,
            Self::ScriptMemory => &SCRIPT_MEMORY_BYTES_MAX,
            Self::ValueCache => &VALUE_CACHE_BYTES_MAX,
            Self::Databases => &DATABASES,
        }
    }

    pub(super) fn get(self, Server { replica, .. }: &Server) -> u64 {
        match self {
            Self::TransactionKeys => replica.limits.keys_max.load(Ordering::Relaxed) as u64,
            Self::ScriptTime => replica.limits.script_ms.load(Ordering::Relaxed),
            Self::ScriptMemory => replica.limits.script_bytes.load(Ordering::Relaxed) as u64,
            Self::ValueCache => replica.value_cache.bytes_max() as u64,
            Self::Databases => replica.limits.databases().into(),
        }
    }

    pub(super) fn set(self, Server { replica, .. }: &Server, value: u64) {
        let size = usize::try_from(value).unwrap_or(usize::MAX);
        match self {
            Self::TransactionKeys => replica.limits.keys_max.store(size, Ordering::Relaxed),
            Self::ScriptTime => replica.limits.script_ms.store(value, Ordering::Relaxed),
            Self::ScriptMemory => replica.limits.script_bytes.store(size, Ordering::Relaxed),
            Self::ValueCache => replica.value_cache.set_bytes_max(size),
            Self::Databases => replica.limits.databases.store(value.try_into().unwrap_or(u16::MAX), Ordering::Relaxed),
        }
    }
}
