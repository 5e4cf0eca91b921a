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

impl ClusterConfig {
    /// What this cluster promises.
    #[must_use]
    pub fn consistency(&self) -> Consistency {
        Consistency::of(self.replication_factor, self.write_quorum, self.read_quorum)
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

    fn letter(consistency: Consistency) -> char {
        match consistency {
            Consistency::Linearizable => 'L',
            Consistency::LastAcknowledged => 'A',
            Consistency::EventualLastWins => 'W',
            Consistency::Eventual => '-',
        }
    }
}
