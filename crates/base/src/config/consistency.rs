//! What N, W and R together promise to a client.

use std::fmt;

use super::ClusterConfig;

/// The guarantees that a client has for each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// Every operation takes effect at one moment between its request and its reply, whichever nodes serve it.
    Linearizable,
    /// A read returns the last acknowledged write, or one that is still in flight.
    LastAcknowledged,
    /// Reads may be old for a while; once writes stop, all replicas converge to the write that was acknowledged last.
    EventualLastWins,
    /// Like [`Self::EventualLastWins`], but of two acknowledged writes the one with the faster clock may win.
    Eventual,
}

impl Consistency {
    /// The promise of `n` replicas with the write quorum `w` and the read quorum `r`.
    #[must_use]
    pub fn of(n: u16, w: u16, r: u16) -> Self {
        let (n, w, r) = (u32::from(n), u32::from(w), u32::from(r));
        let writes_meet = 2 * w > n;
        let reads_meet_writes = r + w > n;
        if writes_meet && reads_meet_writes && r > 1 {
            Self::Linearizable
        } else if w == n && r == 1 {
            Self::LastAcknowledged
        } else if writes_meet {
            Self::EventualLastWins
        } else {
            Self::Eventual
        }
    }
}

/// R for so many `replicas` and this `write` quorum. Unless it was `chosen`, it is the least that meets every write quorum.
/// If W is no majority, no R makes reads strict, so the default is the fastest.
pub(crate) fn read_quorum_for(replicas: u16, write: u16, chosen: Option<u16>) -> u16 {
    let default = if 2 * write > replicas { replicas - write + 1 } else { 1 };
    chosen.unwrap_or(default).min(replicas)
}

impl ClusterConfig {
    /// R as it was chosen, or else as it follows from N and W.
    #[must_use]
    pub fn effective_read_quorum(&self) -> u16 {
        read_quorum_for(self.replication_factor, self.write_quorum, self.read_quorum)
    }

    /// What this cluster promises.
    #[must_use]
    pub fn consistency(&self) -> Consistency {
        Consistency::of(self.replication_factor, self.write_quorum, self.effective_read_quorum())
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Linearizable => "linearizable per key",
            Self::LastAcknowledged => "reads return the last acknowledged write, or one still in flight",
            Self::EventualLastWins => "eventually consistent; of two acknowledged writes the later one wins",
            Self::Eventual => "eventually consistent; of two acknowledged writes the one with the faster clock may win",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formula_agrees_with_the_table_for_up_to_five_replicas() {
        // For each N a row per W; in it, for R = 1 to N: L linearizable, A last acknowledged, W eventual with the last
        // write winning, - eventual.
        let table: [&[&str]; 5] = [
            &["A"],
            &["--", "AL"],
            &["---", "WLL", "ALL"],
            &["----", "----", "WLLL", "ALLL"],
            &["-----", "-----", "WWLLL", "WLLLL", "ALLLL"],
        ];
        for (rows, n) in table.iter().zip(1..) {
            for (row, w) in rows.iter().zip(1..) {
                let formula: String = (1..=n).map(|r| letter(Consistency::of(n, w, r))).collect();
                assert_eq!(formula, *row, "N = {n}, W = {w}");
            }
        }
    }

    #[test]
    fn reads_meet_a_majority_of_writes_unless_r_was_chosen() {
        for (replicas, write, chosen, read) in [
            (1, 1, None, 1),
            (2, 2, None, 1),
            (3, 2, None, 2),
            (3, 3, None, 1),
            (5, 3, None, 3),
            (5, 4, None, 2),
            (3, 1, None, 1),
            (4, 2, None, 1),
            (3, 2, Some(1), 1),
            (1, 1, Some(2), 1),
        ] {
            assert_eq!(read_quorum_for(replicas, write, chosen), read, "N = {replicas}, W = {write}, {chosen:?}");
        }
    }

    fn letter(consistency: Consistency) -> char {
        match consistency {
            Consistency::Linearizable => 'L',
            Consistency::LastAcknowledged => 'A',
            Consistency::EventualLastWins => 'W',
            Consistency::Eventual => '-',
        }
    }
}
