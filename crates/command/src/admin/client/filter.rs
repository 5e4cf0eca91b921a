//! The filters of CLIENT LIST and CLIENT KILL, which are those of Valkey 9. Where Redis 7.0 has the filter too, its errors apply.

use std::collections::{BTreeMap, BTreeSet};

use ringkv_base::time::UnixMs;

use super::registry::Client;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::server::Server;

/// The flags that CLIENT LIST shows, and those of roles that no client has here.
const FLAGS: &[u8] = b"NOSPxbtUeTMiIE";

/// The command that a filter is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    List,
    Kill,
}

/// Selects the clients that meet all its conditions.
pub(super) struct Filter<'a> {
    /// By their names in lower case, so the last of a name counts. One that begins with `not-` is negated.
    conditions: BTreeMap<Vec<u8>, Condition<'a>>,
    /// Whether to leave out the requesting client.
    pub(super) skips_me: bool,
}

enum Condition<'a> {
    Ids(BTreeSet<i64>),
    Type(ClientType),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    LibraryName(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Database(i64),
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    /// At least so many seconds.
    Age(u64),
    Idle(u64),
}

impl<'a> Filter<'a> {
    pub(super) fn parse(args: &[&'a [u8]], purpose: Purpose, server: &Server) -> Result<Self, CommandError> {
        let mut filter = Self { conditions: BTreeMap::new(), skips_me: false };
        if let ([address], Purpose::Kill) = (args, purpose) {
            filter.conditions.insert(b"addr".to_vec(), Condition::Address(address));
            return Ok(filter);
        }
        filter.skips_me = purpose == Purpose::Kill;
        let mut rest = args;
        while let [name, value, others @ ..] = rest {
            let name = name.to_ascii_lowercase();
            let mut values = 1;
            match name.as_slice() {
                b"skipme" => filter.skips_me = parse_yes_no(value)?,
                b"id" | b"not-id" => {
                    values += others.iter().take_while(|word| parse_i64(word).is_some()).count();
                    // A last word cannot begin a filter, and Redis takes it for an id.
                    if purpose == Purpose::List && values == others.len() {
                        return Err(CommandError::InvalidClientId);
                    }
                    let ids = rest[1..=values].iter().map(|id| parse_id(id, purpose)).collect::<Result<_, _>>()?;
                    filter.conditions.insert(name.clone(), Condition::Ids(ids));
                }
                _ => drop(filter.conditions.insert(name.clone(), Condition::parse(&name, value, server)?)),
            }
            rest = &rest[1 + values..];
        }
        if rest.is_empty() { Ok(filter) } else { Err(CommandError::Syntax) }
    }

    pub(super) fn includes(&self, client: &Client, now: UnixMs) -> bool {
        self.conditions.iter().all(|(name, condition)| condition.holds(client, now) != name.starts_with(b"not-"))
    }
}

impl<'a> Condition<'a> {
    fn parse(name: &[u8], value: &'a [u8], server: &Server) -> Result<Self, CommandError> {
        let unknown = |what| {
            CommandError::text(format!("ERR Unknown {what} found in the provided filter: {}", value.escape_ascii()))
        };
        Ok(match name.strip_prefix(b"not-").unwrap_or(name) {
            b"type" => Self::Type(ClientType::parse(value)?),
            b"addr" => Self::Address(value),
            b"laddr" => Self::LocalAddress(value),
            b"ip" => Self::Ip(value),
            b"user" if server.users().contains(value) => Self::User(value),
            b"user" => return Err(CommandError::no_such_user(value)),
            b"name" => Self::Name(value),
            b"lib-name" => Self::LibraryName(value),
            b"lib-ver" => Self::LibraryVersion(value),
            b"db" => Self::Database(parse_database(value, server.replica.limits.databases())?),
            b"flags" if value.iter().all(|flag| FLAGS.contains(flag)) => Self::Flags(value),
            b"flags" => return Err(unknown("flags")),
            b"capa" if value.iter().all(|&capability| capability == b'r') => Self::Capabilities(value),
            b"capa" => return Err(unknown("capa")),
            _ if name == b"maxage" => Self::Age(parse_seconds("maxage", value)?),
            _ if name == b"idle" => Self::Idle(parse_seconds("idle", value)?),
            _ => return Err(CommandError::Syntax),
        })
    }

