//! The running servers that an import reads, and what each of them may hold that the import does not get.

use std::time::Duration;

use ringkv_base::rdb::Item;
use ringkv_base::ring::Slot;

use super::arguments::SourceArguments;
use super::client::Client;
use super::endpoint::{Endpoint, Role};
use super::failure;
use super::live::FullSync;
use super::progress::{self, Warnings};
use super::scan::{Scan, find_foreign_types};
use super::shards::{OwnShard, SLOTS_HAVE_MOVED, Shard, parse_shards};
use super::summary::Omissions;
use crate::Failure;

const CLUSTER_NODES: &[&[u8]] = &[b"CLUSTER", b"NODES"];

/// The servers that `--from` stands for.
pub(super) struct Sources {
    pub(super) servers: Vec<Source>,
    /// Whether they are only a part of a Redis Cluster.
    pub(super) lacks_shards: bool,
}

impl Sources {
    pub(super) fn find(
        arguments: &SourceArguments,
        retry_period: Duration,
        warnings: &Warnings,
    ) -> Result<Self, Failure> {
        let mut named = Source::connect(arguments.endpoint()?, retry_period, warnings)?;
        let address = named.client.address().to_owned();
        if named.kind != Kind::Shard {
            return Ok(Self { servers: vec![named], lacks_shards: false });
        }
        let reply = named.client.call(0, &[b"CLUSTER", b"SLOTS"])?;
        let others = match (parse_shards(&reply, &address), &named.shard) {
            (Some(shards), Some(_)) if arguments.all_shards => return Self::of_shards(&named, &shards, warnings),
            (_, _) if arguments.all_shards => {
                return Err(failure(format!(
                    "{address} is a node of a Redis Cluster, and does not name the others: {}. To take only its own shard, add --all-shards=no.",
                    reply.error().unwrap_or("allow the user +cluster|slots +cluster|nodes")
                )));
            }
            (Some(shards), Some(own)) => {
                if own.is_moving {
                    warnings.add_missing(format!("{address} is moving slots, and has only some of their keys"));
                }
                let others = shards.iter().filter(|shard| shard.master_id != own.master_id);
                let others: Vec<&str> = others.map(|shard| shard.address.as_str()).collect();
                (!others.is_empty()).then(|| format!("the other masters ({})", others.join(", ")))
            }
            (_, _) => Some("the other masters".to_owned()),
        };
        if let Some(others) = &others {
            warnings
                .add(format!("{address} has only one shard of a Redis Cluster. The keys of {others} are left out."));
        }
        Ok(Self { servers: vec![named], lacks_shards: others.is_some() })
    }

