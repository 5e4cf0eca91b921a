//! Which node is the master: a plain function of what a node knows.
//!
//! "The first node that is ready" would move all clients a second time when that node returns. So a choice holds for as
//! long as some node confirms it, and the next one has a higher epoch, by which it spreads. One confirmation is enough:
//! otherwise two nodes that cannot reach each other would replace each other for ever.

use std::cmp::Reverse;

use ringkv_base::ring::NodeNumber;
use serde::{Deserialize, Serialize};

/// A node that was made the master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Choice {
    /// One more than that of the choice which it has replaced.
    pub(super) epoch: u64,
    #[serde(with = "Number")]
    pub(super) master: NodeNumber,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeNumber")]
struct Number(u16);

impl Choice {
    fn after(previous: Option<Self>, master: NodeNumber) -> Self {
        Self { epoch: previous.map_or(0, |choice| choice.epoch).saturating_add(1), master }
    }
}

/// What a node says of itself and of the master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Opinion {
    /// Whether it may be the master: it is ready, and is neither leaving nor slow.
    pub(super) is_candidate: bool,
    /// The latest choice that it knows.
    pub(super) choice: Option<Choice>,
    /// Whether it reaches that master itself, and has heard from it that it is a candidate.
    pub(super) confirms: bool,
}

/// What a node knows when it chooses.
#[derive(Clone, Debug)]
pub(super) struct Knowledge {
    pub(super) me: NodeNumber,
    pub(super) is_candidate: bool,
    pub(super) is_stopping: bool,
    /// Its choice so far.
    pub(super) choice: Option<Choice>,
    /// The opinions of the peers that it reaches.
    pub(super) peers: Vec<(NodeNumber, Opinion)>,
    /// Whether it reaches a further peer, whose opinion has not arrived yet.
    pub(super) awaits_peer: bool,
    /// No other node is chosen while one of these is a candidate, and the first one comes first.
    pub(super) preferred: Vec<NodeNumber>,
}

impl Knowledge {
    /// The node's opinion from now on. A node that is no candidate may be the one that is cut off, so it only follows.
    /// But a master that stops chooses its successor, so that there is a master at every moment.
    pub(super) fn choose(&self) -> Opinion {
        let mut choice = self.latest_choice();
        if self.is_stopping && self.is_me(choice) {
            choice = self.fail_over().or(choice);
        } else if self.is_candidate && !self.awaits_peer && !choice.is_some_and(|choice| self.is_confirmed(choice)) {
            choice = self
                .candidates()
                .min_by_key(|&node| rank(&self.preferred, node))
                .map(|master| Choice::after(choice, master));
        }
        let confirms = choice.is_some_and(|choice| self.sees_candidate(choice.master));
        Opinion { is_candidate: self.is_candidate, choice, confirms }
    }

    /// The choice of the candidate that follows the master, in a circle; `None` if there is no other.
    pub(super) fn fail_over(&self) -> Option<Choice> {
        let latest = self.latest_choice()?;
        let others = self.candidates().filter(|&node| node != latest.master);
        others.min_by_key(|&node| (node < latest.master, node)).map(|master| Choice::after(Some(latest), master))
    }

    /// Whether clients may be sent to the master of `choice`.
    pub(super) fn is_confirmed(&self, choice: Choice) -> bool {
        self.sees_candidate(choice.master)
            || self.peers.iter().any(|(_, peer)| peer.confirms && peer.choice == Some(choice))
    }

    /// Whether a peer still names this node, although another one is chosen.
    pub(super) fn is_handing_over(&self) -> bool {
        !self.is_me(self.latest_choice()) && self.peers.iter().any(|(_, peer)| self.is_me(peer.choice))
    }

    fn is_me(&self, choice: Option<Choice>) -> bool {
        choice.is_some_and(|choice| choice.master == self.me)
    }

    /// Of two choices with one epoch, that of the lower node wins.
    fn latest_choice(&self) -> Option<Choice> {
        let choices = self.peers.iter().filter_map(|(_, peer)| peer.choice).chain(self.choice);
        choices.max_by_key(|choice| (choice.epoch, Reverse(choice.master)))
    }

