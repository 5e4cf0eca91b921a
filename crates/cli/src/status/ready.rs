//! `ringkv status --ready`: whether clients should be sent to this machine's node, for probes that run beside it.
//!
//! The node decides, by the command READY, which load balancers send themselves. This is for probes that have to run a
//! program instead, as in a Kubernetes container without a shell or another client. So it finds the node by what the
//! node itself was started with.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use super::{Failure, StatusArguments, show_once};
use crate::connection::{Access, Reply, Request, send_request};

/// The port of a node without a file.
const DEFAULT_PORT: u16 = 6379;
/// The exit code of a node that is not ready.
const NOT_READY: u8 = 1;

/// Where the node of this machine listens.
pub(super) fn address(arguments: &StatusArguments, config: Option<&Path>) -> Result<String, Failure> {
    match (arguments.addresses.first(), config) {
        (Some(address), _) => Ok(address.clone()),
        (None, None) => Ok(format!("{}:{}", Ipv4Addr::LOCALHOST, arguments.port.unwrap_or(DEFAULT_PORT))),
        (None, Some(file)) => {
            let cluster = arguments.login.access.cluster(file)?;
            let shown = file.display();
            let bound = match (&arguments.node, cluster.nodes.as_slice()) {
                (Some(id), nodes) => match (cluster.node(id), arguments.port) {
                    (Ok(node), _) => &nodes[node.as_usize()].addr,
                    (Err(_), Some(_)) => return address(arguments, None),
                    (Err(error), None) => {
                        let advice = "for a node that has joined, give its --port (RINGKV_PORT)";
                        return Err(Failure::usage_error(format!("{shown}: {error}; {advice}")));
                    }
                },
                (None, [node]) => &node.addr,
                (None, nodes) => {
                    let advice = "say which one to ask with --node (RINGKV_NODE) or --addr";
                    return Err(Failure::usage_error(format!("{shown}: there are {} nodes; {advice}", nodes.len())));
                }
            };
            Ok(reachable_address(bound))
        }
    }
}

/// Where to reach a node that listens at `bound`: one that listens at all addresses is reached at the loopback address.
fn reachable_address(bound: &str) -> String {
    let loopback = [("0.0.0.0:", Ipv4Addr::LOCALHOST.to_string()), ("[::]:", "[::1]".to_owned())];
    let reachable = loopback.iter().find_map(|(all, here)| Some(format!("{here}:{}", bound.strip_prefix(all)?)));
    reachable.unwrap_or_else(|| bound.to_owned())
}

/// Asks the node at `address`. Returns the exit code.
pub(super) async fn check(address: &str, access: &Access, timeout: Duration) -> Result<u8, Failure> {
    let reason = match tokio::time::timeout(timeout, send_request(address, access, Request::new(&[b"READY"]))).await {
        Ok(Ok(Reply::Simple(word))) if word == "READY" => return show_once(("READY\n".to_owned(), 0)),
        Ok(Ok(Reply::Error(text))) => text,
        Ok(Ok(_)) => "something else than a node of ringkv answers".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} ms", timeout.as_millis()),
    };
    Err(Failure { exit_code: NOT_READY, message: format!("{address} is not ready: {}", reason.escape_debug()) })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{arguments, closed_address};
    use super::*;

    #[test]
    fn the_node_is_found_by_what_it_was_started_with() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.toml");
        let of = |node: Option<&str>, config: Option<&Path>| {
            address(&StatusArguments { node: node.map(str::to_owned), ..arguments(&[]) }, config)
        };
        assert_eq!(of(None, None).unwrap(), "127.0.0.1:6379");
        assert_eq!(address(&StatusArguments { port: Some(7), ..arguments(&[]) }, None).unwrap(), "127.0.0.1:7");
        assert_eq!(address(&arguments(&["h:1", "h:2"]), None).unwrap(), "h:1");

        let node = |id: &str| format!("[[nodes]]\nid = \"{id}\"\naddr = \"0.0.0.0:7001\"\nannounce = \"{id}:7001\"\n");
        std::fs::write(&file, node("a")).unwrap();
        assert_eq!(of(None, Some(&file)).unwrap(), "127.0.0.1:7001");
        std::fs::write(&file, node("a") + &node("b")).unwrap();
        assert_eq!(of(Some("b"), Some(&file)).unwrap(), "127.0.0.1:7001");
        let joined = StatusArguments { node: Some("c".to_owned()), port: Some(7), ..arguments(&[]) };
        assert_eq!(address(&joined, Some(&file)).unwrap(), "127.0.0.1:7");
        for (node, part) in [(None, "--node"), (Some("c"), "one of a, b")] {
            let failure = of(node, Some(&file)).unwrap_err();
            assert!(failure.exit_code == 2 && failure.message.contains(part), "{failure:?}");
        }
    }

    #[test]
    fn only_an_address_that_stands_for_all_is_replaced() {
        for (bound, reachable) in [
            ("0.0.0.0:7001", "127.0.0.1:7001"),
            ("[::]:7001", "[::1]:7001"),
            ("10.0.0.0:7001", "10.0.0.0:7001"),
            ("[fe80::]:7001", "[fe80::]:7001"),
        ] {
            assert_eq!(reachable_address(bound), reachable);
        }
    }

    #[tokio::test]
    async fn an_address_without_a_listener_is_not_ready() {
        let (_socket, address) = closed_address();
        let failure = check(&address, &Access::default(), Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(failure.exit_code, 1);
        assert!(failure.message.starts_with(&format!("{address} is not ready: ")), "{failure:?}");
    }
}
