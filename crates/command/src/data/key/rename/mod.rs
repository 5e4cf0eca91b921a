//! RENAME, RENAMENX and COPY are one update, wherever a transaction can have both keys.
//!
//! None can if the keys have different replicas, and N is 1 or W is no majority. There the value is copied with DUMP
//! and RESTORE, and then the source is deleted unless it has changed. Other clients may see both names, and a failure
//! may leave both, but the value always has one of them.

pub(crate) mod previous_release;

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, ReplyValue, count_of, is_error, reply, split_array};
use ringkv_base::database::Database;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{
    Action, Operation, OperationKind, QuorumError, Seen, Traits, Transaction, Update, WatchedKey,
};

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::request::updates;
use crate::server::Server;

use super::qualify::parse_qualified_copy;

impl Context<'_> {
    /// RENAME, RENAMENX and COPY.
    pub(crate) fn move_key(&mut self, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
        let request = self.request;
        let mut overwrites = spec.id == CommandId::Rename;
        if spec.id == CommandId::Copy {
            overwrites = parse_qualified_copy(request.arg(2), request.args().skip(3))?;
            super::databases::admit(self.server, Database::of(request.arg(2)))?;
        }
        let slots = [self.slot, Slot::of_key(request.arg(2))];
        let is_mutated = is_on(Mutation::RenameGoesInSteps) && slots[0] != slots[1];
        if self.server.coordinator.check_transaction(&slots).is_ok() && !is_mutated {
            return self.update(spec).expect("these commands have handlers");
        }
        let task = Move { command: spec.id, source: request.bytes(1), destination: request.bytes(2), overwrites };
        Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            infallible(async move {
                match task.run(server).await {
                    Ok(_) if task.command == CommandId::Rename => reply::ok(&mut batch.out),
                    Ok(is_written) => reply::integer(&mut batch.out, is_written.into()),
                    Err(error) => batch.push_encoded(&error),
                }
                batch.record_updates(&server.coordinator, &slots);
            })
        }))
    }
}

/// A RENAME, RENAMENX or COPY whose keys no transaction can have together.
struct Move {
    command: CommandId,
    source: Bytes,
    destination: Bytes,
    /// Whether the command replaces a value that the destination has.
    overwrites: bool,
}

impl Move {
    /// Returns whether the destination has got the value, or else the error for the client.
    async fn run(&self, server: &Server) -> Result<bool, EncodedReply> {
        if self.command == CommandId::Copy {
            return Ok(self.copy(server).await? == CopyResult::Written);
        }
        // A write that comes after the copy is not in it. So the source is deleted only if it still has this version.
        let watched = watch(server, &self.source).await?;
        match self.copy(server).await? {
            CopyResult::NoSource => return Err(CommandError::NoSuchKey.into()),
            CopyResult::Occupied => return Ok(false),
            CopyResult::Written => {}
        }
        let mut deletion = Transaction { watched: vec![watched], ..Transaction::default() };
        deletion.push_command(["DEL".into(), self.source.clone()].into_iter());
        let deleted = update(server, &self.source, Action::Transaction(Arc::new(deletion))).await?;
        if ReplyValue::decode(&deleted) == Some(ReplyValue::Nil) {
            return Err(CommandError::SourceHasChanged.into());
        }
        Ok(true)
    }

    /// Gives the destination the value and the expiry of the source.
    async fn copy(&self, server: &Server) -> Result<CopyResult, EncodedReply> {
        let mut reads = Transaction::default();
        reads.push_command(["DUMP".into(), self.source.clone()].into_iter());
        reads.push_command(["PEXPIRETIME".into(), self.source.clone()].into_iter());
        let found = update(server, &self.source, Action::Transaction(Arc::new(reads))).await?;
        let Some(&[dump, expiry]) = split_array(&found).as_deref() else { return Err(found.into()) };
        let payload = match ReplyValue::decode(dump) {
            Some(ReplyValue::Bulk(payload)) => found.slice_ref(payload),
            Some(ReplyValue::Nil) => return Ok(CopyResult::NoSource),
            _ => return Err(found.slice_ref(dump).into()),
        };

        // For a key that does not expire, PEXPIRETIME replies -1 and RESTORE takes 0.
        let expiry = count_of(expiry).unwrap_or(0).to_string();
        let mut words = vec!["RESTORE".into(), self.destination.clone(), expiry.into(), payload, "ABSTTL".into()];
        if self.overwrites {
            words.push("REPLACE".into());
        }
        match update(server, &self.destination, Action::Command(words)).await {
            Ok(_) => Ok(CopyResult::Written),
            Err(error) if error.bytes == reply::encoded_error(&CommandError::BusyKey) => Ok(CopyResult::Occupied),
            Err(error) => Err(error),
        }
    }
}

/// How the copy of a [`Move`] has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyResult {
    /// The destination has the value.
    Written,
    /// The source has no value.
    NoSource,
    /// The destination has a value that the command must not replace.
    Occupied,
}

/// Reads the version of a key's value, as WATCH does. If the key is missing, no transaction that watches it succeeds.
async fn watch(server: &Server, key: &Bytes) -> Result<WatchedKey, QuorumError> {
    let coordinator = &server.coordinator;
    let quorum = coordinator.quorum().after_updates(coordinator.quorum());
    let read = Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::ReadBrief };
    let mut outcomes =
        coordinator.start_with(quorum, [read].into_iter().collect(), server.replica.wall.now()).wait().await;
    let seen = match outcomes.remove(0).into_read()? {
        Some(found) if found.value.is_some() => Seen::Value(found.version),
        _ => Seen::nothing(),
    };
    Ok(WatchedKey::new(key.clone(), seen, None))
}

/// Carries out an update of one key. Returns its reply, as an `Err` if that is an error.
async fn update(server: &Server, key: &Bytes, action: Action) -> Result<Bytes, EncodedReply> {
    let update = Update::new(action, [key.clone()].into(), Traits::empty(), Protocol::Resp2);
    let reply = EncodedReply::from(updates::run(server, update).await);
    if is_error(&reply.bytes) { Err(reply) } else { Ok(reply.bytes) }
}

#[cfg(test)]
mod tests;
