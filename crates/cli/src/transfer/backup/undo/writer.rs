//! Writes keys only while they have the states by which they were decided.
//!
//! A batch is watched, read, and decided. Whole values are then written by one transaction. Members are written by a
//! script that compares each of them, so a collection is mended however busy its other members are. An attempt whose
//! outcome is unknown may simply be repeated: the next one finds the keys written, and a late one finds them changed.

use ringkv_base::rdb;
use ringkv_base::time::WallClock;

use super::decision::{Decision, Judge, Remainder, Write};
use super::live::{Key, content_in, request_for};
use super::plan::Task;
use super::script::{self, Calls, Collection};
use super::spool::Spool;
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::client::{Backoff, Client};
use crate::transfer::failure;

/// A key that others keep writing is left alone after so many attempts on its own.
const ATTEMPTS_MAX: usize = 32;

/// Writes one batch.
pub(super) struct Writer<'a> {
    pub(super) cluster: &'a mut Client,
    pub(super) judge: &'a Judge,
    pub(super) spool: &'a Spool,
    pub(super) value_bytes_max: usize,
    pub(super) outcome: Outcome,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// How many keys were written, or were found as they should be.
    pub(super) put_back: u64,
    pub(super) remainders: Vec<(Key, Remainder)>,
}

/// Why an attempt has not ended.
enum Setback {
    /// A node or the connection has failed.
    Fault(String),
    /// The keys have different replicas, in a cluster whose transactions cannot span nodes.
    KeysAreApart,
    Failed(Failure),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Writer<'_> {
    /// Writes keys of one database. After a conflict it writes each half on its own, so that one busy key holds up no
    /// others. It does the same with keys that cannot share a transaction.
    pub(super) fn write(&mut self, mut tasks: Vec<&Task>) -> Result<(), Failure> {
        let mut backoff = Backoff::new(self.cluster.retry_period());
        let mut conflicts = 0;
        while !tasks.is_empty() && conflicts < ATTEMPTS_MAX {
            match self.attempt(&tasks) {
                Ok(unwritten) => tasks = unwritten,
                Err(Setback::Fault(reason)) => {
                    backoff.pause(&reason)?;
                    continue;
                }
                Err(Setback::KeysAreApart) => {}
                Err(Setback::Failed(failure)) => return Err(failure),
            }
            if tasks.len() > 1 {
                self.write(tasks.split_off(tasks.len() / 2))?;
            } else {
                conflicts += 1;
            }
        }
        self.outcome.remainders.extend(tasks.iter().map(|(key, _)| (key.clone(), Remainder::KeepsChanging)));
        Ok(())
    }

