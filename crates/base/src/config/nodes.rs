//! Parses the nodes of cluster.toml, and reports mistakes in one of them and conflicts between two.

use std::collections::HashMap;

use toml::{Spanned, Value};

use super::numeric_setting::{NODES_MAX, SENTINEL_PORT, TLS_PORT};
use super::raw::{Document, RawNode, Table};
use super::{ConfigError, NodeConfig, NodePorts, address, parse_http_address};
use crate::ring::NodeId;
use crate::util::sort;
use crate::util::vec_map::VecMap;

/// The content of the `[[nodes]]` tables.
pub(super) struct NodeTables {
    /// Sorted by id.
    pub(super) nodes: Vec<NodeConfig>,
    pub(super) ports: VecMap<NodeId, NodePorts>,
    pub(super) zones: VecMap<NodeId, String>,
}

impl Document<'_> {
    pub(super) fn nodes(self, raw: Option<Spanned<Vec<Spanned<Table<RawNode>>>>>) -> Result<NodeTables, ConfigError> {
        const ADVICE: &str =
            "write `[[nodes]]`, `id = \"node-1\"` and `addr = \"127.0.0.1:7001\"` on lines of their own instead";
        let end = self.text.trim_end().len();
        let (span, raw) = raw.map_or((end..end, Vec::new()), |raw| (raw.span(), raw.into_inner()));
        match raw.len() {
            0 => return Err(self.error_at(span, format!("there are no nodes; {ADVICE}"))),
            1..=NODES_MAX => {}
            count => {
                return Err(self.error_at(span, format!("there are {count} nodes; write at most {NODES_MAX} instead")));
            }
        }
        let mut parser = NodeParser {
            document: self,
            is_single_node: raw.len() == 1,
            ids: HashMap::new(),
            addresses: HashMap::new(),
            wildcards: Vec::new(),
            ports: VecMap::new(),
            has_zones: raw.iter().any(|node| node.get_ref().0.zone.is_some()),
            zones: VecMap::new(),
        };
        let mut nodes = raw.into_iter().map(|node| parser.parse_node(node)).collect::<Result<Vec<_>, _>>()?;
        parser.check_self_connections(&nodes)?;
        sort::by(&mut nodes, |a, b| a.id.cmp(&b.id));
        Ok(NodeTables { nodes, ports: parser.ports, zones: parser.zones })
    }
}

/// Parses one node after the other. No two may have the same id or address, so it remembers these with their lines.
struct NodeParser<'a> {
    document: Document<'a>,
    /// Whether there is one node only, which no other has to reach.
    is_single_node: bool,
    ids: HashMap<String, usize>,
    /// By each of their canonical forms.
    addresses: HashMap<String, (NodeId, usize)>,
    /// Those that stand for all addresses of a machine.
    wildcards: Vec<(NodeId, Spanned<String>)>,
    ports: VecMap<NodeId, NodePorts>,
    /// Whether any node has a zone. Then all need one.
    has_zones: bool,
    zones: VecMap<NodeId, String>,
}

