//! Commands that wait for the whole cluster, such as DBSIZE, FLUSHALL and SCAN, or for keys of several slots.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::codec::reply;
use crate::coordinator::{ConsistentHashingKvStore, QuorumError, UpdateCommand};
use crate::ring::Slot;
use crate::topology::Quorum;

use super::batch::RequestBatch;
use super::blocking::BlockingCommand;
use super::client::client_registry::Client;
use super::client::connection::SessionState;
use super::errors::CommandError;
use super::key::rename::{self, Move};
use super::key::scan::{self, Pattern, ScanRequest};
use super::notifications;
use super::pubsub::{self, PubSubQuery, PublishRequest};
use super::scripting::{self, CacheChange, ScriptCall};
use super::server::Server;
use super::string::bitfield::{self, Field};
use super::string::lcs::{self, LcsOptions};
use super::transaction::{self, Execution, ScriptedExecution};

/// A command that is served on its own, after the rest of its batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum DeferredCommand {
    /// DBSIZE.
    CountKeys,
    /// FLUSHALL.
    FlushAll,
    /// LCS.
    Lcs {
        /// The keys whose values are compared.
        keys: [Bytes; 2],
        /// What the reply contains.
        options: LcsOptions,
    },
    /// BITFIELD and `BITFIELD_RO` with several fields of a key that this node cannot read locally.
    ReadFields {
        /// The key.
        key: Bytes,
        /// The fields to read.
        fields: Vec<Field>,
    },
    /// SCAN.
    Scan(ScanRequest),
    /// KEYS.
    Keys(Pattern),
    /// RANDOMKEY.
    RandomKey,
    /// PUBLISH and SPUBLISH behind updates of the same connection.
    Publish(PublishRequest),
    /// PUBSUB.
    PubSub(PubSubQuery),
    /// SUBSCRIBE whose confirmations have been written and may leave at this time.
    ConfirmAt(Instant),
    /// RENAME, RENAMENX or COPY in several steps.
    Rename(Box<Move>, Option<UpdateCommand>),
    /// WATCH, of these keys.
    Watch(Vec<Bytes>),
    /// EXEC.
    Exec(Box<Execution>),
    /// EXEC of a transaction with scripts.
    ExecScripts(Box<ScriptedExecution>),
    /// A script that cannot share a batch.
    Script(Box<ScriptCall>),
    /// SCRIPT EXISTS of these digests, some of which this node does not know.
    FindScripts(Vec<Bytes>),
    /// MSET or DEL as an update of each key.
    UpdateEach(Vec<UpdateCommand>),
    /// SCRIPT LOAD and SCRIPT FLUSH.
    ChangeScripts(CacheChange),
    /// A command that may wait for other clients.
    Block(Box<BlockingCommand>),
    /// Any command that needs nothing of its connection while it waits.
    Task(Task),
}

type ReplyFuture = Pin<Box<dyn Future<Output = Vec<u8>> + Send>>;

/// Work that ends with a command's reply. Its clones are the same work, which is done once.
#[derive(Clone)]
pub(crate) struct Task(Arc<Mutex<Option<ReplyFuture>>>);

impl Task {
    pub(super) fn new(reply: impl Future<Output = Vec<u8>> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::pin(reply)))))
    }

    fn into_future(self) -> ReplyFuture {
        self.0.lock().take().expect("a command is run once")
    }
}

impl PartialEq for Task {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Task {}

impl fmt::Debug for Task {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Task")
    }
}

impl DeferredCommand {
    /// The slots of the keys that it updates.
    pub(crate) fn updated_slots(&self) -> SmallVec<[Slot; 2]> {
        match self {
            Self::Rename(task, _) => task.slots().into(),
            Self::Exec(execution) => execution.slots(),
            Self::UpdateEach(updates) => updates.iter().map(|update| update.slot).collect(),
            _ => SmallVec::new(),
        }
    }
}

/// Runs a deferred command, with `quorum` for its reads, and appends the reply to `batch`.
pub(crate) async fn run_deferred(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    quorum: Quorum,
    command: DeferredCommand,
    batch: &mut RequestBatch,
) {
    let (store, out) = (&server.store, &mut batch.out);
    let result = match command {
        DeferredCommand::CountKeys => store
            .count_keys(state.database)
            .await
            .map(|keys| reply::integer(out, i64::try_from(keys).unwrap_or(i64::MAX))),
        DeferredCommand::FlushAll => store.flush_all().await.map(|()| reply::ok(out)),
        DeferredCommand::ReadFields { key, fields } => {
            read_strings(store, quorum, [key]).await.map(|[value]| match value {
                Some(value) => bitfield::write_reply(&fields, &value, out),
                None => reply::error(out, &CommandError::WrongType.to_string()),
            })
        }
        DeferredCommand::Lcs { keys, options } => match read_strings(store, quorum, keys).await {
            Ok([Some(one), Some(other)]) => {
                lcs::compare(&one, &other, options, state.protocol, out).await;
                Ok(())
            }
            Ok(_) => {
                reply::error(out, lcs::NO_STRINGS);
                Ok(())
            }
            Err(error) => Err(error),
        },
        DeferredCommand::Rename(task, transaction) => {
            rename::run(server, *task, transaction, out).await;
            Ok(())
        }
        DeferredCommand::Watch(keys) => transaction::watch(store, state, keys).await.map(|()| reply::ok(out)),
        DeferredCommand::Script(call) => return scripting::run_alone(server, state, *call, batch).await,
        DeferredCommand::FindScripts(digests) => return scripting::find(server, &digests, out).await,
        DeferredCommand::ExecScripts(execution) => {
            return transaction::run_scripted(server, client, state, *execution, batch).await;
        }
        DeferredCommand::UpdateEach(updates) => return notifications::update_each(store, &updates, out).await,
        DeferredCommand::ChangeScripts(change) => {
            scripting::change_caches(server, change, out).await;
            Ok(())
        }
        DeferredCommand::Block(_) => unreachable!("only a session waits, since it has to watch its connection"),
        DeferredCommand::Task(task) => {
            out.extend_from_slice(&task.into_future().await);
            Ok(())
        }
        DeferredCommand::Exec(execution) => {
            return transaction::run(server, client, state, *execution, batch).await;
        }
        DeferredCommand::Scan(request) => scan::serve_scan(store, quorum, state.database, request, out).await,
        DeferredCommand::Publish(request) => {
            pubsub::publish_after_updates(store, state, request, out).await;
            Ok(())
        }
        DeferredCommand::PubSub(query) => {
            if let Err(error) = pubsub::serve_query(store, &query, out).await {
                reply::error(out, &error.to_string());
            }
            Ok(())
        }
        DeferredCommand::ConfirmAt(time) => {
            tokio::time::sleep_until(time).await;
            Ok(())
        }
        DeferredCommand::Keys(pattern) => scan::serve_keys(store, state.database, &pattern, out).await,
        DeferredCommand::RandomKey => scan::serve_random_key(store, state.database, state.protocol, out).await,
    };
    if let Err(error) = result {
        reply::error(out, &error.to_string());
    }
}

/// Reads the strings of these keys: an empty one for a missing key, `None` for a collection.
async fn read_strings<const KEYS: usize>(
    store: &ConsistentHashingKvStore,
    quorum: Quorum,
    keys: [Bytes; KEYS],
) -> Result<[Option<Bytes>; KEYS], QuorumError> {
    let records = store.read_all(quorum, &keys).await?;
    Ok(std::array::from_fn(|position| match records[position].as_ref().and_then(|record| record.value.as_ref()) {
        Some(value) => value.string().cloned(),
        None => Some(Bytes::new()),
    }))
}
