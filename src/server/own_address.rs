//! The address at which the other members reach this process.

use std::net::SocketAddr;

use ringkv_base::config::{NodeConfig, ServerConfig, check_announced};
use ringkv_base::topology::AddressFile;
use ringkv_cli::network::{host_toward, local_ip};
use ringkv_cluster::node::Node;
use ringkv_cluster::node::addresses::OwnAddress;

use super::ServeError;

/// Tells the node, which listens on `bound`, where it is and what its directory knows of addresses.
pub(super) fn start(
    node: &Node,
    own: &mut NodeConfig,
    bound: SocketAddr,
    settings: &ServerConfig,
    seeds: &[String],
) -> Result<(), ServeError> {
    let (state, here) = (node.membership.state(), node.replica.number);
    let saved = settings.disk().map(|disk| AddressFile::load(&disk.dir, here));
    let saved = saved.transpose().map_err(ServeError::Topology)?.flatten();
    let in_epoch = state.member(here).filter(|_| state.epoch > 0).map(|member| member.address.as_str());
    let former = saved.as_ref().and_then(|saved| saved.members.get(here)).map(|known| known.address.as_str());
    let others = state.members.iter().filter(|member| member.number() != here).map(|member| member.address.as_str());
    let others = seeds.iter().map(String::as_str).chain(others);
    let address = resolve(own, (bound, settings.tls_port), former.or(in_epoch), others);
    if check_announced(own.announced()).is_err() && state.epoch > 0 {
        own.announce.clone_from(&address.announced);
    }
    if !seeds.is_empty() && state.epoch == 0 && state.members.len() == 1 {
        tracing::warn!(
            "this node is a cluster of its own, so --seed has no effect; `ringkv join` adds a node to a cluster"
        );
    }
    node.addresses.start(address, saved, in_epoch);
    Ok(())
}

/// Where the node `own` is reached, now that it listens on `bound`. If it binds all addresses of its machine, that is
/// its `former` host while the machine has that, and otherwise the one on the way to any of the `others`.
fn resolve<'a>(
    own: &NodeConfig,
    (bound, tls_port): (SocketAddr, Option<u16>),
    former: Option<&str>,
    mut others: impl Iterator<Item = &'a str>,
) -> OwnAddress {
    let announced = if check_announced(own.announced()).is_ok() {
        Some(own.announced().to_owned())
    } else if bound.ip().is_unspecified() {
        former.map(|former| {
            let host = local_ip(former).or_else(|| others.find_map(|other| host_toward(other, bound.ip())));
            host.map_or_else(|| former.to_owned(), |host| SocketAddr::new(host, bound.port()).to_string())
        })
    } else {
        Some(bound.to_string())
    };
    let tls_address = announced.as_ref().zip(tls_port).and_then(|(announced, port)| {
        let (host, _) = announced.rsplit_once(':')?;
        Some(if port == bound.port() { announced.clone() } else { format!("{host}:{port}") })
    });
    let follows_from_bound = |announced: &String| {
        announced.parse().is_ok_and(|address: SocketAddr| address.port() == bound.port())
            && local_ip(announced).is_some()
    };
    let is_announced = announced.as_ref().is_some_and(|announced| !follows_from_bound(announced));
    OwnAddress { bound: bound.to_string(), announced, is_announced, tls_address }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address that is kept for documentation, so no machine has it. Nothing is sent there.
    const GONE: &str = "192.0.2.1:7001";

    fn resolved(addr: &str, announce: Option<&str>, former: Option<&str>) -> (Option<String>, bool) {
        let own = NodeConfig { id: "a".into(), addr: addr.to_owned(), announce: announce.map(str::to_owned) };
        let bound = SocketAddr::new(addr.parse::<SocketAddr>().unwrap().ip(), 7002);
        let address = resolve(&own, (bound, None), former, ["127.0.0.1:7003"].into_iter());
        (address.announced, address.is_announced)
    }

    #[test]
    fn resolves_as_in_the_table() {
        for (addr, announce, former, expected) in [
            ("127.0.0.1:7002", None, Some(GONE), (Some("127.0.0.1:7002"), false)),
            ("127.0.0.1:0", None, None, (Some("127.0.0.1:7002"), false)),
            ("0.0.0.0:7002", Some("a.example:1"), Some(GONE), (Some("a.example:1"), true)),
            ("0.0.0.0:7002", None, Some("127.0.0.1:7001"), (Some("127.0.0.1:7002"), false)),
            ("0.0.0.0:7002", None, Some(GONE), (Some("127.0.0.1:7002"), false)),
            ("0.0.0.0:7002", None, None, (None, false)),
        ] {
            let (announced, is_announced) = resolved(addr, announce, former);
            assert_eq!((announced.as_deref(), is_announced), expected, "{addr} {announce:?} {former:?}");
        }
    }
}
