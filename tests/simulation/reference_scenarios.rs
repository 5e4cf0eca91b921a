//! A large set is renamed again and again, while replicas miss its changes and proposers die at any time.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::mutation::Mutation;

use crate::env_number;
use crate::support::cluster::{ClientReply, Setup, TestCluster, index, slot};
use crate::support::rng::SeededRng;

const NAMES: [&str; 2] = ["{set}one", "{set}other"];
const FIRST_MEMBERS: usize = 100;
const MEMBER_BYTES: usize = 40;
const ROUNDS: usize = 6;
const SEEDS: u64 = 10;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    (mutation == Mutation::ReferenceToAnyVersion).then_some(a_renamed_value_has_one_name_and_all_its_members)
}

struct Renames {
    cluster: Arc<TestCluster>,
    seed: u64,
    rng: SeededRng,
    /// The position of the name that has the set, and the number of its members.
    name: usize,
    members: usize,
}

impl Renames {
    async fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        // A repair in the background would bring a replica up to date before each rename.
        let setup = Setup::new(rng.pick(&[3, 5]), (3, 2, 2)).seed(seed).without_anti_entropy();
        // Only a value that is really large would take two rounds by itself.
        let setup = setup.with_two_rounds();
        let cluster = Setup { large_value_bytes: 1 << 10, disks: Some(AppendFsync::Always), ..setup }.start().await;
        let members: Vec<_> = (0..FIRST_MEMBERS).map(|number| format!("{number:0>MEMBER_BYTES$}")).collect();
        cluster.call(0, &format!("SADD {} {}", NAMES[0], members.join(" "))).await;
        Self { cluster, seed, rng, name: 0, members: FIRST_MEMBERS }
    }

    /// Adds a member while one replica is cut off.
    async fn add_without(&mut self, behind: usize, writer: usize) {
        let cluster = &self.cluster;
        cluster.isolate(behind);
        cluster.until_unlinked(behind).await;
        let reply = cluster.call(writer, &format!("SADD {} added{}", NAMES[self.name], self.members)).await;
        assert_eq!(reply, ClientReply::value(":1"), "seed {}", self.seed);
        self.members += 1;
        cluster.network.heal_all();
        cluster.until_linked().await;
    }

    /// Renames the set, and in most rounds cuts the power of one replica meanwhile.
    async fn play_round(&mut self) {
        let cluster = Arc::clone(&self.cluster);
        let replicas = cluster.replicas_of(NAMES[0]);
        let behind = self.rng.index(3);
        if self.rng.happens(70) {
            self.add_without(replicas[behind], replicas[(behind + 1) % 3]).await;
        }
        for &from in &replicas {
            for &to in replicas.iter().filter(|&&to| to != from) {
                cluster.network.set_delay(index(from), index(to), self.rng.millis(1..20));
            }
        }
        let client = cluster.connect(self.rng.index(cluster.indices().len()));
        client.send(&[format!("RENAME {} {}", NAMES[self.name], NAMES[1 - self.name])]);
        cluster.sleep_ms(self.rng.within(0..80)).await;
        let victim = self.rng.pick(&replicas);
        let is_cut = self.rng.happens(75);
        if is_cut {
            cluster.cut_power(victim, self.rng.next());
        }
        cluster.sleep_ms(5000).await;
        self.check_at(*replicas.iter().find(|&&node| node != victim).unwrap()).await;
        if is_cut {
            cluster.start(victim);
        }
        cluster.until_in_sync().await;
        self.check_copies(&replicas);
    }

    /// Each replica that has the newest version has all members.
    fn check_copies(&self, replicas: &[usize]) {
        let name = NAMES[self.name];
        let newest = replicas.iter().filter_map(|&node| self.cluster.version_at(node, name)).max().unwrap();
        for &node in replicas {
            let value = self.cluster.node(node).replica().store.value_at(slot(name), name.as_bytes(), newest);
            assert!(
                value.is_none_or(|value| value.as_ref().length() == self.members),
                "seed {}, node {node}",
                self.seed
            );
        }
    }

    async fn check_at(&mut self, node: usize) {
        let reads = NAMES.map(|name| format!("SCARD {name}"));
        let reply = self.cluster.connect(node).last_reply(&["MULTI", &reads[0], &reads[1], "EXEC"]).await;
        let expected = [format!("*2\r\n:{}\r\n:0", self.members), format!("*2\r\n:0\r\n:{}", self.members)];
        self.name = expected
            .iter()
            .position(|it| *it == reply)
            .unwrap_or_else(|| panic!("seed {}: {reply:?}, not {expected:?}", self.seed));
    }
}

#[test]
fn a_renamed_value_has_one_name_and_all_its_members() {
    for seed in 0..env_number("RINGKV_RENAME_SEEDS").unwrap_or(SEEDS) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let mut renames = Renames::new(seed).await;
            for _ in 0..ROUNDS {
                renames.play_round().await;
            }
        });
    }
}
