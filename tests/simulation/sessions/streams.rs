//! Producers and consumers at any nodes share two streams with two groups each. They note what they are told, and in the end
//! the streams have to agree with that: each entry is there once and in order, is new to each group once, and is pending until
//! it is acknowledged.
//!
//! An entry has one field. Its name is that of the stream, and its value, the *job*, is unique.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use ringkv::codec::strings_of;
use ringkv::value::Stream;
use ringkv::value::stream::{Entry, StreamId};

use super::backups::Backup;
use super::{Stop, Trial, require, text};
use crate::checker::Violation;
use crate::support::cluster::{ClientReply, TestCluster};

const STREAMS: [&str; 2] = ["orders", "mails"];
const GROUPS: [&str; 2] = ["workers", "auditors"];
/// The most entries that one request takes from a stream.
const COUNT: usize = 2;

pub(crate) async fn create_groups(cluster: &TestCluster) {
    for stream in STREAMS {
        for group in GROUPS {
            let reply = cluster.call(0, &format!("XGROUP CREATE {stream} {group} 0 MKSTREAM")).await;
            assert_eq!(reply, ClientReply::value("+OK"));
        }
    }
}

#[derive(Default)]
pub(super) struct Streams(Mutex<Notes>);

#[derive(Default)]
struct Notes {
    /// The jobs that were added or may have been.
    sent: BTreeSet<String>,
    /// The stream, the ID and the job of each entry that a producer or a consumer has been told of.
    seen: BTreeSet<(String, StreamId, String)>,
    /// By group and job.
    deliveries: BTreeMap<(&'static str, String), Deliveries>,
    /// The group and the name of each consumer that does not know what it has taken.
    doubts: Vec<(&'static str, String)>,
}

/// What the consumers of one group were told of one entry.
#[derive(Default, Debug)]
struct Deliveries {
    consumers: Vec<String>,
    as_new: usize,
    /// The XACKs that have replied 1, that have replied 0, and that are in doubt.
    acknowledged: usize,
    not_pending: usize,
    in_doubt: usize,
}

impl Streams {
    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().unwrap()
    }

    pub(super) async fn produce(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        for number in 0..trial.rng.within(1..5) {
            let stream = trial.rng.pick(&STREAMS);
            let job = format!("job-{}-{number}", trial.name);
            let latest = self.notes().seen.iter().filter(|(name, ..)| name == stream).map(|(_, id, _)| *id).max();
            let mut client = trial.connect_anywhere();
            let reply = trial.call(&mut client, &format!("XADD {stream} * {stream} {job}")).await;
            if reply.as_ref().err().is_none_or(Stop::leaves_doubt) {
                self.notes().sent.insert(job.clone());
            }
            let id = parse_id(&strings(reply?)?[0]);
            require(Some(id) > latest, || format!("the IDs of a stream do not ascend:\n{id:?} after {latest:?}"))?;
            self.notes().seen.insert((stream.to_owned(), id, job));
        }
        Ok(())
    }

    /// Reads new entries or claims those of others, and acknowledges some at other nodes.
    pub(super) async fn consume(&self, trial: &mut Trial<'_>) -> Result<(), Stop> {
        let consumer = trial.name;
        let group = trial.rng.pick(&GROUPS);
        let stream = trial.rng.pick(&STREAMS);
        let block = trial.rng.pick(&["", "BLOCK 200"]);
        let read = format!("XREADGROUP GROUP {group} {consumer} COUNT {COUNT} {block} STREAMS");
        let (command, are_new) = match trial.rng.index(4) {
            0 => (format!("XAUTOCLAIM {stream} {group} {consumer} 0 0 COUNT {COUNT}"), false),
            1 => (format!("{read} {} > >", STREAMS.join(" ")), true),
            _ => (format!("{read} {stream} >"), true),
        };
        let reply = trial.call(&mut trial.connect(trial.node), &command).await;
        if reply.as_ref().is_err_and(Stop::leaves_doubt) {
            self.notes().doubts.push((group, consumer.to_owned()));
        }
        let strings = strings(reply?)?;
        let triples = strings.windows(3).filter_map(<[String]>::first_chunk);
        let entries: Vec<&[String; 3]> = triples.filter(|[.., job]: &&[String; 3]| job.starts_with("job-")).collect();
        for [id, stream, job] in &entries {
            let mut notes = self.notes();
            notes.seen.insert((stream.clone(), parse_id(id), job.clone()));
            let deliveries = notes.deliveries_of(group, job);
            deliveries.consumers.push(consumer.to_owned());
            deliveries.as_new += usize::from(are_new);
        }
        for entry in entries {
            if trial.rng.happens(60) {
                self.acknowledge(trial, group, entry).await?;
            }
        }
        Ok(())
    }

    async fn acknowledge(
        &self,
        trial: &mut Trial<'_>,
        group: &'static str,
        [id, stream, job]: &[String; 3],
    ) -> Result<(), Stop> {
        let mut client = trial.connect_anywhere();
        let reply = trial.call(&mut client, &format!("XACK {stream} {group} {id}")).await;
        let mut notes = self.notes();
        let deliveries = notes.deliveries_of(group, job);
        match reply.as_deref() {
            Ok(":1") => deliveries.acknowledged += 1,
            Ok(":0") => deliveries.not_pending += 1,
            Ok(other) => return Err(Stop::Violation(format!("a reply is wrong:\nXACK: {other}"))),
            Err(stop) => deliveries.in_doubt += usize::from(stop.leaves_doubt()),
        }
        reply.map(drop)
    }

    /// Compares the notes with a backup that was taken after the last request.
    pub(super) fn check(&self, backup: &Backup) -> Result<(), Violation> {
        let mut notes = self.notes();
        for name in STREAMS {
            let stream = Stream::open(Some(backup[name].as_ref())).unwrap();
            for entry in stream.range(StreamId::ALL) {
                let job = job_of(entry);
                if !notes.sent.remove(&job) {
                    return Err(format!("an entry is there twice, or although it was refused:\n{job}"));
                }
                notes.seen.remove(&(name.to_owned(), entry.id, job));
            }
            GROUPS.into_iter().try_for_each(|group| notes.check_group(&stream, group))?;
        }
        notes.seen.first().map_or(Ok(()), |entry| Err(format!("an entry is lost:\n{entry:?}")))
    }
}

impl Notes {
    fn deliveries_of(&mut self, group: &'static str, job: &str) -> &mut Deliveries {
        self.deliveries.entry((group, job.to_owned())).or_default()
    }

