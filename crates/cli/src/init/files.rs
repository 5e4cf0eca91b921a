//! The texts of the files that `ringkv init` writes.

use super::plan::{Host, Plan};
use crate::network::ip_of;

// Both are symbolic links into deploy/, so that `cargo package` takes the files along.
const HAPROXY: &str = include_str!("haproxy.cfg");
pub(super) const ALERTS: &str = include_str!("alerts.yml");

/// Without `hold`, `HAProxy` closes the connections of a healthy node 30 s after the DNS has failed. It takes no time
/// above 24 days.
const RESOLVERS: &str = "
resolvers system
    parse-resolv-conf
    # While the DNS fails or lacks a name, its node keeps its last address, and only the health checks count.
    hold nx 24d
    hold other 24d
    hold refused 24d
    hold timeout 24d
";

/// What only the first run knows.
pub(super) struct Founding<'a> {
    pub(super) secret: String,
    pub(super) admin_password: String,
    pub(super) app_password: String,
    pub(super) data_directory: &'a str,
    pub(super) maxmemory: &'a str,
}

pub(super) fn cluster(plan: &Plan, founding: &Founding<'_>) -> String {
    let Plan { port, http_port, balancer_password, monitor_password, .. } = plan;
    let Founding { secret, admin_password, app_password, data_directory, maxmemory } = founding;
    // A string of JSON is one of TOML, too.
    let [directory, maxmemory, admin_password] =
        [*data_directory, *maxmemory, admin_password].map(serde_json::Value::from);
    let head = format!(
        r#"# The same file on every host. Hosts that are added later use it as it is.

[cluster]
secret = "{secret}"
# A full node refuses writes. For a cache, write "allkeys-lru".
maxmemory_policy = "noeviction"

[server]
dir = {directory}
# At most 70 % of the memory of a host.
maxmemory = {maxmemory}
maxmemory_clients = "10%"
# The password of the user `default`, who may do everything.
requirepass = {admin_password}
# To its clients, the cluster is one Redis behind a balancer.
client_view = "single"
# This is the nodes' own port, so there is no plain one.
tls_port = {port}
tls_replication = true
tls_auth_clients = "no"
tls_cert_file = "node.pem"
tls_key_file = "node.pem"
tls_ca_cert_file = "ca.crt"

[[users]]
name = "app"
rules = "on >{app_password} ~* &* +@all -@admin -flushall -flushdb +client|list"

[[users]]
name = "balancer"
rules = "on >{balancer_password} +ready"

[[users]]
name = "monitor"
rules = "on >{monitor_password} +info"
"#
    );
    let node = |(id, host): (String, &Host)| {
        let bound = host.bound();
        let announce = (host.name != bound).then(|| format!("announce = \"{}:{port}\"\n", host.name));
        let more: String =
            announce.into_iter().chain(host.zone.as_ref().map(|zone| format!("zone = \"{zone}\"\n"))).collect();
        format!("\n[[nodes]]\nid = \"{id}\"\naddr = \"{bound}:{port}\"\nhttp = \"{bound}:{http_port}\"\n{more}")
    };
    head + &plan.nodes().map(node).collect::<String>()
}

/// The settings of the documented example, with this cluster's nodes, login and TLS, and with a further pool for each tag.
pub(super) fn haproxy(plan: &Plan) -> String {
    let lines: Vec<&str> = HAPROXY.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    let (defaults, pool) =
        lines.split_at(lines.iter().position(|line| line.starts_with("frontend")).expect("it has one"));
    let mut text =
        "# One address in front of all nodes. The TLS of clients passes through.\nglobal\n    default-path config\n"
            .to_owned();
    text += &defaults.join("\n");
    text += &haproxy_pool(plan, pool, None, plan.balancer_port());
    for (tag, port) in plan.pools() {
        text += &haproxy_pool(plan, pool, Some(tag), port);
    }
    if plan.hosts.iter().any(Host::is_named) {
        text += RESOLVERS;
    }
    text
}

/// The frontend and the backend in the lines of the `example`, for all nodes or for those that keep a tag.
fn haproxy_pool(plan: &Plan, example: &[&str], tag: Option<&str>, port: u16) -> String {
    let bound = if plan.balancers.is_empty() {
        format!("127.0.0.1:{port}")
    } else if plan.balancers.iter().any(|name| ip_of(name).is_some_and(|ip| ip.is_ipv6())) {
        format!(":::{port} v4v6")
    } else {
        // HAProxy does not start if it has to listen on IPv6 and the kernel lacks that.
        format!(":{port}")
    };
    let suffix = tag.map(|tag| format!("-{tag}")).unwrap_or_default();
    let check_port = tag.map(|_| format!(" port {}", plan.http_port)).unwrap_or_default();
    let adapted = example.iter().filter_map(|line| match (&line.split_whitespace().collect::<Vec<_>>()[..], tag) {
        (["server", ..], _) | (["tcp-check", ..], Some(_)) => None,
        (["frontend" | "backend" | "default_backend", _], _) => Some(format!("{line}{suffix}\n")),
        (["bind", _], _) => Some(format!("    bind {bound}\n")),
        (["option", "tcp-check"], Some(tag)) => Some(format!("    option httpchk GET /health/ready?tag={tag}\n")),
        (["tcp-check", "send", _], None) => {
            Some(format!("    tcp-check send AUTH\\ balancer\\ {}\\r\\nREADY\\r\\n\n", plan.balancer_password))
        }
        (["default-server", ..], _) => {
            Some(format!("{line} check-ssl verify required ca-file ca.crt init-addr libc,none{check_port}\n"))
        }
        _ => Some(format!("{line}\n")),
    });
    format!("\n{}{}", adapted.collect::<String>(), haproxy_servers(plan))
}

