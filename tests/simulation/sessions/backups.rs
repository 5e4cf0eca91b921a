//! Takes a backup with the requests of `ringkv backup`. Each request goes to any node, and is repeated after a fault.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkv::codec::{count_of, is_error, split_array, strings_of};
use ringkv::rdb::Payload;
use ringkv::value::Value;
use tokio::time::sleep;

use super::{CLOSED, Stop, Trial, require, text, unless_fault};

/// How often a request is sent. Backups of other clients are in its way in a healthy cluster too.
const ATTEMPTS_MAX: usize = 40;
/// A quorum may be gone for the rest of a seed.
const ATTEMPTS_WITHOUT_QUORUM_MAX: usize = 5;

/// The value of each key.
pub(super) type Backup = BTreeMap<String, Value>;

/// Begins a snapshot, and returns its id.
pub(super) async fn begin(trial: &mut Trial<'_>) -> Result<String, Stop> {
    let reply = call(trial, "CAPTURE SNAPSHOT 500").await?;
    Ok(text(&strings_of(&reply)[0]))
}

/// Reads a snapshot after keys have had time to change, and closes it.
pub(super) async fn finish(trial: &mut Trial<'_>, id: &str) -> Result<Backup, Stop> {
    sleep(trial.rng.millis(0..300)).await;
    let backup = read(trial, id).await;
    let closed = call(trial, &format!("CAPTURE CLOSE {id}")).await;
    backup.and_then(|backup| closed.map(|_| backup))
}

async fn read(trial: &mut Trial<'_>, id: &str) -> Result<Backup, Stop> {
    let mut backup = Backup::new();
    let mut position = 0;
    loop {
        let page = call(trial, &format!("CAPTURE PAGE {id} {position}")).await?;
        for [key, payload] in strings_of(&page).as_chunks().0.iter().filter(|[_, payload]| !payload.is_empty()) {
            let value = Payload::parse(payload).unwrap().decode().unwrap().value.unwrap();
            require(backup.insert(text(key), value).is_none(), || format!("a backup has a key twice:\n{key:?}"))?;
        }
        position = count_of(split_array(&page).unwrap()[0]).unwrap();
        if position == 0 {
            return Ok(backup);
        }
    }
}

pub(super) async fn call(trial: &mut Trial<'_>, command: &str) -> Result<Bytes, Stop> {
    let mut error = String::new();
    for attempt in 1..=ATTEMPTS_MAX {
        let mut client = trial.connect_anywhere();
        client.send(&[command]);
        error = match client.binary_frame().await {
            Some(reply) if !is_error(&reply) => {
                trial.log(&format!("{command} is done"));
                return Ok(reply);
            }
            Some(reply) => text(reply.trim_ascii()),
            None => CLOSED.to_owned(),
        };
        trial.log(&format!("{command}: {error}"));
        if error.starts_with("-NOCAPTURE") || error.starts_with("-NOQUORUM") && attempt >= ATTEMPTS_WITHOUT_QUORUM_MAX {
            break;
        }
        let is_fault = error == CLOSED || unless_fault(Some(error.clone())).is_err();
        require(is_fault, || format!("a reply is wrong:\n{command}: {error}"))?;
        sleep(trial.rng.millis(1..200)).await;
    }
    Err(Stop::Fault(error))
}
