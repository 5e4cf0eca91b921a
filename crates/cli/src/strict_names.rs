//! The variables and directives whose invalid values stop a start.
//!
//! A node ignores names that it does not know, so any value may stand under the name that a later release gives to a new
//! setting. Such a node still has to start. These lists therefore do not grow: they have what 0.2.0 read, and the settings
//! without which a node would serve more clients than intended. Other invalid values are ignored with a warning.

use ringkv_base::config::Setting;

/// Settings by their flags, whose variables and directives are both strict.
const SETTINGS: &str = "appendfsync appendonly databases dir http log maxmemory maxmemory-policy notify-keyspace-events \
    protected-mode requirepass save sentinel-requirepass supervised tls-auth-clients tls-ca-cert-file \
    tls-cert-file tls-key-file tls-port tls-replication unixsocket unixsocketperm";
/// Further variables, by their flags.
const VARIABLES: &str = "client-view max-clients max-value-bytes sentinel-master-name sentinel-port threads";
/// Further directives.
const DIRECTIVES: &str = "busy-reply-threshold client-output-buffer-limit hash-max-listpack-entries \
    hash-max-listpack-value hash-max-ziplist-entries hash-max-ziplist-value hll-sparse-max-bytes io-threads \
    list-compress-depth list-max-listpack-size list-max-ziplist-size lua-time-limit maxclients proto-max-bulk-len \
    set-max-intset-entries set-max-listpack-entries set-max-listpack-value slowlog-log-slower-than slowlog-max-len \
    stream-node-max-bytes stream-node-max-entries tcp-keepalive timeout zset-max-listpack-entries \
    zset-max-listpack-value zset-max-ziplist-entries zset-max-ziplist-value";

pub(super) fn has_strict_variable(setting: &Setting) -> bool {
    is_in(SETTINGS, &setting.flag) || is_in(VARIABLES, &setting.flag)
}

/// Whether the directive `name` of `setting` is strict.
pub(super) fn is_strict_directive(setting: &Setting, name: &str) -> bool {
    is_in(SETTINGS, &setting.flag) || is_in(DIRECTIVES, name)
}

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}
