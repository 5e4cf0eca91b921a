//! What `ringkv init` prints: which files go where, and what to run. It shows no secret.

use std::path::Path;

use super::certificates::NODE_DAYS;
use super::files::{join_arguments, url};
use super::plan::Plan;

const INSTALL: &str = "sudo install -m 640 -g ringkv";
const ENABLE: &str = "sudo systemctl enable --now ringkv";

/// A path as a shell takes it.
fn quoted(path: &Path) -> String {
    crate::output::for_shell([&*path.to_string_lossy()])
}

pub(super) fn for_standby(directory: &Path) -> String {
    let config = format!("--config {}/node/cluster.toml", quoted(directory));
    format!(
        "5. As a standby, it follows the backups of the other cluster. Start its own backup only after it has taken over:
     ringkv restore {config} --from BACKUPS --follow
     ringkv takeover {config} --from BACKUPS
"
    )
}

pub(super) fn after_founding(plan: &Plan, directory: &Path, maxmemory: &str) -> String {
    let dir = quoted(directory);
    let start = |(id, _)| format!("\n     ringkv --config {dir}/node/cluster.toml --node {id} &");
    let nodes = match plan.is_local() {
        true => "Start the nodes:".to_owned() + &plan.nodes().map(start).collect::<String>(),
        false => format!(
            "Copy {dir}/node to each host, and run there:\n     {INSTALL} node/* /etc/ringkv/ && {ENABLE}\n   Without the package: ringkv --config node/cluster.toml"
        ),
    };
    let place = plan.balancers.first().map_or("each machine of your application", String::as_str);
    let (url, host, http_port) = (url(plan, "PASSWORD"), &plan.hosts[0].name, plan.http_port);
    format!(
        "Wrote {dir}. Keep it, and keep it private: it has all secrets.
Each node may use {maxmemory} for its keys (--maxmemory). The certificate lasts {NODE_DAYS} days (--renew).

1. {nodes}
2. Start the balancer, on {place}:
     haproxy -f {dir}/haproxy/haproxy.cfg
3. Applications connect to {url}
   {dir}/application has that URL with its password, and the ca.crt that they have to trust.
4. Start a backup and the monitoring, and see whether anything is missing:
     ringkv backup --config {dir}/node/cluster.toml --to backups --keep 7 --every 10
     prometheus --config.file {dir}/prometheus/prometheus.yml
     ringkv check {dir}/node/cluster.toml --running
   The dashboard is at https://{host}:{http_port}/, for the user `default` with the `requirepass` of cluster.toml.
"
    )
}

pub(super) fn after_adding(plan: &Plan, update: &Path) -> String {
    let dir = quoted(update);
    let node = match plan.is_local() {
        true => {
            format!("Start the new node:\n     ringkv {} &", join_arguments(plan, &format!("{dir}/node/cluster.toml")))
        }
        false => format!(
            "Copy {dir}/node and {dir}/join.conf to the new host, and run there:
     {INSTALL} node/* /etc/ringkv/
     sudo install -D -m 644 join.conf /etc/systemd/system/ringkv.service.d/join.conf && {ENABLE}
   Without the package: ringkv {}",
            join_arguments(plan, "node/cluster.toml")
        ),
    };
    format!(
        "Wrote {dir}. The other nodes keep their files.

1. {node}
2. Give the balancers {dir}/haproxy/haproxy.cfg, and the monitoring {dir}/prometheus/prometheus.yml.
"
    )
}

pub(super) fn after_renewal(update: &Path) -> String {
    format!(
        "Wrote {}/node/node.pem, which lasts {NODE_DAYS} days. Put it beside the cluster.toml of each node:
     {INSTALL} node.pem /etc/ringkv/
The nodes use it within a second. Nothing else changes.
",
        quoted(update)
    )
}

/// Where the applications with rules for hash tags connect, once that matters.
pub(super) fn pools(plan: &Plan, directory: &Path) -> String {
    let ports: Vec<String> = plan.pools().map(|(tag, port)| format!("{port} for {tag}")).collect();
    if !ports.is_empty() {
        let dir = quoted(directory);
        format!(
            "With {dir}/haproxy/haproxy.cfg, these ports lead only to the nodes that keep a tag: {}.\n",
            ports.join(", ")
        )
    } else if plan.hosts.len() > 3 {
        "A queue is faster at the nodes that keep it. If `ringkv tags` lists a rule, run `ringkv init --renew --tag TAG`.\n".to_owned()
    } else {
        String::new()
    }
}