impl NodeParser<'_> {
    /// Checks the next node, by itself and against those before it.
    fn parse_node(&mut self, raw: Spanned<Table<RawNode>>) -> Result<NodeConfig, ConfigError> {
        let header = raw.span();
        let Table(raw) = raw.into_inner();
        let missing = |key, example| {
            let message = format!("this node has no `{key}`; write a line `{key} = \"{example}\"` below instead");
            self.document.error_at(header.clone(), message)
        };
        let id = raw.id.ok_or_else(|| missing("id", "node-1"))?;
        let addr = raw.addr.ok_or_else(|| missing("addr", "127.0.0.1:7001"))?;
        let zone = self.has_zones.then(|| raw.zone.ok_or_else(|| missing("zone", "rack-1"))).transpose()?;
        let id_at = id.span().start;
        let id = self.document.name("id", id, "node-1")?;
        self.register_id(&id, id_at)?;
        let id = NodeId::from(id.as_str());
        if let Some(zone) = zone {
            self.zones.insert(id.clone(), self.document.name("zone", zone, "rack-1")?);
        }

        let addr = self.address("addr", addr)?;
        let announce = raw.announce.map(|entry| self.address("announce", entry)).transpose()?;
        self.check_reachable(&addr, announce.as_ref())?;
        for address in std::iter::once(&addr).chain(&announce) {
            self.register_address(&id, address)?;
        }
        let ports = NodePorts {
            tls_port: self.document.port(raw.tls_port, &TLS_PORT)?,
            sentinel_port: self.document.port(raw.sentinel_port, &SENTINEL_PORT)?,
            http: self.document.parsed("http", raw.http, parse_http_address)?,
        };
        if ports != NodePorts::default() {
            self.ports.insert(id.clone(), ports);
        }
        Ok(NodeConfig { id, addr: addr.into_inner(), announce: announce.map(Spanned::into_inner) })
    }

    fn register_id(&mut self, id: &str, at: usize) -> Result<(), ConfigError> {
        let line = self.document.line_number(at);
        match self.ids.insert(id.to_owned(), line) {
            None => Ok(()),
            Some(other) => {
                let message = format!("the node on line {other} is named `{id}` too; write another `id` instead");
                Err(self.document.error_at(at..at, message))
            }
        }
    }

    fn address(&self, key: &str, entry: Spanned<Value>) -> Result<Spanned<String>, ConfigError> {
        let address = self.document.text(key, entry, "127.0.0.1:7001")?;
        match address::invalid_reason(address.get_ref()) {
            None => Ok(address),
            Some(why) => {
                // A URL may hold a password.
                let shown =
                    if address.get_ref().contains('@') { String::new() } else { format!(" {:?}", address.get_ref()) };
                let message =
                    format!("`{key}`{shown} {why}; write `host:port` instead, such as `{key} = \"127.0.0.1:7001\"`");
                Err(self.document.error_at(address.span(), message))
            }
        }
    }

    /// A node may bind all addresses of its machine, but must be reached at one.
    fn check_reachable(&self, addr: &Spanned<String>, announce: Option<&Spanned<String>>) -> Result<(), ConfigError> {
        let announced = announce.unwrap_or(addr);
        if !address::is_wildcard(announced.get_ref()) || (self.is_single_node && announce.is_none()) {
            return Ok(());
        }
        let message = format!(
            "no node can be reached at {}; write the host that others connect to into `announce` instead, such as \
             `announce = \"10.0.0.1:7001\"`",
            announced.get_ref()
        );
        Err(self.document.error_at(announced.span(), message))
    }

    /// Nodes on several machines may bind the same wildcard; any other address belongs to one node.
    fn register_address(&mut self, id: &NodeId, address: &Spanned<String>) -> Result<(), ConfigError> {
        let line = self.document.line_number(address.span().start);
        if address::is_wildcard(address.get_ref()) {
            self.wildcards.push((id.clone(), address.clone()));
            return Ok(());
        }
        for form in address::canonical_forms(address.get_ref()) {
            match self.addresses.insert(form, (id.clone(), line)) {
                Some((owner, other)) if owner != *id => {
                    let address_text = address.get_ref();
                    let message = format!(
                        "{address_text} is the address of `{owner}` on line {other} too; write another host or port instead"
                    );
                    return Err(self.document.error_at(address.span(), message));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A node that binds all addresses of its machine must not reach itself where it connects to another one.
    fn check_self_connections(&self, nodes: &[NodeConfig]) -> Result<(), ConfigError> {
        for (id, wildcard) in &self.wildcards {
            let covered =
                nodes.iter().find(|node| node.id != *id && address::covers(wildcard.get_ref(), node.announced()));
            if let Some(other) = covered {
                let (owner, address) = (&other.id, other.announced());
                let line = self.addresses.get(&address::canonical_forms(address)[0]).map_or(0, |(_, line)| *line);
                let message = format!(
                    "{} takes {address} as well, where `{owner}` is to be reached (line {line}); write another port instead",
                    wildcard.get_ref()
                );
                return Err(self.document.error_at(wildcard.span(), message));
            }
        }
        Ok(())
    }
}