/// The end of a backend. A node with a name listens only on IPv4, and the address of its name may change.
fn haproxy_servers(plan: &Plan) -> String {
    let port = plan.port;
    let server = |(id, host): (String, &Host)| match host.is_named() {
        true => format!("    server {id} ipv4@{}:{port} resolvers system resolve-prefer ipv4\n", host.name),
        false => format!("    server {id} {}:{port}\n", host.bound()),
    };
    let backup =
        |(id, host): (String, &Host)| format!("    server {id}-as-at-start ipv4@{}:{port} backup\n", host.name);
    let mut text: String = plan.nodes().map(server).collect();
    if plan.hosts.iter().any(Host::is_named) {
        text +=
            "    # These take over if the DNS has lacked the names for 24 days, as when they are only in /etc/hosts.\n";
        text += "    option allbackups\n";
        text.extend(plan.nodes().filter(|(_, host)| host.is_named()).map(backup));
    }
    text
}

pub(super) fn prometheus(Plan { hosts, http_port, monitor_password, .. }: &Plan) -> String {
    let targets: serde_json::Value = hosts.iter().map(|host| format!("{}:{http_port}", host.name)).collect();
    format!(
        r#"global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # The rules expect this name.
  - job_name: ringkv
    scheme: https
    tls_config: {{ ca_file: ca.crt }}
    basic_auth: {{ username: monitor, password: "{monitor_password}" }}
    static_configs:
      - targets: {targets}
"#
    )
}

pub(super) fn url(plan: &Plan, password: &str) -> String {
    format!(
        "rediss://app:{password}@{}:{}",
        plan.balancers.first().map_or("127.0.0.1", String::as_str),
        plan.balancer_port()
    )
}

/// The arguments with which the last host joins, and restarts.
pub(super) fn join_arguments(plan: &Plan, config: &str) -> String {
    let Plan { port, http_port, hosts, .. } = plan;
    let (id, host) = plan.nodes().last().expect("there are hosts");
    let seeds: Vec<String> = hosts[..hosts.len() - 1].iter().map(|seed| format!("{}:{port}", seed.name)).collect();
    let zone = host.zone.as_ref().map(|zone| format!(" --zone {zone}")).unwrap_or_default();
    let (name, bound, ip) = (&host.name, host.bound(), host.bound().trim_matches(['[', ']']));
    format!(
        "join --config {config} --node {id}{zone} --bind {ip} --port {port} --announce {name}:{port} --http {bound}:{http_port} --seed {}",
        seeds.join(",")
    )
}

/// What makes the service of the package run these arguments.
pub(super) fn join_unit(plan: &Plan) -> String {
    format!(
        "[Service]\nExecStart=\nExecStart=/usr/bin/ringkv {} --supervised systemd\n",
        join_arguments(plan, "/etc/ringkv/cluster.toml")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn haproxy_for(hosts: [&str; 3], balancers: &[&str]) -> String {
        haproxy(&Plan {
            hosts: hosts.map(|host| Host::parse(host).unwrap()).into(),
            port: 7,
            http_port: 20,
            balancers: balancers.iter().map(ToString::to_string).collect(),
            tags: vec!["jobs".to_owned()],
            authority: String::new(),
            balancer_password: String::new(),
            monitor_password: String::new(),
        })
    }

    #[test]
    fn the_balancer_follows_names_to_where_their_nodes_listen() {
        let text = haproxy_for(["db1", "fd00::2", "10.0.0.3"], &["redis.example", "fd00::9"]);
        for line in [
            "bind :::8 v4v6\n",
            "node-1 ipv4@db1:7 resolvers system resolve-prefer ipv4\n",
            "node-1-as-at-start ipv4@db1:7 backup\n",
            "node-2 [fd00::2]:7\n",
            "\nresolvers system\n",
            "frontend redis-jobs\n    bind :::9 v4v6\n    default_backend ringkv-jobs\n",
            "option httpchk GET /health/ready?tag=jobs\n",
        ] {
            assert!(text.contains(line), "no {line:?} in\n{text}");
        }
        let text = haproxy_for(["10.0.0.1", "10.0.0.2", "10.0.0.3"], &["10.0.0.9"]);
        assert!(text.contains("bind :8\n") && !text.contains("resolvers"), "{text}");
    }

    #[test]
    fn a_balancer_with_a_name_needs_no_ipv6() {
        let text = haproxy_for(["db1", "db2", "db3"], &["redis.example"]);
        assert!(text.contains("bind :8\n") && text.contains("bind :9\n") && !text.contains("::"), "{text}");
    }
}