    /// Connects to all masters, which have to agree with the `named` node on their slots.
    fn of_shards(named: &Source, shards: &[Shard], warnings: &Warnings) -> Result<Self, Failure> {
        let (first, retry_period) = (named.client.endpoint(), named.client.retry_period());
        let unsettled = |address: &str| {
            failure(format!(
                "the slots of {address} are being moved, so keys could be missed. Wait until `redis-cli --cluster check` finds them settled."
            ))
        };
        let connect = |shard: &Shard| {
            // The address that the user has given is known to work, also with the name in a certificate.
            let is_named =
                first.role == Role::Source && named.shard.as_ref().is_some_and(|own| own.master_id == shard.master_id);
            let address = if is_named { &first.address } else { &shard.address };
            let endpoint = Endpoint { address: address.clone(), access: first.access.clone(), role: Role::Source };
            let source = Source::connect(endpoint, retry_period, warnings)?;
            match &source.shard {
                Some(own) if own.slots == shard.slots && !own.is_moving => Ok(source),
                Some(_) => Err(unsettled(address)),
                None => Err(failure(format!("{address} does not tell its slots; allow the user +cluster|nodes"))),
            }
        };
        let servers: Vec<Source> = shards.iter().map(connect).collect::<Result<_, _>>()?;
        if servers.is_empty() {
            return Err(failure(format!("{} knows no master with slots", first.address)));
        }
        let addresses: Vec<&str> = servers.iter().map(|source| source.client.address()).collect();
        progress::note(format!("Reading all shards of the Redis Cluster: {}", addresses.join(", ")));
        Ok(Self { servers, lacks_shards: false })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A node of ringkv, which stands for its whole cluster.
    Ringkv,
    /// A node of a Redis Cluster.
    Shard,
    /// Any other server.
    Standalone,
}

pub(super) struct Source {
    pub(super) client: Client,
    kind: Kind,
    /// Its shard at the beginning, if it has one and tells.
    shard: Option<OwnShard>,
    warnings: Warnings,
}

impl Source {
    fn connect(endpoint: Endpoint, retry_period: Duration, warnings: &Warnings) -> Result<Self, Failure> {
        let mut client = Client::connect(vec![endpoint.clone()], retry_period)?;
        if client.raise_read_quorum()? {
            return Ok(Self { client, kind: Kind::Ringkv, shard: None, warnings: warnings.clone() });
        }
        let shard = OwnShard::parse(&client.call(0, CLUSTER_NODES)?);
        let is_shard = match client.call(0, &[b"INFO", b"cluster"])?.info_field("cluster_enabled") {
            Some(is_enabled) => is_enabled == "1",
            None => shard.is_some() || redirects_keys(&mut client)?,
        };
        let is_replica = match &shard {
            Some(shard) => shard.is_replica,
            None => is_shard && client.call(0, &[b"INFO", b"replication"])?.info_field("role") == Some("slave"),
        };
        if is_replica {
            client = Client::connect(vec![Endpoint { role: Role::ShardReplica, ..endpoint }], retry_period)?;
        }
        let kind = if is_shard { Kind::Shard } else { Kind::Standalone };
        let mut source = Self { client, kind, shard, warnings: warnings.clone() };
        source.warn_if_stale()?;
        Ok(source)
    }

    pub(super) fn is_ringkv(&self) -> bool {
        self.kind == Kind::Ringkv
    }

    /// Whether a key with this name belongs to this server, and not to another shard.
    pub(super) fn is_place_of(&self, key: &[u8]) -> bool {
        let slot = i64::from(Slot::of_key(key).number());
        self.shard.as_ref().is_none_or(|shard| shard.slots.iter().any(|&(first, last)| (first..=last).contains(&slot)))
    }

    /// Adds the keys of types that ringkv lacks to `omissions`. Only a server with modules, as Redis 8 is, can have any.
    pub(super) fn check_types(&mut self, omissions: &mut Omissions) -> Result<(), Failure> {
        if self.modules()?.iter().any(|name| !is_built_in(name))
            && let Err(refusal) = find_foreign_types(&mut self.client, omissions)?
        {
            progress::note(format!("the types of the keys cannot be checked before the import begins ({refusal})"));
        }
        Ok(())
    }

    /// Asks for a snapshot; `None`, with a warning, if the server gives none.
    pub(super) fn request_snapshot(&self) -> Result<Option<FullSync>, Failure> {
        let outcome = match self.kind {
            Kind::Ringkv => Err("it is a node of ringkv".to_owned()),
            Kind::Shard | Kind::Standalone => {
                FullSync::request(self.client.endpoint().clone(), self.client.retry_period())?
            }
        };
        let warn = |reason: &String| {
            self.warnings.add(format!(
                "{} does not offer replication ({reason}).\nIts keys are copied once with SCAN; writes during and after that may be missed.",
                self.client.address()
            ));
        };
        Ok(outcome.inspect_err(warn).ok())
    }

    /// The search indexes of the server. Its snapshot has them only in a form of its own.
    pub(super) fn indexes(&mut self) -> Result<impl Iterator<Item = Item> + use<>, Failure> {
        Ok(super::indexes::read(&mut self.client, &self.warnings)?.into_iter().map(Item::Index))
    }

