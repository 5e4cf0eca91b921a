//! Functions and users are changed at any node. All nodes agree on them in the end, and keep what they have promised to keep.

use std::sync::Mutex;

use tokio::time::Instant;

use super::{Stop, Trial};
use crate::checker::Violation;
use crate::simulation::Simulation;
use crate::support::cluster::{ClientReply, TestCluster};

/// How long the nodes get to agree after the last fault.
const AGREEMENT_MS: u64 = 2_000;
const ENTRIES: [Entry; 5] =
    [Entry::Library("a"), Entry::Library("b"), Entry::Library("c"), Entry::User("a"), Entry::User("b")];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Entry {
    Library(&'static str),
    User(&'static str),
}

impl Entry {
    /// The command that gives it a content or deletes it, and the reply by which that is acknowledged.
    fn change(self, content: Option<&str>) -> (String, String) {
        match (self, content) {
            (Self::Library(name), Some(content)) => {
                let source =
                    format!("#!lua name={name}\nredis.register_function('{name}', function() return '~{content}' end)");
                (format!("FUNCTION LOAD REPLACE \"{source}\""), format!("$1\r\n{name}"))
            }
            (Self::Library(name), None) => (format!("FUNCTION DELETE {name}"), "+OK".to_owned()),
            (Self::User(name), Some(content)) => (format!("ACL SETUSER {name} reset ~{content}"), "+OK".to_owned()),
            (Self::User(name), None) => (format!("ACL DELUSER {name}"), ":1".to_owned()),
        }
    }

    async fn content_at(self, cluster: &TestCluster, node: usize) -> Option<String> {
        let command = match self {
            Self::Library(name) => format!("FCALL {name} 0"),
            Self::User(name) => format!("ACL GETUSER {name}"),
        };
        match cluster.call(node, &command).await.of_read() {
            ClientReply::Value(reply) => reply?.lines().find_map(|line| line.strip_prefix('~')).map(String::from),
            ClientReply::ReadFailed(error) if error == "ERR Function not found" => None,
            reply => panic!("{command} at node {node}: {reply:?}"),
        }
    }
}

#[derive(Debug)]
struct Change {
    entry: Entry,
    /// No other change has it; `None` for a deletion.
    content: Option<String>,
    began: Instant,
    ended: Instant,
    is_acknowledged: bool,
}

#[derive(Default)]
pub(super) struct Changes(Mutex<Vec<Change>>);

impl Changes {
    pub(super) async fn make_one(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        let entry = trial.rng.pick(&ENTRIES);
        let content = trial.rng.happens(70).then(|| trial.name.to_owned());
        let (command, acknowledgement) = entry.change(content.as_deref());
        let began = Instant::now();
        let reply = trial.call(&mut trial.connect(trial.node), &command).await;
        let is_acknowledged = reply.as_ref().is_ok_and(|reply| *reply == acknowledgement);
        let must_succeed = trial.is_healthy() && content.is_some();
        self.0.lock().unwrap().push(Change { entry, content, began, ended: Instant::now(), is_acknowledged });
        let reply = reply?;
        super::require(is_acknowledged || !must_succeed, || format!("a reply is wrong:\n{command}: {reply}"))
    }

    pub(super) async fn check(&self, simulation: &Simulation) -> Result<(), Violation> {
        let cluster = &simulation.cluster;
        let theme = simulation.scenario.theme;
        cluster.sleep_ms(AGREEMENT_MS).await;
        let contents = contents_at(cluster, 0).await;
        for node in cluster.running() {
            let theirs = contents_at(cluster, node).await;
            if theirs != contents {
                return Err(format!(
                    "nodes differ in their functions or users:\n{contents:?}, but {theirs:?} at {node}"
                ));
            }
        }
        for (entry, content) in ENTRIES.into_iter().zip(&contents) {
            let is_kept = theme.is_healthy() || theme.disks.is_some();
            if is_kept && !self.explain(entry, content.as_ref()) {
                return Err(format!("an acknowledged change is lost:\n{entry:?} is {content:?}"));
            }
        }
        if theme.disks.is_some() {
            cluster.indices().for_each(|node| cluster.cut_power(node, 0));
            cluster.start(0);
            let saved = contents_at(cluster, 0).await;
            if saved != contents {
                return Err(format!("a node has not saved its functions or users:\n{saved:?}, not {contents:?}"));
            }
        }
        Ok(())
    }

    /// Whether an entry may end up as `found`: that is the result of a change which no acknowledged one has followed.
    fn explain(&self, entry: Entry, found: Option<&String>) -> bool {
        let all = self.0.lock().unwrap();
        let changes = || all.iter().filter(|change| change.entry == entry);
        let last_began = changes().filter(|change| change.is_acknowledged).map(|change| change.began).max();
        found.is_none() && last_began.is_none()
            || changes().any(|change| change.content.as_ref() == found && Some(change.ended) >= last_began)
    }
}

async fn contents_at(cluster: &TestCluster, node: usize) -> Vec<Option<String>> {
    let mut contents = Vec::new();
    for entry in ENTRIES {
        contents.push(entry.content_at(cluster, node).await);
    }
    contents
}
