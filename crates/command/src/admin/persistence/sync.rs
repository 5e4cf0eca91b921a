//! REPLCONF and SYNC, as far as `redis-cli --rdb` and the tools need them: the whole cluster as one RDB file.
//!
//! The file is made while it is sent, so its length is not known, and a random mark stands before and behind it. No
//! stream of writes follows. So a client has to say that it wants none, which keeps servers from becoming replicas.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::rdb::Writer;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::value::pieces::PIECE_BYTES;
use tokio::time::Instant;

use super::own_copy::OwnCopy;
use crate::admin::client::state::SyncOptions;
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;
use crate::services::capture::{CaptureError, CapturedKeys};
use crate::services::scripting::functions::replication;

const NO_REPLICAS: &str =
    "ERR ringkv only sends whole RDB files; use --rdb of redis-cli 6.2 or later, or `ringkv export`";
const MARK_BYTES: usize = 40;
/// How long the nodes may pause in the first attempt at a snapshot. That is the default of `ringkv backup`.
const FIRST_PAUSE_MAX: Duration = Duration::from_millis(150);

/// REPLCONF [option value ...].
pub(crate) fn configure(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<Vec<u8>> = context.request.args().skip(1).map(<[u8]>::to_ascii_lowercase).collect();
    let (pairs, []) = words.as_chunks() else { return Err(CommandError::Syntax) };
    let options = &mut context.state.sync_options;
    for [name, value] in pairs {
        match name.as_slice() {
            b"capa" => options.supports_eof_marker |= value == b"eof",
            b"rdb-only" => options.wants_file_only = value == b"1",
            b"own-copy" => options.wants_own_copy = value == b"1",
            b"no-pause" => options.wants_no_pause = value == b"1",
            _ => return Err(CommandError::text(NO_REPLICAS)),
        }
    }
    Ok(context.ok())
}

/// SYNC.
pub(crate) fn sync(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if !matches!(context.state.sync_options, SyncOptions { supports_eof_marker: true, wants_file_only: true, .. }) {
        return Err(CommandError::text(NO_REPLICAS));
    }
    context.client.update_info(|client_info| client_info.no_evict = true);
    // Earlier replies leave first.
    Ok(if context.batch.is_empty() { Flow::Sync } else { Flow::Barrier })
}

/// The reply to SYNC, piece by piece. Unless REPLCONF has asked for less, the file is a snapshot of one moment.
pub struct RdbStream {
    server: Arc<Server>,
    options: SyncOptions,
    requested_at: Instant,
    state: State,
}

enum State {
    /// No attempt to begin the file has succeeded yet.
    Waiting,
    Writing(Box<File>),
    /// The file is complete, or has failed.
    Ended,
}

/// A file of which some keys are left to write.
struct File {
    /// Its sink has the bytes of the next piece.
    writer: Writer<Vec<u8>>,
    mark: String,
    keys: Keys,
}

/// Where the keys of a file come from.
enum Keys {
    Cluster(Box<CapturedKeys>),
    OwnCopy(OwnCopy),
}

impl RdbStream {
    /// What Redis sends while it prepares a file. Clients skip it, and sending it shows whether they are still there.
    pub const KEEP_ALIVE: &[u8] = b"\n";

    /// The reply to a client with these options. Nothing happens until its first piece is asked for.
    #[must_use]
    pub fn new(server: Arc<Server>, options: SyncOptions) -> Self {
        Self { server, options, requested_at: Instant::now(), state: State::Waiting }
    }

    /// The next piece, if there is one. After a failed attempt at a snapshot, it is [`Self::KEEP_ALIVE`].
    ///
    /// # Errors
    /// No snapshot can begin, the nodes have lost it, or a value cannot be read. The file then lacks its end.
    pub fn next_piece(&mut self) -> BoxedFuture<'_, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            let mut file = match std::mem::replace(&mut self.state, State::Ended) {
                State::Ended => return Ok(None),
                State::Writing(file) => file,
                State::Waiting => {
                    let Some(file) = self.try_to_begin().await? else {
                        self.state = State::Waiting;
                        return Ok(Some(Self::KEEP_ALIVE.to_vec()));
                    };
                    Box::new(file)
                }
            };
            let mut has_more = true;
            while has_more && file.writer.sink_mut().len() < PIECE_BYTES {
                has_more = match &mut file.keys {
                    Keys::Cluster(keys) => keys.write_next(&mut file.writer).await?,
                    Keys::OwnCopy(keys) => keys.write_next(&self.server.replica, &mut file.writer).await?,
                };
            }
            if !has_more {
                return Ok(Some([&file.writer.finish()?, file.mark.as_bytes()].concat()));
            }
            let piece = std::mem::take(file.writer.sink_mut());
            self.state = State::Writing(file);
            Ok(Some(piece))
        })
    }

    /// Makes one attempt to begin the file, up to its first key. `None` if it is time for another attempt.
    async fn try_to_begin(&self) -> io::Result<Option<File>> {
        let server = &self.server;
        let keys = match self.open_keys().await {
            Ok(keys) => keys,
            Err(error) => {
                error.wait_for_retry(self.requested_at).await.map_err(io::Error::other)?;
                return Ok(None);
            }
        };
        let mark: String = std::iter::repeat_with(|| fastrand::digit(16)).take(MARK_BYTES).collect();
        let mut writer = Writer::new(format!("$EOF:{mark}\r\n").into_bytes(), server.replica.wall.now())?;
        let ((), indexes) = tokio::join!(replication::catch_up(server), server.indexes.export());
        if let Keys::Cluster(keys) = &keys
            && let Some(sources) = keys.libraries_of_moment()
        {
            sources.iter().try_for_each(|source| writer.library(source))?;
        } else {
            server.libraries.all().iter().try_for_each(|library| writer.library(&library.source))?;
        }
        indexes.iter().try_for_each(|index| writer.index(index))?;
        Ok(Some(File { writer, mark, keys }))
    }

    async fn open_keys(&self) -> Result<Keys, CaptureError> {
        if self.options.wants_own_copy {
            return Ok(Keys::OwnCopy(OwnCopy::new()));
        }
        let keys = if self.options.wants_no_pause || is_on(Mutation::DownloadIsNoSnapshot) {
            CapturedKeys::live(&self.server).await?
        } else {
            // `redis-cli` has no option for the pause, so its limit grows until it suits slow or distant nodes.
            CapturedKeys::snapshot(&self.server, FIRST_PAUSE_MAX + self.requested_at.elapsed() / 4).await?
        };
        Ok(Keys::Cluster(Box::new(keys)))
    }
}
