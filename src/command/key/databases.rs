//! Databases: SELECT, MOVE and FLUSHDB, and the step that turns the names in a request into keys.
//!
//! That step comes before all else, so no handler knows of databases: see [`crate::database`].

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use crate::codec::{Request, Requests, reply};
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::client::state::SessionState;
use crate::command::context::{Context, Flow};
use crate::command::deferred::DeferredContext;
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::server::Server;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError, ScanRange};
use crate::database::{Database, name_of};
use crate::ring::Slot;

use super::updates::moves::parse_copy_options;

/// How many keys FLUSHDB looks at, and deletes at most, before other clients are served.
const FLUSH_BATCH: usize = 1024;

impl SessionState {
    /// Notes whether the names of the next requests have to be looked at one by one.
    #[inline]
    pub(crate) fn begin_batch(&mut self, may_contain_prefix: impl FnOnce() -> bool) {
        self.may_qualify = self.peer.is_none() && (self.database != Database::DEFAULT || may_contain_prefix());
    }

    /// A request of this connection with keys in place of names; `None` if these are the same.
    pub(crate) fn qualify(&self, spec: &CommandSpec, request: &Request<'_>) -> Option<Requests> {
        let database = match &self.transaction {
            Some(transaction) => transaction.database_of(spec)?,
            None => self.database,
        };
        qualify(database, spec, &request.args().collect::<SmallVec<[&[u8]; 8]>>())
    }
}

/// A command with keys of `database` in place of names; `None` if these are the same.
pub(crate) fn qualify(database: Database, spec: &CommandSpec, args: &[&[u8]]) -> Option<Requests> {
    if spec.is_internal() || spec.keys.is_some_and(|keys| !keys.are_keys()) {
        return None;
    }
    let mut prefixes: SmallVec<[Option<[u8; 8]>; 8]> = smallvec![None; args.len()];
    for (position, _) in spec.keys_with_access(args) {
        prefixes[position] = database.prefix_for(args[position]);
    }
    if spec.id == CommandId::Copy
        && let Ok((_, Some(destination))) = parse_copy_options(args[3..].iter().copied())
    {
        prefixes[2] = destination.prefix_for(args[2]);
    }
    let words = prefixes.iter().zip(args).map(|(prefix, &word)| [prefix.as_slice().as_flattened(), word]);
    let bytes = || words.clone().flatten().map(<[u8]>::len).sum();
    prefixes.iter().any(Option::is_some).then(|| Requests::of_pieces(words.clone(), bytes()))
}

/// The words of a request as its client has sent them, after [`qualify`].
pub(crate) fn unqualified(spec: &CommandSpec, request: &Request<'_>) -> Requests {
    let mut args: Vec<&[u8]> = request.args().collect();
    let positions: Vec<usize> = spec.keys_with_access(&args).map(|(position, _)| position).collect();
    for position in positions {
        args[position] = name_of(request.arg(position));
    }
    Requests::of_pieces(args.iter().map(|&word| [&[][..], word]), request.frame_len())
}

/// Reads the number of a database.
pub(crate) fn parse_database(word: &[u8]) -> Result<Database, CommandError> {
    let number = parse_i64(word).ok_or(CommandError::NotAnInteger)?;
    let number = i32::try_from(number).map_err(|_| CommandError::NotAnInt32)?;
    u8::try_from(number).ok().and_then(Database::new).ok_or(CommandError::DatabaseOutOfRange)
}

/// Checks that this node and the cluster have `database`, which is about to be used.
pub(crate) fn admit(server: &Server, database: Database) -> Result<Database, CommandError> {
    if usize::from(database.number()) >= server.runtime_config.databases() {
        return Err(CommandError::DatabaseOutOfRange);
    }
    server.store.replica.use_database(database).map_err(CommandError::text)?;
    Ok(database)
}

impl Context<'_> {
    /// SELECT index.
    pub(crate) fn select(&mut self) -> Result<Flow, CommandError> {
        self.set_database(admit(self.server, parse_database(self.request.arg(1))?)?);
        Ok(self.ok())
    }

    pub(crate) fn set_database(&mut self, database: Database) {
        (self.state.database, self.state.may_qualify) = (database, true);
        self.client.update_info(|info| info.database = database);
    }

    /// FLUSHDB, whose options were checked.
    pub(crate) fn flush_database(&self) -> Flow {
        let database = self.state.database;
        Flow::defer(move |DeferredContext { server, batch, .. }| {
            Box::pin(async move { flush(&server.store, database).await.map(|()| reply::ok(&mut batch.out)) })
        })
    }
}

/// FLUSHALL, whose options were checked.
pub(crate) fn flush_all() -> Flow {
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        Box::pin(async move { server.store.flush_all().await.map(|()| reply::ok(&mut batch.out)) })
    })
}

/// Deletes the keys of a database: by a flush marker if it is the only one in use, and otherwise one by one.
async fn flush(store: &ConsistentHashingKvStore, database: Database) -> Result<(), QuorumError> {
    if database == Database::DEFAULT && store.flush_only_database().await? {
        return Ok(());
    }
    let delete = |key: Bytes| Operation {
        slot: Slot::of_key(&key),
        key,
        kind: OperationKind::Write { value: None, expires_at: None },
    };
    let mut range = ScanRange::ALL;
    loop {
        let page = store.scan(range, FLUSH_BATCH).await?;
        let keys: Vec<Bytes> = page.keys.into_iter().filter(|key| Database::of(key) == database).collect();
        for keys in keys.chunks(FLUSH_BATCH) {
            let deletes: Vec<Operation> = keys.iter().cloned().map(delete).collect();
            for outcome in store.start(deletes, store.replica.wall.now()).wait().await {
                if let Outcome::Failed(error) = outcome {
                    return Err(partly_flushed(store, &error));
                }
            }
        }
        let Some(next) = page.next else { return Ok(()) };
        range = range.from(next);
    }
}

fn partly_flushed(store: &ConsistentHashingKvStore, error: &QuorumError) -> QuorumError {
    let reason = Some(format!("some keys may be deleted, so repeat FLUSHDB; {error}"));
    QuorumError::Indeterminate { acks: 0, needed: store.quorum().write, reason }
}

/// MOVE, whose database has to exist.
pub(crate) fn serve_move(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    admit(context.server, parse_database(context.request.arg(2))?)?;
    context.update(spec).expect("MOVE has a handler")
}