    fn sees_candidate(&self, node: NodeNumber) -> bool {
        self.candidates().any(|candidate| candidate == node)
    }

    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeNumber> {
        let peers = self.peers.iter().filter(|(_, peer)| peer.is_candidate).map(|&(node, _)| node);
        let all = peers.chain(self.is_candidate.then_some(self.me));
        let has_preferred = all.clone().any(|node| self.preferred.contains(&node));
        all.filter(move |node| !has_preferred || self.preferred.contains(node))
    }
}

/// Orders nodes by their places among the preferred ones, and then by their numbers.
pub(super) fn rank(preferred: &[NodeNumber], node: NodeNumber) -> impl Ord + use<> {
    (preferred.iter().position(|&other| other == node).unwrap_or(usize::MAX), node)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `2@5`, node 2 in epoch 5, or `-`.
    fn choice(text: &str) -> Option<Choice> {
        let (master, epoch) = text.split_once('@')?;
        Some(Choice { epoch: epoch.parse().unwrap(), master: NodeNumber(master.parse().unwrap()) })
    }

    /// Reads `NUMBER ready|unready|stopping CHOICE [confirms]` for this node and then for each peer, where `?` is one that is awaited.
    fn knowledge(text: &str) -> Knowledge {
        let opinion = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let (is_candidate, confirms) = (words[1] == "ready", words.len() > 3);
            (NodeNumber(words[0].parse().unwrap()), Opinion { is_candidate, choice: choice(words[2]), confirms })
        };
        let mut nodes = text.split(", ").filter(|&node| node != "?").map(opinion);
        let (me, Opinion { is_candidate, choice, .. }) = nodes.next().unwrap();
        let is_stopping = text.contains("stopping");
        Knowledge {
            me,
            is_candidate,
            is_stopping,
            choice,
            peers: nodes.collect(),
            awaits_peer: text.contains('?'),
            preferred: Vec::new(),
        }
    }

    #[test]
    fn a_preferred_node_is_chosen_while_any_is_ready() {
        for (known, expected) in [
            ("0 ready -, 1 ready -, 2 ready -", "2@1"),
            ("0 ready 2@1, 1 ready 2@1", "1@2"),
            ("0 ready 1@2, 1 ready 1@2, 2 ready -", "1@2"),
            ("0 ready 1@2, 3 ready 1@2", "0@3"),
            ("0 ready 0@3, 1 ready 0@3", "1@4"),
        ] {
            let knowledge = Knowledge { preferred: vec![NodeNumber(2), NodeNumber(1)], ..knowledge(known) };
            assert_eq!(knowledge.choose().choice, choice(expected), "{known}");
        }
    }

    #[test]
    fn the_master_is_replaced_when_no_node_confirms_it_and_only_then() {
        for (case, known, expected, is_confirmed) in [
            ("a single node", "0 ready -", "0@1", true),
            ("a new cluster", "2 ready -, 1 ready -, 0 unready -", "1@1", true),
            ("no node is ready", "0 unready -, 1 unready -", "-", false),
            ("all is well", "1 ready 0@1, 0 ready 0@1 confirms, 2 ready 0@1 confirms", "0@1", true),
            ("the master is dead", "2 ready 0@1, 1 ready 0@1", "1@2", true),
            ("it is catching up or leaving", "2 ready 0@1, 0 unready 0@1, 1 ready 0@1", "1@2", true),
            ("it leaves, and follows", "0 unready 0@1, 1 ready 1@2 confirms", "1@2", true),
            ("it stops", "0 stopping 0@1, 1 unready 0@1, 2 ready 0@1 confirms", "2@2", true),
            ("it stops as the last one", "0 stopping 0@1, 1 unready 0@1", "0@1", false),
            ("another node stops", "1 stopping 0@1, 0 ready 0@1, 2 ready 0@1", "0@1", true),
            ("it is chosen while it stops", "1 stopping 0@1, 0 unready 1@2, 2 ready 0@1", "2@3", true),
            ("only this node has lost it", "1 ready 0@1, 2 ready 0@1 confirms", "0@1", true),
            ("an older choice is confirmed", "1 ready 0@2, 2 ready 2@1 confirms", "1@3", true),
            ("this node is cut off", "1 unready 0@1", "0@1", false),
            ("the master is cut off", "0 unready 0@1", "0@1", false),
            ("the old master returns", "0 ready 0@1, 1 ready 1@2 confirms", "1@2", true),
            ("it returns empty", "0 ready -, 1 ready 1@2 confirms", "1@2", true),
            ("it has not heard the others", "0 ready -, ?", "-", false),
            ("the master may be about to answer", "1 ready 0@1, 2 ready 0@1, ?", "0@1", false),
            ("two have chosen at once", "2 ready 2@2, 1 ready 1@2 confirms", "1@2", true),
            ("a later choice is dead, too", "2 ready 0@1, 3 ready 1@2", "2@3", true),
        ] {
            let knowledge = knowledge(known);
            let chosen = knowledge.choose().choice;
            assert_eq!(chosen, choice(expected), "{case}");
            assert_eq!(chosen.is_some_and(|chosen| knowledge.is_confirmed(chosen)), is_confirmed, "{case}");
        }
    }

    #[test]
    fn a_handover_lasts_until_every_peer_has_followed() {
        assert!(knowledge("0 stopping 1@2, 1 ready 1@2, 2 ready 0@1").is_handing_over());
        assert!(!knowledge("0 stopping 1@2, 1 ready 1@2, 2 ready 1@2").is_handing_over());
        assert!(!knowledge("0 stopping 0@1, 1 unready 0@1").is_handing_over(), "there is no successor");
    }

    #[test]
    fn a_confirmation_is_not_passed_on() {
        assert!(knowledge("1 ready 0@1, 0 ready 0@1").choose().confirms);
        assert!(!knowledge("1 ready 0@1, 2 ready 0@1 confirms").choose().confirms);
    }

    #[test]
    fn a_failover_takes_the_next_candidate() {
        for (known, expected) in [
            ("0 ready 0@1, 1 ready 0@1, 2 ready 0@1", "1@2"),
            ("0 ready 1@2, 1 ready 1@2, 2 ready 1@2", "2@3"),
            ("0 ready 2@3, 1 ready 2@3, 2 ready 2@3", "0@4"),
            ("0 ready 0@1, 1 unready 0@1, 2 ready 0@1", "2@2"),
            ("0 ready 0@1, 1 unready 0@1", "-"),
            ("0 unready -", "-"),
        ] {
            assert_eq!(knowledge(known).fail_over(), choice(expected), "{known}");
        }
    }

    /// Four nodes, of which those that reach a majority are candidates, lose any set of their six links.
    #[test]
    fn candidates_agree_and_stay_with_their_choice_whichever_links_are_cut() {
        const LINKS: [[u16; 2]; 6] = [[0, 1], [0, 2], [0, 3], [1, 2], [1, 3], [2, 3]];
        const ROUNDS: usize = 8;
        for (cuts, first) in (0..1 << LINKS.len()).flat_map(|cuts| (0..4).map(move |first| (cuts, first))) {
            let is_linked = |one: u16, other: u16| {
                let link = LINKS.iter().position(|&link| link == [one.min(other), one.max(other)]);
                link.is_some_and(|link| cuts & (1 << link) == 0)
            };
            let round = |opinions: [Opinion; 4]| {
                [0, 1, 2, 3].map(|me: u16| {
                    let reached = (0..).zip(opinions).filter(|&(peer, _)| is_linked(me, peer));
                    let peers: Vec<_> = reached.map(|(peer, opinion)| (NodeNumber(peer), opinion)).collect();
                    let (is_candidate, choice) = (peers.len() >= 2, opinions[usize::from(me)].choice);
                    Knowledge {
                        me: NodeNumber(me),
                        is_candidate,
                        is_stopping: false,
                        choice,
                        peers,
                        awaits_peer: false,
                        preferred: Vec::new(),
                    }
                    .choose()
                })
            };
            let before = Opinion { is_candidate: true, choice: choice(&format!("{first}@1")), confirms: true };
            let settled = (0..ROUNDS).fold([before; 4], |opinions, _| round(opinions));
            assert_eq!(round(settled), settled, "cuts {cuts:06b}, master {first}");
            for candidate in settled.iter().filter(|opinion| opinion.is_candidate) {
                let master = settled[candidate.choice.unwrap().master.as_usize()];
                assert!(master.is_candidate && master.choice == candidate.choice, "cuts {cuts:06b}: {settled:?}");
                assert!(!settled[first].is_candidate || master.choice == before.choice, "cuts {cuts:06b}: {settled:?}");
            }
        }
    }
}
