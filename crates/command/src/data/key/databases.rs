//! Databases: SELECT, MOVE, FLUSHDB and FLUSHALL.

use ringkv_base::codec::{Request, Requests, reply};
use ringkv_base::database::Database;
use smallvec::SmallVec;

use crate::admin::client::state::SessionState;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::request::batch::RequestBatch;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::server::Server;

use super::qualify::{parse_database, qualify};

impl SessionState {
    /// Notes whether the names of the next requests have to be looked at one by one.
    #[inline]
    pub fn begin_batch(&mut self, may_contain_prefix: impl FnOnce() -> bool) {
        self.may_qualify = self.peer.is_none() && (self.database != Database::DEFAULT || may_contain_prefix());
    }

    /// Whether a command would be queued in a transaction, and may use another database there than the default one.
    pub(crate) fn queues_for_other_database(&self, spec: &CommandSpec) -> bool {
        let database = self.transaction.as_ref().and_then(|transaction| transaction.database_of(spec));
        database.is_some_and(|database| database != Database::DEFAULT || spec.id == CommandId::Copy)
    }

    /// A request of this connection with keys in place of names; `None` if these are the same.
    pub(crate) fn qualify(&self, server: &Server, spec: &CommandSpec, request: &Request<'_>) -> Option<Requests> {
        let database = match &self.transaction {
            Some(transaction) => transaction.database_of(spec)?,
            None => self.database,
        };
        qualify(
            (database, &server.replica.topology.tagging.rules),
            spec,
            &request.args().collect::<SmallVec<[&[u8]; 8]>>(),
            || server.replica.usable_databases(),
        )
    }
}

/// Checks that this node has `database`, which is about to be used.
pub(crate) fn admit(server: &Server, database: Database) -> Result<Database, CommandError> {
    if database.number() >= server.replica.limits.databases() {
        return Err(CommandError::DatabaseOutOfRange);
    }
    server.replica.use_database(database);
    Ok(database)
}

impl Context<'_> {
    /// SELECT index.
    pub(crate) fn select(&mut self) -> Result<Flow, CommandError> {
        self.set_database(admit(self.server, parse_database(self.request.arg(1))?)?);
        Ok(self.ok())
    }

    /// FLUSHDB, whose options were checked.
    pub(crate) fn flush_database(&self) -> Flow {
        let database = self.state.database;
        Flow::defer(move |DeferredContext { server, batch, .. }| {
            Box::pin(async move {
                server.coordinator.flush_database(database).await?;
                match database {
                    Database::DEFAULT => drop_indexes(server, batch).await,
                    _ => reply::ok(&mut batch.out),
                }
                Ok(())
            })
        })
    }
}

/// FLUSHALL, whose options were checked.
pub(crate) fn flush_all() -> Flow {
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        Box::pin(async move {
            server.coordinator.flush_all().await?;
            drop_indexes(server, batch).await;
            Ok(())
        })
    })
}

/// Ends a flush of database 0, which drops the search indexes as in Redis.
async fn drop_indexes(server: &Server, batch: &mut RequestBatch) {
    match server.indexes.drop_all().await {
        Ok(()) => reply::ok(&mut batch.out),
        Err(error) => batch.push_encoded(&error),
    }
}

/// MOVE, whose database has to exist.
pub(crate) fn serve_move(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    admit(context.server, parse_database(context.request.arg(2))?)?;
    context.update(spec).expect("MOVE has a handler")
}

/// FLUSHALL and FLUSHDB. ASYNC and SYNC are accepted and make no difference: the keys are gone when the reply is sent,
/// and their memory is freed in the background.
pub(crate) fn flush(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if !has_flush_mode(context.request, 1) {
        return Err(CommandError::Syntax);
    }
    let is_all = context.request.arg(0).eq_ignore_ascii_case(b"flushall");
    Ok(if is_all { flush_all() } else { context.flush_database() })
}

/// Whether the arguments from position `first` on are ASYNC, SYNC or none.
pub(crate) fn has_flush_mode(request: &Request<'_>, first: usize) -> bool {
    let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
    request.len() <= first + 1 && request.args().skip(first).all(is_mode)
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    #[tokio::test]
    async fn no_command_reaches_beyond_the_setting() {
        for count in [16, 32, 256] {
            let mut bench = TestBench::single_node();
            assert_eq!(bench.ask(&format!("CONFIG SET databases {count}")), "+OK\r\n");
            bench.ask("SET k v");
            for command in ["SELECT", "MOVE k", "COPY k other DB"] {
                for way in ["", "EVAL 'return redis.call(unpack(ARGV))' 0 "] {
                    let reply = bench.ask_and_wait(&format!("{way}{command} {count}")).await;
                    assert!(reply.starts_with("-ERR DB index is out of range"), "{way}{command} {count}: {reply}");
                }
            }
            assert_eq!(bench.server.replica.store.counts().keys, 1);
            assert_eq!(bench.ask(&format!("SELECT {}", count - 1)), "+OK\r\n");
        }
    }
}
