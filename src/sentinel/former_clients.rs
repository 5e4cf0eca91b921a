//! Which clients a node closes when it has stopped being a master: a plain function.
//!
//! A connection does not say for which name it has asked. So it counts for a tag if the last key that it has waited for has that tag,
//! and for `spread` if that name leads its host here.

use std::net::IpAddr;

use ringkv_base::ring::{NodeNumber, Slot};

use super::names::{Name, spread_rank};

/// What is known of a client.
#[derive(Clone, Copy)]
pub(super) struct ClientUse {
    pub(super) host: Option<IpAddr>,
    pub(super) slot: Option<Slot>,
}

/// The names that a node has lost, and those that still lead to it.
pub(super) struct LostNames {
    pub(super) me: NodeNumber,
    pub(super) lost: Vec<Name>,
    pub(super) kept: Vec<Name>,
    pub(super) ready: Vec<NodeNumber>,
}

impl LostNames {
    /// For each client, whether it is closed.
    pub(super) fn closed(&self, clients: &[ClientUse]) -> Vec<bool> {
        let stays = |client: &ClientUse| self.kept.iter().any(|name| self.counts_for(*client, name));
        let mut staying_hosts: Vec<_> =
            clients.iter().filter(|client| stays(client)).map(|client| client.host).collect();
        staying_hosts.sort_unstable();
        let is_ready = self.ready.contains(&self.me);
        let is_closed = |client: &ClientUse| {
            // The subscribers of an application name no key.
            let is_beside = client.slot.is_none() && staying_hosts.binary_search(&client.host).is_ok();
            let has_lost = |name: &Name| match name {
                Name::Configured => true,
                Name::Tag(_) if !is_ready => true,
                Name::Tag(_) | Name::Spread => self.counts_for(*client, name) && !self.kept.contains(&Name::Configured),
            };
            !stays(client) && !is_beside && self.lost.iter().any(has_lost)
        };
        clients.iter().map(is_closed).collect()
    }

    fn counts_for(&self, client: ClientUse, name: &Name) -> bool {
        match name {
            Name::Configured => false,
            Name::Tag(tag) => client.slot == Some(Slot::of_key(tag.as_bytes())),
            Name::Spread => client.host.is_some_and(|host| {
                self.ready.iter().all(|&node| spread_rank(host, self.me) <= spread_rank(host, node))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_of_other_names_stay() {
        let client = |(host, key): (u8, Option<&str>)| ClientUse {
            host: Some([10, 0, 0, host].into()),
            slot: key.map(|key| Slot::of_key(key.as_bytes())),
        };
        let clients = [(1, Some("a")), (1, None), (1, Some("other")), (2, Some("b")), (3, None)].map(client);
        let names = |text: &str| text.split_whitespace().map(|name| Name::parse(name, "m").unwrap()).collect();
        for (lost, kept, ready, expected) in [
            ("m", "", 0, "xxxxx"),
            ("m", "{a}", 0, "--xxx"),
            ("{b}", "{a}", 0, "---x-"),
            ("{b}", "m", 0, "-----"),
            ("{b}", "", 1, "xxxxx"),
            ("m", "spread", 0, "-----"),
        ] {
            let change =
                LostNames { me: NodeNumber(0), lost: names(lost), kept: names(kept), ready: vec![NodeNumber(ready)] };
            let closed: String =
                change.closed(&clients).into_iter().map(|closed| if closed { 'x' } else { '-' }).collect();
            assert_eq!(closed, expected, "{lost} is lost, {kept} is kept");
        }
    }
}