    fn check_group(&mut self, stream: &Stream<'_>, name: &'static str) -> Result<(), Violation> {
        let (group, progress) = stream.group(name.as_bytes()).unwrap();
        let doubts: Vec<_> =
            self.doubts.iter().filter(|(group, _)| *group == name).map(|(_, consumer)| consumer.clone()).collect();
        let mut unreceived = 0;
        for entry in stream.range(StreamId::ALL) {
            let job = job_of(entry);
            let told = self.deliveries_of(name, &job);
            let is_delivered = entry.id <= progress.last_delivered;
            unreceived += usize::from(is_delivered && told.as_new == 0);
            let pending = stream.get_pending(group, entry.id);
            let owner = pending.map(|pending| text(stream.consumer_name(pending.consumer)));
            let counts = told.consumers.len() as u64..=(told.consumers.len() + doubts.len()) as u64;
            let problem = match pending {
                _ if told.as_new > 1 => "an entry is new to a group twice",
                _ if told.acknowledged > 1 => "an entry is acknowledged twice",
                _ if !is_delivered && !told.consumers.is_empty() => "a delivery is lost",
                _ if unreceived > COUNT * doubts.len() => "a group has passed an entry that nobody has got",
                None if is_delivered && told.acknowledged + told.in_doubt == 0 => "a pending entry is lost",
                Some(_) if told.acknowledged + told.not_pending > 0 => "an acknowledgement is lost",
                Some(pending) if !counts.contains(&pending.deliveries) => "the count of deliveries is wrong",
                Some(_) if !told.consumers.iter().chain(&doubts).any(|known| Some(known) == owner.as_ref()) => {
                    "an entry is pending for a consumer that has not got it"
                }
                _ => continue,
            };
            return Err(format!(
                "{problem}:\n{job} in {name}: {pending:?} of {owner:?}, {told:?}, doubts of {doubts:?}"
            ));
        }
        Ok(())
    }
}

fn job_of(entry: Entry<'_>) -> String {
    entry.fields().map(|(_, job)| text(job)).collect()
}

/// The strings of a reply, which must not be an error.
fn strings(reply: String) -> Result<Vec<String>, Stop> {
    require(!reply.starts_with('-'), || format!("a reply is wrong:\n{reply}"))?;
    Ok(strings_of(&Bytes::from(reply)).iter().map(text).collect())
}

fn parse_id(id: &str) -> StreamId {
    let (ms, sequence) = id.split_once('-').unwrap();
    StreamId::new(ms.parse().unwrap(), sequence.parse().unwrap())
}
