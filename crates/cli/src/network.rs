//! Which addresses this machine has, and by which of them it reaches another one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

/// The address of this machine that `address` leads to, if there is one.
#[must_use]
pub fn local_ip(address: &str) -> Option<IpAddr> {
    address.to_socket_addrs().ok()?.map(|address| address.ip()).find(|&ip| UdpSocket::bind((ip, 0)).is_ok())
}

/// The address from which a socket on `bound` reaches `seed`. Connecting a UDP socket sends nothing.
#[must_use]
pub fn host_toward(seed: &str, bound: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((bound, 0)).ok()?;
    seed.to_socket_addrs().ok()?.find(|seed| socket.connect(seed).is_ok())?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

/// The address of this machine on the way to the first of `others` that it has a route to.
pub(super) fn host_toward_any(others: &[String]) -> Option<IpAddr> {
    let toward = |any: IpAddr| others.iter().find_map(|other| host_toward(other, any));
    toward(Ipv4Addr::UNSPECIFIED.into()).or_else(|| toward(Ipv6Addr::UNSPECIFIED.into()))
}

/// The address that a host is, unless it is a name. One of IPv6 may have its brackets.
pub(super) fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip_of(host).is_some_and(|ip| ip.is_loopback())
}
