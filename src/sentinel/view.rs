//! What the Sentinel port says of the cluster at one moment, and the events that lead from one such view to another.
//!
//! A connection makes its events from the view that it last saw and the current one. So nothing is queued for a
//! subscriber that does not read, and each gets the addresses that suit its connection.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Member;
use ringkv_command::{hex_node_id, is_wildcard, split_address};

/// How many Sentinels have to agree that the master is down. Any node decides that alone.
pub(super) const QUORUM: usize = 1;

/// The master and the other Sentinels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct View {
    /// The epoch of the master's choice; 0 before the first one.
    pub(super) epoch: u64,
    pub(super) master: Member,
    /// The `run_id` of the master's INFO; empty if it is unknown.
    pub(super) run_id: String,
    /// Whether clients may be sent to the master.
    pub(super) is_up: bool,
    pub(super) sentinels: Arc<[OtherSentinel]>,
}

/// Another node that has a Sentinel port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct OtherSentinel {
    pub(super) member: Member,
    pub(super) port: u16,
    pub(super) is_up: bool,
}

/// A host, without the brackets of an IPv6 address, and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

/// What the addresses that a client is told depend on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Endpoint {
    /// The host that the client has connected to, with the data port of this node. It stands in for a wildcard and for
    /// port 0, which only a single node can have.
    pub(super) local: SocketAddr,
    /// The host of the client.
    pub(super) host: IpAddr,
    /// A client that uses TLS here is sent to the TLS port.
    pub(super) uses_tls: bool,
}

/// A channel and a message.
pub(super) type Event = (&'static str, String);

impl View {
    /// The view of the node `me` before any choice. Replies need an address, so it is a master that is down.
    pub(super) fn without_master(me: Member) -> Self {
        Self { epoch: 0, master: me, run_id: String::new(), is_up: false, sentinels: Arc::new([]) }
    }

    /// Whether clients are sent to `node`.
    pub(super) fn names(&self, node: NodeNumber) -> bool {
        self.is_up && self.master.number == node
    }

    /// The events between `before` and this view, for the master called `name`.
    pub(super) fn events_since(&self, before: &Self, name: &str, endpoint: Endpoint) -> Vec<Event> {
        let (old, new) = (endpoint.address_of(&before.master), endpoint.address_of(&self.master));
        let mut events = Vec::new();
        // Some clients hear of a switch only by the fall of the old master.
        if before.is_up && (!self.is_up || old != new) {
            events.push(("+sdown", format!("master {name} {old}")));
            events.push(("+odown", format!("master {name} {old} #quorum {QUORUM}/{QUORUM}")));
        }
        if self.epoch != before.epoch {
            events.push(("+new-epoch", self.epoch.to_string()));
        }
        if old != new {
            events.push(("+switch-master", format!("{name} {old} {new}")));
        }
        if self.is_up && !before.is_up {
            events.extend(["-sdown", "-odown"].map(|channel| (channel, format!("master {name} {new}"))));
        }
        for sentinel in &*self.sentinels {
            let known = before.sentinels.iter().find(|known| known.member.number == sentinel.member.number);
            let channel = match (known.map(|known| known.is_up), sentinel.is_up) {
                (None, true) => "+sentinel",
                (Some(true), false) => "+sdown",
                (Some(false), true) => "-sdown",
                _ => continue,
            };
            events.push((channel, format!("sentinel {} {} @ {name} {new}", sentinel.id(), sentinel.address(endpoint))));
        }
        events
    }
}

impl OtherSentinel {
    /// What it replies to SENTINEL MYID.
    pub(super) fn id(&self) -> String {
        hex_node_id(self.member.node.id.as_str())
    }

    pub(super) fn address(&self, endpoint: Endpoint) -> Address {
        Address { port: self.port, ..endpoint.address_of(&self.member) }
    }
}

impl Endpoint {
    /// Where the client reaches the data port of `member`.
    pub(super) fn address_of(self, member: &Member) -> Address {
        let (host, port) = split_address(member.address(self.uses_tls));
        Address {
            host: if is_wildcard(&host) { self.local.ip().to_canonical().to_string() } else { host },
            port: if port == 0 { self.local.port() } else { port },
        }
    }
}

/// As in events.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::NodeConfig;

    use super::*;

    fn member(number: u16, addr: &str) -> Member {
        let node = NodeConfig { id: format!("n{number}").as_str().into(), addr: addr.to_owned(), announce: None };
        Member { number: NodeNumber(number), node, tls_address: Some("secure:9".to_owned()) }
    }

    fn endpoint() -> Endpoint {
        Endpoint { local: "[::ffff:10.0.0.1]:7".parse().unwrap(), uses_tls: false, host: [10, 0, 0, 2].into() }
    }

    fn view(epoch: u64, master: u16, is_up: bool) -> View {
        View { epoch, is_up, ..View::without_master(member(master, &format!("h{master}:1"))) }
    }

    fn events(before: &View, after: &View) -> String {
        let events = after.events_since(before, "m", endpoint());
        events.iter().map(|(channel, message)| format!("{channel} {message}")).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn each_change_of_the_master_has_its_events() {
        let (fall, switch) = ("+sdown master m h0 1; +odown master m h0 1 #quorum 1/1", "+switch-master m h0 1 h1 1");
        assert_eq!(events(&view(1, 0, true), &view(1, 0, true)), "");
        assert_eq!(events(&view(1, 0, true), &view(1, 0, false)), fall);
        assert_eq!(events(&view(1, 0, true), &view(2, 1, true)), format!("{fall}; +new-epoch 2; {switch}"));
        assert_eq!(events(&view(1, 0, false), &view(1, 0, true)), "-sdown master m h0 1; -odown master m h0 1");
        assert_eq!(
            events(&view(1, 0, false), &view(2, 1, true)),
            format!("+new-epoch 2; {switch}; -sdown master m h1 1; -odown master m h1 1")
        );
    }

    #[test]
    fn other_sentinels_appear_fail_and_return() {
        let with = |is_up| View {
            sentinels: Arc::new([OtherSentinel { member: member(2, "h2:1"), port: 5, is_up }]),
            ..view(1, 0, true)
        };
        let message = format!("sentinel {} h2 5 @ m h0 1", hex_node_id("n2"));
        assert_eq!(events(&view(1, 0, true), &with(true)), format!("+sentinel {message}"));
        assert_eq!(events(&with(true), &with(false)), format!("+sdown {message}"));
        assert_eq!(events(&with(false), &with(true)), format!("-sdown {message}"));
    }

    #[test]
    fn a_client_is_told_an_address_that_it_can_use() {
        for (addr, expected) in [("db.example:1", "db.example 1"), ("[::1]:1", "::1 1"), ("0.0.0.0:0", "10.0.0.1 7")] {
            assert_eq!(endpoint().address_of(&member(0, addr)).to_string(), expected);
        }
        assert_eq!(Endpoint { uses_tls: true, ..endpoint() }.address_of(&member(0, "h:1")).to_string(), "secure 9");
    }
}
