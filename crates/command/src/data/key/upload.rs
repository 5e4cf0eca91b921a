//! The option UPLOAD of RESTORE, by which the tools write a large value part by part.
//!
//! A request names the key that is going to get the value, so permissions, databases and hash tags apply to it as to
//! any RESTORE. It is then served as an ordinary update of the upload's [hidden key](upload_key).
//! `docs/internals/captures.md` lists the requests.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Request;
use ringkv_base::database::upload_key;
use ringkv_cluster::coordinator::{Action, Transaction, Update};
use ringkv_peer::Release;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};

/// The parts of an upload expire after a day at the latest, since no client can list them.
const LEASE_MS_MAX: i64 = 24 * 60 * 60 * 1000;

/// What a request does to its upload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// `RESTORE key lease payload UPLOAD id APPEND length` adds a part to those that have this length together.
    Append,
    /// `RESTORE key expiry "" UPLOAD id COMMIT [REPLACE]` gives the key the value, with an absolute expiry or 0.
    Commit { replaces: bool },
    /// `RESTORE key 0 "" UPLOAD id ABORT` deletes the parts.
    Abort,
}

impl Step {
    /// The step that a RESTORE asks for, if it has one of these forms.
    fn of(request: &Request<'_>) -> Option<Self> {
        let is = |position, word: &str| request.arg(position).eq_ignore_ascii_case(word.as_bytes());
        match request.len() {
            7 | 8 if !is(4, "UPLOAD") => None,
            8 if is(6, "APPEND") => Some(Self::Append),
            7 if is(6, "COMMIT") => Some(Self::Commit { replaces: false }),
            8 if is(6, "COMMIT") && is(7, "REPLACE") => Some(Self::Commit { replaces: true }),
            7 if is(6, "ABORT") => Some(Self::Abort),
            _ => None,
        }
    }
}

/// Whether a request commits or aborts an upload. It then adds no data, so a node whose memory is full serves it.
pub(crate) fn ends_upload(spec: &CommandSpec, request: &Request<'_>) -> bool {
    spec.id == CommandId::Restore && matches!(Step::of(request), Some(Step::Commit { .. } | Step::Abort))
}

/// RESTORE. Without UPLOAD, it is an update of its own key.
pub(crate) fn serve_restore(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    let request = context.request;
    let Some(step) = Step::of(request) else { return context.update(spec).expect("RESTORE has a handler") };
    let id = parse_i64(request.arg(5)).ok_or(CommandError::NotAnInteger)?;
    let time_ms = parse_i64(request.arg(2)).ok_or(CommandError::NotAnInteger)?;
    if time_ms < 0 {
        return Err(CommandError::InvalidTtl);
    }
    let hidden = upload_key(request.arg(1), id);
    let action = match step {
        Step::Append if time_ms == 0 => return Err(CommandError::InvalidExpireTime("restore")),
        // A node of 0.6.0 would list the hidden key as one of database 0.
        Step::Append if !context.server.replica.all_have(Release::V0_7) => {
            return Err(CommandError::text("ERR UPLOAD is refused until all nodes have release 0.7"));
        }
        Step::Append => {
            let lease = time_ms.min(LEASE_MS_MAX).to_string().into();
            Action::Command(vec!["RESTORE".into(), hidden, lease, request.bytes(3), "APPEND".into(), request.bytes(7)])
        }
        Step::Commit { replaces } => {
            let rename = if replaces { "RENAME" } else { "RENAMENX" };
            commit(hidden, request.bytes(1), time_ms, rename)
        }
        Step::Abort => Action::Command(vec!["DEL".into(), hidden]),
    };
    let (keys, traits) = context.server.updates.executor.describe(&action).map_err(CommandError::text)?;
    Ok(context.submit(Update::new(action, keys, traits, context.state.protocol)))
}

/// The transaction that gives the value its expiry, renames the `hidden` key, and deletes that if it is left.
fn commit(hidden: Bytes, key: Bytes, expires_at_ms: i64, rename: &'static str) -> Action {
    let expire = match expires_at_ms {
        0 => vec!["PERSIST".into(), hidden.clone()],
        _ => vec!["PEXPIREAT".into(), hidden.clone(), expires_at_ms.to_string().into()],
    };
    let mut transaction = Transaction::default();
    transaction.push_command(expire.into_iter());
    transaction.push_command([rename.into(), hidden.clone(), key].into_iter());
    transaction.push_command(["DEL".into(), hidden].into_iter());
    Action::Transaction(Arc::new(transaction))
}
