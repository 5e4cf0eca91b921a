//! A directory with rules for hash tags. `hash-tags/commands.txt` has made the sample, and neither ever changes.

use super::processes::{ask, copy_sample, with_directory};
use crate::harness::{Cluster, Layout, Reply};

#[test]
fn the_sample_with_rules_is_loaded_whole() {
    let (directory, layout) = with_directory(1, "");
    copy_sample("hash-tags/node-1", directory.path());
    let cluster = Cluster::start(&Layout { request_timeout_ms: 1_000, ..layout });
    let mut client = cluster.node(0).client();
    for (line, reply) in [
        ("GET bull:mail:id", Reply::bulk("8")),
        ("LLEN bull:mail:wait", Reply::Integer(2)),
        ("EXPIRETIME cart:1", Reply::Integer(9_000_000_000)),
        ("GET cart:old:1", Reply::bulk("empty")),
        ("DBSIZE", Reply::Integer(4)),
        ("SELECT 3", Reply::ok()),
        ("GET cart:2", Reply::bulk("full")),
    ] {
        assert_eq!(ask(&mut client, line), reply, "{line}");
    }
}
