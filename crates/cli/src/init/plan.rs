//! What `ringkv init` remembers of a cluster, so that a later run can add a host or renew the certificate.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::network::{ip_of, is_loopback};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Host {
    /// An address of IPv6 has its brackets.
    pub(super) name: String,
    pub(super) zone: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    /// In the order of the numbers of their nodes.
    pub(super) hosts: Vec<Host>,
    pub(super) port: u16,
    pub(super) http_port: u16,
    /// The names by which applications reach a balancer on another machine.
    pub(super) balancers: Vec<String>,
    /// The hash tags of rules, for each of which the balancer has a further port.
    #[serde(default)]
    pub(super) tags: Vec<String>,
    /// Tells the authority from those of other clusters, which a client may trust as well.
    pub(super) authority: String,
    pub(super) balancer_password: String,
    pub(super) monitor_password: String,
}

/// Only what is safe in each of the generated files passes.
pub(super) fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| (1..64).contains(&label.len()) && is_word(label) && !label.starts_with('-');
    match ip_of(text) {
        Some(ip) if ip.is_unspecified() || ip.is_multicast() => {
            Err("write the address at which the others reach that host")
        }
        Some(IpAddr::V6(ip)) => Ok(format!("[{ip}]")),
        Some(ip) => Ok(ip.to_string()),
        None if text.contains(':') => Err("write the host alone; --port sets the port of all nodes"),
        None if text.split('.').all(is_label) && text.contains(char::is_alphabetic) => Ok(text.to_ascii_lowercase()),
        None => Err("write an IP address, or a name of ASCII letters, digits, dashes and dots"),
    }
}

pub(super) fn parse_tag(text: &str) -> Result<String, &'static str> {
    is_word(text).then(|| text.to_owned()).ok_or("write the tag of a rule, as `ringkv tags` lists it")
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

impl Host {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, zone) = text.split_once('=').map_or((text, None), |(name, zone)| (name, Some(zone)));
        if !zone.is_none_or(is_word) {
            return Err("write the zone with ASCII letters, digits, dashes and dots");
        }
        Ok(Self { name: parse_name(name)?, zone: zone.map(str::to_owned) })
    }

    /// Whether its address has to be looked up.
    pub(super) fn is_named(&self) -> bool {
        self.name != "localhost" && ip_of(&self.name).is_none()
    }

    /// What its node listens on. On the host itself, its name often stands for a loopback address.
    pub(super) fn bound(&self) -> &str {
        match self.name.as_str() {
            "localhost" => "127.0.0.1",
            name if ip_of(name).is_some() => name,
            _ => "0.0.0.0",
        }
    }
}

impl Plan {
    pub(super) fn check(&self) -> Result<(), String> {
        let Some(first) = self.hosts.first() else { return Err("name the hosts".to_owned()) };
        for (position, Host { name, zone }) in self.hosts.iter().enumerate() {
            if self.hosts[..position].iter().any(|earlier| earlier.name == *name) {
                return Err(format!("{name} has a node already; on one machine, use 127.0.0.2, 127.0.0.3 and so on"));
            } else if zone.is_some() != first.zone.is_some() {
                return Err("give all hosts a zone, as HOST=ZONE, or none".to_owned());
            } else if is_loopback(name) != self.is_local() {
                return Err(
                    "other machines cannot reach a loopback address; use such addresses for all hosts or for none"
                        .to_owned(),
                );
            }
        }
        let last_port = usize::from(self.balancer_port()) + self.tags.len();
        let Ok(last_port) = u16::try_from(last_port) else {
            return Err("there are not enough ports for these tags behind --port".to_owned());
        };
        if (self.port..=last_port).contains(&self.http_port) {
            return Err("the HTTP port is that of the nodes or of the balancer; choose another --http-port".to_owned());
        }
        Ok(())
    }

    /// What works for the nodes, but not for all clients.
    pub(super) fn warnings(&self) -> Vec<String> {
        let names = self.hosts.iter().map(|host| &host.name).chain(&self.balancers);
        let warning =
            |name| format!("{name} has an underscore, which Java refuses in URLs and for TLS; use a name without one");
        names.filter(|name| name.contains('_')).map(warning).collect()
    }

    /// Whether all nodes run on this machine.
    pub(super) fn is_local(&self) -> bool {
        is_loopback(&self.hosts[0].name)
    }

    /// The id and the host of each node.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (String, &Host)> {
        self.hosts.iter().zip(1..).map(|(host, number): (_, usize)| (format!("node-{number}"), host))
    }

    /// It differs from that of the nodes, so a balancer can run on any of their hosts.
    pub(super) fn balancer_port(&self) -> u16 {
        self.port.saturating_add(1)
    }

    /// Adds those tags that it lacks. The others keep their ports.
    pub(super) fn add_tags(&mut self, tags: Vec<String>) {
        for tag in tags {
            if !self.tags.contains(&tag) {
                self.tags.push(tag);
            }
        }
    }

    /// Each tag with its port of the balancer.
    pub(super) fn pools(&self) -> impl Iterator<Item = (&String, u16)> {
        self.tags.iter().zip((self.balancer_port()..=u16::MAX).skip(1))
    }

    /// What clients may call a node or the balancer in front of it.
    pub(super) fn certified_names(&self) -> Vec<String> {
        let names =
            self.hosts.iter().map(|host| &host.name).chain(&self.balancers).map(|name| name.trim_matches(['[', ']']));
        names.chain(["localhost", "127.0.0.1", "::1"]).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_cannot_bring_other_text_into_the_files() {
        for (text, name) in
            [("Db-1.example", "db-1.example"), ("fd00::1", "[fd00::1]"), ("10.0.0.1=rack-1", "10.0.0.1")]
        {
            assert_eq!(Host::parse(text).unwrap().name, name);
        }
        for text in ["", "a b", "a\"", "a\nb", "a=b c", "a=", "a:6379", "10.0.0", "10.0.0.256", "0.0.0.0", "a,b", "-a"]
        {
            assert!(Host::parse(text).is_err(), "{text:?}");
        }
    }
}
