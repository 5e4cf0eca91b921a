//! The replies that describe the master and the Sentinels, with the fields of Redis Sentinel 7.0 in their order.

use std::time::Duration;

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::redis_version::RedisVersion;
use ringkv_base::ring::NodeNumber;
use ringkv_command::Server;
use ringkv_peer::LinkStatus;

use super::view::{Address, Endpoint, OtherSentinel, QUORUM, View};

/// The names and values that describe a master or a Sentinel.
pub(super) struct Fields(Vec<(&'static str, String)>);

impl Fields {
    pub(super) fn of_master(server: &Server, name: &str, view: &View, endpoint: Endpoint) -> Self {
        let address = endpoint.address_of(&view.master);
        let link = Link::to(server, view.master.number, view.is_up);
        let mut fields = Self::of_instance((name, &view.run_id), address, "master", &link);
        fields.add("info-refresh", &link.last_reply.as_millis());
        fields.add("role-reported", &"master");
        fields.add("role-reported-time", &link.age.as_millis());
        fields.add("config-epoch", &view.epoch);
        fields.add("num-slaves", &0);
        fields.add("num-other-sentinels", &view.sentinels.len());
        fields.add("quorum", &QUORUM);
        fields.add("failover-timeout", &link.timeout.as_millis());
        fields.add("parallel-syncs", &1);
        fields
    }

    pub(super) fn of_sentinel(server: &Server, sentinel: &OtherSentinel, endpoint: Endpoint) -> Self {
        let (id, link) = (sentinel.id(), Link::to(server, sentinel.member.number, sentinel.is_up));
        let mut fields = Self::of_instance((&id, &id), sentinel.address(endpoint), "sentinel", &link);
        fields.add("last-hello-message", &link.last_reply.as_millis());
        fields.add("voted-leader", &"?");
        fields.add("voted-leader-epoch", &0);
        fields
    }

    pub(super) fn write(&self, out: &mut Vec<u8>, protocol: Protocol) {
        reply::map(out, protocol, self.0.len());
        for (name, value) in &self.0 {
            reply::bulk(out, name.as_bytes());
            reply::bulk(out, value.as_bytes());
        }
    }

    fn of_instance((name, run_id): (&str, &str), address: Address, kind: &str, link: &Link) -> Self {
        let Address { host, port } = address;
        let mut fields = Self(Vec::new());
        fields.add("name", &name);
        fields.add("ip", &host);
        fields.add("port", &port);
        fields.add("runid", &run_id);
        fields.add("flags", &if link.is_up { kind.to_owned() } else { format!("s_down,{kind},disconnected") });
        fields.add("link-pending-commands", &link.pending);
        fields.add("link-refcount", &1);
        fields.add("last-ping-sent", &link.oldest_request.as_millis());
        fields.add("last-ok-ping-reply", &link.last_reply.as_millis());
        fields.add("last-ping-reply", &link.last_reply.as_millis());
        if !link.is_up {
            fields.add("s-down-time", &link.age.as_millis());
        }
        fields.add("down-after-milliseconds", &link.timeout.as_millis());
        fields
    }

    fn add(&mut self, name: &'static str, value: &dyn ToString) {
        self.0.push((name, value.to_string()));
    }
}

/// The figures of the link to a node. They are 0 for this node itself.
struct Link {
    is_up: bool,
    pending: usize,
    oldest_request: Duration,
    last_reply: Duration,
    /// For how long it has been up or down.
    age: Duration,
    timeout: Duration,
}

impl Link {
    fn to(server: &Server, node: NodeNumber, is_up: bool) -> Self {
        let status = server.coordinator.peers.status(node);
        let time = |of: fn(&LinkStatus) -> Option<Duration>| status.as_ref().and_then(of).unwrap_or_default();
        Self {
            is_up,
            pending: status.as_ref().map_or(0, |status| status.requests_in_flight),
            oldest_request: time(|status| status.oldest_request_age),
            last_reply: time(|status| status.last_reply_age),
            age: time(|status| Some(status.age)),
            timeout: server.replica.config.request_timeout(),
        }
    }
}

/// The text of INFO with the sections that `wanted` names, or with all.
pub(super) fn info(server: &Server, view: &View, endpoint: Endpoint, wanted: &[&[u8]]) -> String {
    let is_named = |section: &str| wanted.iter().any(|word| word.eq_ignore_ascii_case(section.as_bytes()));
    let wants_all = wanted.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let sections = [("Server", server_section(server)), ("Sentinel", sentinel_section(server, view, endpoint))];
    let shown = sections.into_iter().filter(|(title, _)| wants_all || is_named(title));
    shown.map(|(title, lines)| format!("# {title}\r\n{lines}")).collect::<Vec<_>>().join("\r\n")
}

fn server_section(server: &Server) -> String {
    let uptime = server.replica.wall.now().0.saturating_sub(server.started_at.0) / 1000;
    let version = RedisVersion::reported().full_text();
    format!(
        "redis_version:{version}\r\n\
         redis_mode:sentinel\r\n\
         process_id:{}\r\n\
         run_id:{}\r\n\
         tcp_port:{}\r\n\
         uptime_in_seconds:{uptime}\r\n\
         uptime_in_days:{}\r\n",
        std::process::id(),
        server.run_id,
        server.settings.sentinel_port.unwrap_or_default(),
        uptime / 86_400,
    )
}

fn sentinel_section(server: &Server, view: &View, endpoint: Endpoint) -> String {
    let Address { host, port } = endpoint.address_of(&view.master);
    format!(
        "sentinel_masters:1\r\n\
         sentinel_tilt:0\r\n\
         sentinel_tilt_since_seconds:-1\r\n\
         sentinel_running_scripts:0\r\n\
         sentinel_scripts_queue_length:0\r\n\
         sentinel_simulate_failure_flags:0\r\n\
         master0:name={},status={},address={host}:{port},slaves=0,sentinels={}\r\n",
        server.settings.sentinel_master_name,
        if view.is_up { "ok" } else { "sdown" },
        view.sentinels.len() + 1,
    )
}
