//! How many replicas make a read or a write: the arithmetic of N, W and R (Gifford, "Weighted Voting for Replicated
//! Data", 1979; `DeCandia` et al., "Dynamo", 2007).
//!
//! A client may choose its own R and W (QUORUM). Two rules depend on one number C that readers and writers must share,
//! so no choice may change it: a write that N-C+1 replicas refuse is stamped again, because no read of more than one
//! replica returns a record that fewer than C replicas have. Therefore every such read, whatever its client chose,
//! makes sure that at least the configured W replicas have its record, and a write counts refusals by the smaller of
//! its own W and the configured one ([`Quorum::for_read`], [`Quorum::stale_limit_with`]). What a client with its own
//! quorum can rely on:
//!
//! * Reads and writes of a key are linearizable if all its clients have R + W > N, 2 W > N, R > 1 and at least the
//!   configured W.
//! * A read with READ r, where r > 1 and r + (configured W) > N, sees every write that was acknowledged to clients with
//!   at least the configured WRITE, and never goes back in time.
//! * A write with a smaller WRITE than configured is acknowledged sooner and guaranteed less: restarting nodes,
//!   FLUSHALL and updates (INCR) ask only as many replicas as the configured W requires, and may miss it.
//! * A write with a larger WRITE is on more replicas when it is acknowledged. If a newer write of the key is faster at
//!   one replica, it may fail where a write with the configured W would be stamped again.
//! * No client's choice weakens what the others can rely on.

/// The quorum sizes of a cluster; `1 <= write, read <= replicas`, as the configuration guarantees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// N: replicas of each key.
    pub replicas: u16,
    /// W: replicas that have a write before it is acknowledged.
    pub write: u16,
    /// R: replicas that must reply to a read; the newest of their records is the result.
    pub read: u16,
}

impl Quorum {
    /// The number of STALE replies after which a write can never be read: every write quorum then has a replica that
    /// refuses it.
    #[must_use]
    pub fn stale_limit(self) -> u16 {
        self.replicas - self.write + 1
    }

    /// The quorum for a read of a client that chose this one: `write` replicas must have a record before a read of
    /// several returns it. At least as many as configured, so that no read returns what [`Self::stale_limit_with`]
    /// replicas refused; beyond that, as many as the client's next read is sure to meet, if it writes to so many.
    #[must_use]
    pub fn for_read(self, configured: Self) -> Self {
        let met_by_next_read = self.replicas - self.read + 1;
        Self { write: self.write.min(met_by_next_read).max(configured.write), ..self }
    }

    /// [`Self::stale_limit`] for a write of a client that chose this quorum.
    #[must_use]
    pub fn stale_limit_with(self, configured: Self) -> u16 {
        Self { write: self.write.min(configured.write), ..self }.stale_limit()
    }

    /// Whether a write with so many acks and outstanding replies can no longer reach its quorum.
    #[must_use]
    pub fn write_is_lost(self, acks: u16, outstanding: u16) -> bool {
        acks + outstanding < self.write
    }

    /// How many replicas must promise an update's ballot: so many that they meet every write quorum, and that the
    /// others are too few to refuse for good a record that all of these have.
    #[must_use]
    pub fn update_quorum(self) -> u16 {
        (self.replicas - self.write + 1).max(self.write)
    }

    /// Whether replicas keep ledgers, by which requests in doubt are decided. That takes write quorums that meet.
    #[must_use]
    pub fn keeps_ledgers(self) -> bool {
        self.replicas > 1 && 2 * self.write > self.replicas
    }

    /// Whether a client that has chosen this quorum is *strict*: its commands on keys are strictly serializable.
    #[inline]
    #[must_use]
    pub fn is_strict(self, configured: Self) -> bool {
        self.read > 1 && self.read + configured.write > self.replicas && configured.keeps_ledgers()
    }

    /// For a read that has to see each update acknowledged before it, whichever node proposed it: an update is on the
    /// `configured` W, so among so many replicas is one that has it.
    #[must_use]
    pub fn after_updates(self, configured: Self) -> Self {
        Self { read: self.read.max(self.replicas - configured.write + 1), ..self }
    }

    /// From how many of the other replicas a restarted node must catch up, so that it misses no acknowledged write.
    #[must_use]
    pub fn catch_up_quorum(self) -> u16 {
        self.replicas - self.write + 1
    }
}

/// The quorum of a client, with that of the cluster at the same moment. A size that both have is the cluster's, and follows its changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientQuorum {
    /// The quorum of the client.
    pub chosen: Quorum,
    /// The quorum of the cluster.
    pub configured: Quorum,
}