    /// Visits all that the server holds once, without replication. `visit` also gets the approximate number of keys.
    pub(super) fn scan(&mut self, visit: &mut dyn FnMut(Item, u64) -> Result<(), Failure>) -> Result<(), Failure> {
        if self.is_ringkv() {
            let scan = Scan::new(&mut self.client, &self.warnings)?;
            let total = scan.total();
            return scan.read_cluster(&mut |item| visit(item, total));
        }
        self.warn_of_modules()?;
        let scan = Scan::new(&mut self.client, &self.warnings)?;
        let total = scan.total();
        scan.read_server(&mut |item| visit(item, total))
    }

    /// Visits all that the server holds once, and warns if it may have taken writes meanwhile.
    /// `are_writers_stopped` is what the user has promised.
    pub(super) fn copy_once(
        &mut self,
        are_writers_stopped: bool,
        visit: &mut dyn FnMut(Item, u64) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.unsaved_changes()?;
        self.scan(visit)?;
        let after = self.unsaved_changes()?;
        let address = self.client.address();
        match after {
            // A save without writes sets the number to 0.
            Some(changes) if changes > 0 && after != before => self.warnings.add_missing(format!(
                "{address} has taken writes during the copy. Stop its writers, empty the cluster, and import again."
            )),
            None if !are_writers_stopped => self.warnings.add_missing(format!(
                "{address} does not tell whether it has taken writes during the copy. Stop its writers, and add --scan."
            )),
            _ => {}
        }
        Ok(())
    }

    /// Fails if keys may have left the server for another shard since the beginning.
    pub(super) fn check_unchanged(&mut self) -> Result<(), Failure> {
        self.warn_if_stale()?;
        let Some(before) = &self.shard else { return Ok(()) };
        let reply = self.client.call(0, CLUSTER_NODES)?;
        let now = OwnShard::parse(&reply).ok_or_else(|| self.client.unexpected("CLUSTER NODES", &reply))?;
        if (&now.slots, now.is_moving) == (&before.slots, before.is_moving) {
            Ok(())
        } else {
            Err(failure(SLOTS_HAVE_MOVED))
        }
    }

    fn warn_if_stale(&mut self) -> Result<(), Failure> {
        if self.client.call(0, &[b"INFO", b"replication"])?.info_field("master_link_status") == Some("down") {
            self.warnings.add_missing(format!(
                "{} is a replica without a link to its master, so it may lack keys or have old values",
                self.client.address()
            ));
        }
        Ok(())
    }

    /// A snapshot shows whether a module has data that belong to no key, but no command does.
    fn warn_of_modules(&mut self) -> Result<(), Failure> {
        let mut names = self.modules()?;
        // These come with Valkey and Redis, and keep nothing beside keys.
        names.retain(|name| !is_built_in(name) && name != "vectorset");
        if !names.is_empty() {
            self.warnings.add(format!(
                "the source has modules ({}). What they keep beside keys is not imported.",
                names.join(", ")
            ));
        }
        Ok(())
    }

    fn modules(&mut self) -> Result<Vec<String>, Failure> {
        let info = self.client.call(0, &[b"INFO", b"modules"])?;
        let lines = info.text().unwrap_or_default().lines();
        Ok(lines.filter_map(|line| line.strip_prefix("module:name=")?.split(',').next()).map(str::to_owned).collect())
    }

    /// `None` if the server does not tell. A node of ringkv counts only the changes of its own copies.
    fn unsaved_changes(&mut self) -> Result<Option<u64>, Failure> {
        if self.is_ringkv() {
            return Ok(None);
        }
        let info = self.client.call(0, &[b"INFO", b"persistence"])?;
        Ok(info.info_field("rdb_changes_since_last_save").and_then(|count| count.parse().ok()))
    }
}

/// Whether ringkv has all that this module of Redis or Valkey keeps.
fn is_built_in(module: &str) -> bool {
    matches!(module, "lua" | "ReJSON" | "json" | "search")
}

/// Whether a server sends its client elsewhere for a key at either end of the slots. Every user of an import may ask this.
fn redirects_keys(server: &mut Client) -> Result<bool, Failure> {
    // These are in the slots 0 and 16383.
    for key in [&b""[..], b"6ZJ"] {
        if server.call(0, &[b"PTTL", key])?.error_code() == Some("MOVED") {
            return Ok(true);
        }
    }
    Ok(false)
}