    /// Decides and writes keys. Returns those that another client has written in between.
    fn attempt<'t>(&mut self, tasks: &[&'t Task]) -> Result<Vec<&'t Task>, Setback> {
        let database = tasks[0].0.database;
        let mut decisions = self.watch_and_decide(database, tasks)?;

        // The client keeps a connection that has answered, and otherwise this fails. So the keys are still watched.
        let mut transaction = Request::new(&[b"MULTI"]);
        for ((key, _), decision) in tasks.iter().zip(&mut decisions) {
            transaction = self.add_whole_write(transaction, key, decision);
        }
        let is_committed = transaction.commands == 1
            || !matches!(self.send(database, &[transaction.and(&[b"EXEC"])])?[0].last(), Some(Reply::Null));
        let unedited = self.edit_members(database, tasks, &decisions)?;

        let mut unwritten = Vec::new();
        for (position, (task, decision)) in tasks.iter().zip(decisions).enumerate() {
            let Decision { write, remainder, is_gone } = decision;
            if matches!(write, Some(Write::Put(_) | Write::Delete)) && !is_committed || unedited.contains(&position) {
                unwritten.push(*task);
                continue;
            }
            self.outcome.put_back += u64::from(write.is_some() || remainder.is_none() && !is_gone);
            self.outcome.remainders.extend(remainder.map(|remainder| (task.0.clone(), remainder)));
        }
        Ok(unwritten)
    }

    fn watch_and_decide(&mut self, database: u64, tasks: &[&Task]) -> Result<Vec<Decision>, Setback> {
        let names = tasks.iter().map(|(key, _)| &key.name[..]);
        let watch = Request::new(&[b"UNWATCH"]).and(&[&b"WATCH"[..]].into_iter().chain(names).collect::<Vec<_>>());
        let requests: Vec<_> = [watch].into_iter().chain(tasks.iter().map(|(key, _)| request_for(key))).collect();
        let replies = self.send(database, &requests)?;
        let now = WallClock::System.now();
        let mut decisions = Vec::with_capacity(tasks.len());
        for ((key, change), replies) in tasks.iter().zip(replies.into_iter().skip(1)) {
            let states = [self.spool.get(change.before)?, self.spool.get(change.after)?, content_in(key, replies)?];
            decisions.push(self.judge.decide(states.each_ref().map(Option::as_ref), now));
        }
        Ok(decisions)
    }

    /// Adds the command that writes or deletes a whole key. A value that the cluster would refuse becomes a remainder.
    fn add_whole_write(&self, transaction: Request, key: &Key, decision: &mut Decision) -> Request {
        let content = match &decision.write {
            Some(Write::Put(content)) => content,
            Some(Write::Delete) => return transaction.and(&[b"DEL", &key.name]),
            Some(Write::Members { .. }) | None => return transaction,
        };
        let payload = rdb::dump(content.value.as_ref());
        if payload.len() > self.value_bytes_max {
            *decision = Decision { remainder: Some(Remainder::TooLarge), ..Decision::default() };
            return transaction;
        }
        let expiry = content.expires_at.map_or(0, |time| time.0).to_string();
        transaction.and(&[b"RESTORE", &key.name, expiry.as_bytes(), &payload, b"ABSTTL", b"REPLACE"])
    }

    /// Runs the script for all decisions about members. Returns the positions of the keys that were not as they were
    /// found.
    fn edit_members(&mut self, database: u64, tasks: &[&Task], decisions: &[Decision]) -> Result<Vec<usize>, Setback> {
        let mut calls = Calls::default();
        for (position, ((key, _), decision)) in tasks.iter().zip(decisions).enumerate() {
            if let Some(Write::Members { type_name, edits, expiries }) = &decision.write {
                calls.add(position, &Collection { name: &key.name, type_name, edits, expiries: *expiries });
            }
        }
        if calls.0.is_empty() {
            return Ok(Vec::new());
        }
        let loaded = self.send(database, &[Request::new(&[b"SCRIPT", b"LOAD", script::SOURCE])])?;
        let digest = loaded[0][0].text().unwrap_or_default().as_bytes();
        let requests: Vec<_> = calls.0.iter().map(|call| call.request(digest)).collect();

        let mut unedited = Vec::new();
        for (call, replies) in calls.0.iter().zip(self.send(database, &requests)?) {
            let [Reply::Array(results)] = &replies[..] else {
                return Err(failure(format!("cannot put keys back: {}", replies[0].problem())).into());
            };
            let failed = call.positions.iter().zip(results).filter(|(_, result)| !matches!(result, Reply::Integer(1)));
            unedited.extend(failed.map(|(position, _)| position));
        }
        Ok(unedited)
    }

    /// The replies to requests that are sent once, if none is an error.
    fn send(&mut self, database: u64, requests: &[Request]) -> Result<Vec<Vec<Reply>>, Setback> {
        let address = self.cluster.address().to_owned();
        let replies: Option<Vec<Vec<Reply>>> = self.cluster.run_once(database, requests).into_iter().collect();
        let replies = replies.ok_or_else(|| Setback::Fault(format!("{address} has not answered")))?;
        let with_those_of_exec = replies.iter().flatten().flat_map(|reply| match reply {
            Reply::Array(parts) => parts.as_slice(),
            single => std::slice::from_ref(single),
        });
        let Some(refusal) = with_those_of_exec.into_iter().find(|reply| reply.error().is_some()) else {
            return Ok(replies);
        };
        if refusal.error_code() == Some("CROSSSLOT") {
            return Err(Setback::KeysAreApart);
        }
        let reason = format!("{address}: {}", refusal.problem());
        if refusal.transient_error().is_none() && refusal.error_code() != Some("NOSCRIPT") {
            return Err(failure(format!("cannot put keys back at {reason}")).into());
        }
        self.cluster.change_node();
        Err(Setback::Fault(reason))
    }
}
