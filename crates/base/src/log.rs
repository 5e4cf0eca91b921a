//! The macros with which all crates log. They are those of `tracing`, with another target.
//!
//! Operators filter the log by targets such as `ringkv::peer`, and `tracing` would use the path of the module, which
//! begins with the name of its crate. These macros use the path that the module has in the package `ringkv`, so a
//! filter keeps working when a module moves to another crate.

#[doc(hidden)]
pub use tracing;

pub use crate::{log_debug as debug, log_error as error, log_info as info, log_trace as trace, log_warn as warn};

/// How the path of a module begins, and how its target begins instead. The first row that matches applies.
const PREFIXES: [(&str, &str); 4] = [
    ("ringkv_base", "ringkv"),
    ("ringkv_cluster", "ringkv"),
    ("ringkv_lua", "ringkv::script"),
    ("ringkv_", "ringkv::"),
];
/// A longer target does not compile.
const TARGET_BYTES_MAX: usize = 96;

/// The target of the events of one module. It is computed at compile time.
pub struct Target {
    bytes: [u8; TARGET_BYTES_MAX],
    length: usize,
}

impl Target {
    /// The target for a result of `module_path!`.
    #[must_use]
    pub const fn of_module(path: &str) -> Self {
        let empty = Self { bytes: [0; TARGET_BYTES_MAX], length: 0 };
        let mut row = 0;
        while row < PREFIXES.len() {
            let (prefix, replacement) = PREFIXES[row];
            // `==` and `strip_prefix` are not available in a `const fn`.
            if let Some((front, rest)) = path.split_at_checked(prefix.len())
                && front.eq_ignore_ascii_case(prefix)
            {
                return empty.append(replacement).append(rest);
            }
            row += 1;
        }
        empty.append(path)
    }

    /// The target as log lines show it.
    #[must_use]
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(text) => text,
            Err(_) => unreachable!(),
        }
    }

    const fn append(mut self, text: &str) -> Self {
        let unused = self.bytes.split_at_mut(self.length).1;
        unused.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        self.length += text.len();
        self
    }
}

/// Logs an event at the given level.
#[doc(hidden)]
#[macro_export]
macro_rules! log_event {
    ($level:ident, $($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log::Target::of_module(module_path!()).as_str();
        $crate::log::tracing::event!(target: LOG_TARGET, $crate::log::tracing::Level::$level, $($event)+)
    }};
}

/// Logs an event as `tracing::error!` does.
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { $crate::log_event!(ERROR, $($event)+) };
}

/// Logs an event as `tracing::warn!` does.
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log_event!(WARN, $($event)+) };
}

/// Logs an event as `tracing::info!` does.
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log_event!(INFO, $($event)+) };
}

/// Logs an event as `tracing::debug!` does.
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log_event!(DEBUG, $($event)+) };
}

/// Logs an event as `tracing::trace!` does.
#[macro_export]
macro_rules! log_trace {
    ($($event:tt)+) => { $crate::log_event!(TRACE, $($event)+) };
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn a_target_is_the_same_in_whichever_crate_its_module_is() {
        for (path, target) in [
            ("ringkv", "ringkv"),
            ("ringkv::server::log", "ringkv::server::log"),
            ("ringkv_base::tls", "ringkv::tls"),
            ("ringkv_cluster::node::repair", "ringkv::node::repair"),
            ("ringkv_lua::vm", "ringkv::script::vm"),
            ("ringkv_peer", "ringkv::peer"),
            ("ringkv_peer::transport::link", "ringkv::peer::transport::link"),
        ] {
            assert_eq!(Target::of_module(path).as_str(), target);
        }
    }
}
