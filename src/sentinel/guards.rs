//! Whom the Sentinel port serves.
//!
//! Clients send a Sentinel no password unless they are told to. So the password of the data port does not apply here, but
//! it ends protected mode here, too: such a node is meant for other machines.

use ringkv_command::{RuntimeConfig, Server};

const PROTECTED_MODE: &str = "DENIED Redis is running in protected mode because protected mode is enabled and no password \
    is set. In this mode connections are only accepted from the loopback interface. To serve other machines, give this node \
    of ringkv a `requirepass` or a `sentinel_requirepass`, or set `protected_mode = false`.";
const TLS_ONLY: &str = "ERR this node serves only clients that use TLS, on its Sentinel port too";

/// What a client of another machine needs on the data port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DataAccess {
    /// It is refused: protected mode.
    Closed,
    /// It needs one to be served, or to get all permissions.
    Password,
    Open,
}

impl DataAccess {
    fn of(runtime_config: &RuntimeConfig) -> Self {
        match runtime_config.has_password() {
            false if runtime_config.is_protected() => Self::Closed,
            false if is_unrestricted(runtime_config) => Self::Open,
            true | false => Self::Password,
        }
    }
}

/// Whether a client that is served on the data port may do everything there without a login.
pub(super) fn is_unrestricted(runtime_config: &RuntimeConfig) -> bool {
    !runtime_config.has_password() && runtime_config.users.verify(b"default", b"") == Some(true)
}

/// The settings that decide who is served.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guards {
    data: DataAccess,
    has_own_password: bool,
    /// Whether the node has no plain data port.
    is_tls_only: bool,
}

/// How a client has connected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    /// Whether it runs on this machine.
    pub(super) is_local: bool,
    pub(super) uses_tls: bool,
}

impl Guards {
    pub(super) fn of(Server { settings, runtime_config, port, .. }: &Server) -> Self {
        Self {
            data: DataAccess::of(runtime_config),
            has_own_password: settings.sentinel_requirepass.is_some(),
            is_tls_only: settings.tls_port == Some(*port),
        }
    }

    /// Why a client is not served at all.
    pub(super) fn refusal(self, origin: Origin) -> Option<&'static str> {
        if self.data == DataAccess::Closed && self.is_stranger(origin) {
            return Some(PROTECTED_MODE);
        }
        (self.is_tls_only && !origin.uses_tls).then_some(TLS_ONLY)
    }

    /// Whether the client may be anybody on the network.
    fn is_stranger(self, origin: Origin) -> bool {
        !origin.is_local && !self.has_own_password
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::ClusterConfig;

    use super::DataAccess::{Closed, Open, Password};
    use super::*;

    #[test]
    fn a_data_port_is_open_only_if_its_default_user_may_do_everything() {
        for (rules, expected) in [("+@all", Open), ("+@all -@admin", Password)] {
            let file = format!(
                "[server]\nprotected_mode = false\n[[nodes]]\nid = 'a'\naddr = 'a:1'\n\
                 [[users]]\nname = 'default'\nrules = 'on nopass ~* &* {rules}'"
            );
            let config = ClusterConfig::parse(&file, "cluster.toml").unwrap();
            let runtime_config = RuntimeConfig::new(&config.server);
            runtime_config.users.declare(&config.cluster).unwrap();
            assert_eq!(DataAccess::of(&runtime_config), expected, "{rules}");
        }
    }

    #[test]
    fn only_protected_mode_refuses_a_client_of_another_machine() {
        for (data, has_own_password, is_served) in
            [(Closed, false, false), (Password, false, true), (Open, false, true), (Closed, true, true)]
        {
            let guards = Guards { data, has_own_password, is_tls_only: false };
            let allowed = |is_local| guards.refusal(Origin { is_local, uses_tls: false }).is_none();
            assert_eq!((allowed(false), allowed(true)), (is_served, true), "{guards:?}");
        }
    }

    #[test]
    fn a_node_without_a_plain_port_needs_tls() {
        let guards = Guards { data: Open, has_own_password: false, is_tls_only: true };
        assert_eq!(guards.refusal(Origin { is_local: true, uses_tls: false }), Some(TLS_ONLY));
        assert_eq!(guards.refusal(Origin { is_local: true, uses_tls: true }), None);
    }
}