impl ClientQuorum {
    /// The quorum of the client once the cluster has changed to `next`.
    #[must_use]
    pub fn after_change_to(self, next: Quorum) -> Quorum {
        let follow = |size: fn(Quorum) -> u16| match size(self.chosen) {
            chosen if chosen == size(self.configured) => size(next),
            chosen => chosen.min(next.replicas),
        };
        Quorum { write: follow(|quorum| quorum.write), read: follow(|quorum| quorum.read), ..next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sizes_of_the_cluster_follow_its_change() {
        let quorum = |(replicas, write, read)| Quorum { replicas, write, read };
        // The client, the cluster, the next cluster, the next client.
        let table = [
            [(3, 3, 1), (3, 3, 1), (3, 2, 2), (3, 2, 2)],
            [(3, 3, 1), (3, 2, 1), (3, 2, 2), (3, 3, 2)],
            [(5, 5, 1), (5, 3, 3), (3, 2, 2), (3, 3, 1)],
        ];
        for [chosen, configured, next, expected] in table.map(|row| row.map(quorum)) {
            assert_eq!(ClientQuorum { chosen, configured }.after_change_to(next), expected);
        }
    }

    #[test]
    fn limits_match_the_table() {
        // (N, W, stale limit = catch up)
        let table = [
            (1, 1, 1),
            (2, 1, 2),
            (2, 2, 1),
            (3, 1, 3),
            (3, 2, 2),
            (3, 3, 1),
            (4, 2, 3),
            (4, 3, 2),
            (4, 4, 1),
            (5, 1, 5),
            (5, 2, 4),
            (5, 3, 3),
            (5, 4, 2),
            (5, 5, 1),
        ];
        for (replicas, write, limit) in table {
            let quorum = Quorum { replicas, write, read: 1 };
            assert_eq!(quorum.stale_limit(), limit, "{quorum:?}");
            assert_eq!(quorum.catch_up_quorum(), limit, "{quorum:?}");
            assert!(limit + write > replicas, "a stale quorum meets every write quorum: {quorum:?}");
        }
    }

    #[test]
    fn a_read_after_updates_meets_them_all_and_asks_at_least_as_many_as_chosen() {
        for replicas in 1..=5 {
            for configured in every(replicas) {
                for reader in every(replicas) {
                    let after = reader.after_updates(configured);
                    assert!(after.read + configured.write > replicas && after.read <= replicas);
                    assert_eq!(Quorum { read: reader.read, ..after }, reader);
                    assert!(after.read >= reader.read);
                }
            }
        }
    }

    /// Every possible quorum with so many replicas.
    fn every(replicas: u16) -> impl Iterator<Item = Quorum> {
        let pairs = (1..=replicas).flat_map(move |write| (1..=replicas).map(move |read| (write, read)));
        pairs.map(move |(write, read)| Quorum { replicas, write, read })
    }

    #[test]
    fn no_choice_lets_a_read_return_a_write_that_counts_as_unreadable() {
        for replicas in 1..=5 {
            for configured in every(replicas) {
                for (writer, reader) in every(replicas).flat_map(|writer| every(replicas).map(move |r| (writer, r))) {
                    let refusing = writer.stale_limit_with(configured);
                    let holding = reader.for_read(configured).write;
                    assert!(refusing + holding > replicas, "{configured:?} {writer:?} {reader:?}");
                    assert!(holding <= replicas && holding >= configured.write);
                }
            }
        }
    }

    #[test]
    fn without_a_choice_the_configured_quorum_applies() {
        for configured in (1..=5).flat_map(every) {
            assert_eq!(configured.for_read(configured), configured);
            assert_eq!(configured.stale_limit_with(configured), configured.stale_limit());
        }
    }

    #[test]
    fn a_choice_that_makes_reads_meet_writes_keeps_reads_from_going_back() {
        for replicas in 1..=5 {
            for configured in every(replicas) {
                for chosen in every(replicas).filter(|chosen| chosen.read + chosen.write > replicas) {
                    let holding = chosen.for_read(configured).write;
                    assert!(holding + chosen.read > replicas, "{configured:?} {chosen:?}");
                }
            }
        }
    }

    #[test]
    fn a_write_is_lost_exactly_when_too_few_can_still_reply() {
        let quorum = Quorum { replicas: 3, write: 2, read: 1 };
        for (acks, outstanding, lost) in
            [(0, 3, false), (0, 2, false), (0, 1, true), (1, 1, false), (1, 0, true), (2, 0, false)]
        {
            assert_eq!(quorum.write_is_lost(acks, outstanding), lost, "{acks} acks, {outstanding} outstanding");
        }
    }
}