    fn holds(&self, client: &Client, now: UnixMs) -> bool {
        let is_set_to = |text: &str, wanted: &[u8]| !text.is_empty() && text.as_bytes() == wanted;
        match *self {
            Self::Ids(ref ids) => ids.contains(&client.id.cast_signed()),
            Self::Type(kind) => kind.includes(client),
            Self::Address(address) => address == client.address.as_bytes(),
            Self::LocalAddress(address) => address == client.local_address.as_bytes(),
            Self::Ip(ip) => {
                client.address.rsplit_once(':').is_some_and(|(host, _)| is_set_to(host.trim_matches(['[', ']']), ip))
            }
            Self::User(user) => user == client.info().user_name(),
            Self::Name(name) => is_set_to(&client.info().name, name),
            Self::LibraryName(name) => is_set_to(&client.info().library_name, name),
            Self::LibraryVersion(version) => is_set_to(&client.info().library_version, version),
            Self::Database(number) => number == i64::from(client.info().database.number()),
            Self::Flags(wanted) => {
                let flags = client.flags();
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            // There is no CLIENT CAPA, so no client has any.
            Self::Capabilities(wanted) => wanted.is_empty(),
            Self::Age(seconds) => now.0.saturating_sub(client.connected_at.0) / 1000 >= seconds,
            Self::Idle(seconds) => client.idle_seconds(now) >= seconds,
        }
    }
}

/// The client types of CLIENT LIST TYPE and CLIENT KILL TYPE. The connection of a peer counts as a replica, because it
/// sends records to this node; masters do not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ClientType {
    Normal,
    Replica,
    Master,
    PubSub,
}

impl ClientType {
    fn parse(name: &[u8]) -> Result<Self, CommandError> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"replica" | b"slave" => Ok(Self::Replica),
            b"master" | b"primary" => Ok(Self::Master),
            b"pubsub" => Ok(Self::PubSub),
            _ => Err(CommandError::unknown_client_type(name)),
        }
    }

    fn includes(self, client: &Client) -> bool {
        let client_info = client.info();
        let (is_peer, is_subscriber) = (client_info.peer.is_some(), client_info.subscriptions.any());
        match self {
            Self::Normal => !is_peer && !is_subscriber,
            Self::Replica => is_peer,
            Self::Master => false,
            Self::PubSub => is_subscriber && !is_peer,
        }
    }
}

fn parse_id(text: &[u8], purpose: Purpose) -> Result<i64, CommandError> {
    match purpose {
        Purpose::List => parse_i64(text).ok_or(CommandError::InvalidClientId),
        Purpose::Kill => parse_i64(text).filter(|id| *id > 0).ok_or(CommandError::ClientIdNotPositive),
    }
}

fn parse_database(text: &[u8], databases: u16) -> Result<i64, CommandError> {
    match parse_i64(text) {
        Some(number) if (0..databases.into()).contains(&number) => Ok(number),
        Some(_) => Err(CommandError::text(format!("ERR DB number should be between 0 and {}", databases - 1))),
        None => Err(CommandError::text("ERR DB is not an integer or out of range")),
    }
}

/// The value of the filter `name`. With 0 it would select every client.
fn parse_seconds(name: &str, text: &[u8]) -> Result<u64, CommandError> {
    match parse_i64(text) {
        Some(seconds @ 1..) => Ok(seconds.unsigned_abs()),
        Some(_) => Err(CommandError::text(format!("ERR {name} should be greater than 0"))),
        None => Err(CommandError::text(format!("ERR {name} is not an integer or out of range"))),
    }
}

fn parse_yes_no(text: &[u8]) -> Result<bool, CommandError> {
    match text.to_ascii_lowercase().as_slice() {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{NOW, TestBench};

    #[test]
    fn each_filter_selects_its_clients_and_its_negation_the_others() {
        let mut bench = TestBench::single_node();
        let other = bench.connect();
        for request in [
            "SELECT 3",
            "CLIENT SETNAME a",
            "CLIENT SETINFO lib-name py",
            "CLIENT SETINFO lib-ver 5",
            "CLIENT NO-EVICT on",
        ] {
            bench.ask(request);
        }
        bench.now = UnixMs(NOW.0 + 10_000);
        let mut listed = |filter: &str| {
            let lines = bench.ask(&format!("CLIENT LIST {filter}"));
            assert!(lines.starts_with('$'), "{filter}: {lines}");
            ["id=1 ", "id=2 "].map(|id| lines.contains(id))
        };
        for (filters, expected) in [
            ("NAME a,LIB-NAME py,LIB-VER 5,DB 3,FLAGS e,ID 1 7", [true, false]),
            (&format!("FLAGS N,DB 0,ADDR {}", other.address), [false, true]),
            ("IP 127.0.0.1,USER default,TYPE normal", [true, true]),
            ("IP 127.0.0,NAME '',FLAGS eP,CAPA r,TYPE primary", [false, false]),
        ] {
            for filter in filters.split(',') {
                assert_eq!(listed(filter), expected, "{filter}");
                assert_eq!(listed(&format!("NOT-{filter}")), expected.map(|is_listed| !is_listed), "{filter}");
            }
        }
        for filter in ["IDLE 10", "SKIPME yes", "ID 1 2 MAXAGE 10 NOT-DB 3"] {
            assert_eq!(listed(filter), [false, true], "{filter}");
        }
        for filter in ["IDLE 0", "NOT-IDLE 1", "DB 99999", "FLAGS Z", "CAPA z", "NOT-USER nobody", "NOT-ID 0"] {
            assert!(bench.ask(&format!("CLIENT KILL {filter}")).starts_with("-ERR"), "{filter}");
        }
        assert_eq!(bench.ask("CLIENT KILL ID 1 2 IDLE 11"), ":0\r\n");
        assert_eq!(bench.ask("CLIENT KILL ID 1 2 NOT-NAME b"), ":1\r\n");
        assert!(other.kill_token.is_killed());
    }
}
