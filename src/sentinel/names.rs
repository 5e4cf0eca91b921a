//! The names for which clients can ask, and the master of each.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringkv_base::hash_tags::TAG_BYTES_MAX;
use ringkv_base::ring::{NodeNumber, ScanPosition};

use super::view::{Endpoint, Event, View};

const SPREAD: &str = "spread";
/// The spelling of a tag for libraries that put the name into a URL.
const TAG_PREFIX: &str = "tag-";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Name {
    /// `sentinel_master_name`.
    Configured,
    /// Its master is a replica of this hash tag, if any is ready.
    Tag(String),
    /// Its master depends on the host of the client.
    Spread,
}

impl Name {
    /// The `configured` name wins over all others.
    pub(super) fn parse(text: &str, configured: &str) -> Option<Self> {
        if text == configured {
            return Some(Self::Configured);
        } else if text == SPREAD {
            return Some(Self::Spread);
        }
        let tag = text.strip_prefix(TAG_PREFIX).or_else(|| text.strip_prefix('{')?.strip_suffix('}'))?;
        // Events are words with spaces between them.
        let is_word = !tag.contains(|sign: char| sign.is_whitespace() || sign.is_control() || sign == '}');
        (is_word && (1..=TAG_BYTES_MAX).contains(&tag.len())).then(|| Self::Tag(tag.to_owned()))
    }

    pub(super) fn spellings(&self, configured: &str) -> Vec<String> {
        let mut spellings = match self {
            Self::Configured => return vec![configured.to_owned()],
            Self::Tag(tag) => vec![format!("{TAG_PREFIX}{tag}"), format!("{{{tag}}}")],
            Self::Spread => vec![SPREAD.to_owned()],
        };
        spellings.retain(|spelling| spelling != configured);
        spellings
    }
}

/// Of the nodes that are ready, a host gets the one with the lowest rank. So a node that fails moves only its own clients.
pub(super) fn spread_rank(host: IpAddr, node: NodeNumber) -> u64 {
    ScanPosition::hash_of(format!("{} {}", host.to_canonical(), node.0).as_bytes())
}

/// The views of all names at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Views {
    pub(super) configured: View,
    /// Those of the tags on whose masters the nodes agree.
    pub(super) tags: BTreeMap<String, View>,
    /// One with each node that is ready as the master.
    pub(super) ready: Vec<View>,
    /// Whether a client of any port has been told the master of `spread`.
    pub(super) is_spread_used: bool,
}

impl Views {
    pub(super) fn of_one(configured: View) -> Self {
        Self { configured, tags: BTreeMap::new(), ready: Vec::new(), is_spread_used: false }
    }

    /// The view with the ready node of the lowest rank.
    pub(super) fn first_ready<R: Ord>(&self, rank: impl Fn(NodeNumber) -> R) -> View {
        let first = self.ready.iter().min_by_key(|view| rank(view.master.number));
        first.cloned().unwrap_or_else(|| View { is_up: false, ..self.configured.clone() })
    }

    pub(super) fn spread(&self, host: IpAddr) -> View {
        self.first_ready(|node| spread_rank(host, node))
    }

    /// The names under which clients are sent to a node.
    pub(super) fn names_of(&self, node: NodeNumber) -> impl Iterator<Item = Name> {
        let tags = self.tags.iter().filter(move |(_, view)| view.names(node)).map(|(tag, _)| Name::Tag(tag.clone()));
        let is_spread = self.is_spread_used && self.ready.iter().any(|view| view.names(node));
        tags.chain(self.configured.names(node).then_some(Name::Configured)).chain(is_spread.then_some(Name::Spread))
    }

    /// The events between `before` and these views.
    pub(super) fn events_since(&self, before: &Self, configured: &str, endpoint: Endpoint) -> Vec<Event> {
        let mut events = self.configured.events_since(&before.configured, configured, endpoint);
        let mut add = |name: Name, view: &View, before: &View| {
            // Epochs and other Sentinels are announced once, with the configured name.
            let before = View { epoch: view.epoch, sentinels: view.sentinels.clone(), ..before.clone() };
            events
                .extend(name.spellings(configured).iter().flat_map(|name| view.events_since(&before, name, endpoint)));
        };
        for (tag, view) in &self.tags {
            add(Name::Tag(tag.clone()), view, before.tags.get(tag).unwrap_or(view));
        }
        if self.is_spread_used {
            add(Name::Spread, &self.spread(endpoint.host), &before.spread(endpoint.host));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_has_two_spellings_and_the_configured_name_wins() {
        let tag = Name::Tag("a:b".to_owned());
        for name in [tag.clone(), Name::Spread, Name::Configured] {
            assert!(name.spellings("m").iter().all(|text| Name::parse(text, "m").as_ref() == Some(&name)));
        }
        assert_eq!(tag.spellings("tag-a:b"), ["{a:b}"]);
        assert_eq!(Name::parse("spread", "spread"), Some(Name::Configured));
        for text in ["mail", "tag-", "{}", "{a", "{a}b}", "tag-a b", &format!("tag-{}", "x".repeat(65))] {
            assert_eq!(Name::parse(text, "m"), None);
        }
    }

    #[test]
    fn hosts_are_divided_evenly() {
        let mut hosts = [0; 5];
        for last in 0..250 {
            let first = (0..5).min_by_key(|&node| spread_rank([10, 0, 0, last].into(), NodeNumber(node)));
            hosts[usize::from(first.unwrap())] += 1;
        }
        assert!(hosts.iter().all(|count| (30..70).contains(count)), "{hosts:?}");
    }
}
