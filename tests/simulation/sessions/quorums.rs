//! A connection's own write quorum holds whichever way its write takes.

use super::{Stop, Trial, require};

const WRITES: [&str; 4] = ["SET $k new", "SETEX $k 1000 new", "MSET $k new", "APPEND $k old;SET $k new;PING"];

pub(super) async fn write_to_all(trial: &mut Trial<'_>) -> Result<(), Stop> {
    let cluster = trial.cluster;
    let key = trial.name;
    let process_of = |node| cluster.find(node).map(|process| process.replica().incarnation());
    let replicas: Vec<_> = cluster.replicas_of(key).into_iter().map(|node| (node, process_of(node))).collect();
    let mut client = trial.connect(trial.node);
    trial.expect(&mut client, &format!("QUORUM WRITE {}", replicas.len()), "+OK").await?;
    let commands: Vec<String> = trial.rng.pick(&WRITES).replace("$k", key).split(';').map(String::from).collect();
    for reply in trial.pipeline(&mut client, &commands).await {
        super::unless_fault(reply)?;
    }
    for (node, process) in replicas {
        if process.is_some() && process == process_of(node) {
            let value = cluster.value_at(node, key);
            require(value.as_deref() == Some("new"), || {
                format!("a write has fewer copies than its connection has asked for:\nnode {node} holds {value:?}")
            })?;
        }
    }
    Ok(())
}
