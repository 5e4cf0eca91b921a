//! Decides whether a command is served, queued for EXEC or refused.
//!
//! Most commands skip this. Dispatch comes here only if a check may apply, as after MULTI or for a limited user.

use ringkv_base::codec::reply;
use ringkv_base::memory::working::SMALL_BYTES;
use ringkv_cluster::node::history::KEPT_OUT;
use ringkv_peer::Release;

use super::context::Context;
use crate::admin::acl;
use crate::admin::client::connection::requires_auth_for;
use crate::admin::client::monitor;
use crate::admin::persistence::check_write;
use crate::admin::standby;
use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::data::key::databases;
use crate::data::key::qualify::parse_database;
use crate::errors::CommandError;
use crate::server::Server;
use crate::services::pubsub;
use crate::services::transaction::is_in_update;

/// What becomes of a command that is not refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Disposition {
    /// It is served now.
    Serve,
    /// It was queued, and the reply is `QUEUED`.
    Queued,
}

impl Context<'_> {
    /// Queues the command if the connection has sent MULTI.
    ///
    /// # Errors
    /// The connection has to authenticate first, or the command is not allowed to its user, in a transaction or to a
    /// subscriber.
    pub(crate) fn admit(&mut self, spec: &'static CommandSpec) -> Result<Disposition, CommandError> {
        use CommandId as Id;
        if requires_auth_for(self.state, spec) {
            return Err(match spec.id {
                CommandId::Exec => CommandError::ExecWithoutAuthentication,
                _ => CommandError::AuthenticationRequired,
            });
        }
        acl::check(self, spec)?;
        pubsub::check_allowed(self.state, spec)?;
        if self.batch.conditions.checks_each_command {
            if spec.uses_data() && !spec.is_internal() && self.server.node.history.is_kept_out() {
                return Err(CommandError::text(KEPT_OUT));
            }
            standby::check(self, spec)?;
            check_write(self, spec)?;
            self.note_pressure(spec);
        }
        let Some(transaction) = &mut self.state.transaction else { return Ok(Disposition::Serve) };
        if matches!(spec.id, Id::Multi | Id::Exec | Id::Discard | Id::Watch | Id::Quit | Id::Reset) {
            return Ok(Disposition::Serve);
        }
        if spec.is_internal() {
            return Err(CommandError::HandshakeRequired(spec.name));
        }
        // Without the reply to one of them, a client could not tell the replies of a transaction apart.
        if spec.flags.contains(Flags::NO_MULTI) || spec.id == Id::ClientReply {
            return Err(CommandError::NotInTransaction);
        }
        check_release(self.server, spec)?;
        let selected = |word| parse_database(word).and_then(|database| databases::admit(self.server, database)).ok();
        transaction.push(spec, self.request, selected)?;
        // A step of the update is counted and shown to monitors now, and any other command when EXEC serves it.
        if is_in_update(spec) {
            self.batch.timer.begin(spec);
            if self.server.metrics.monitors.any() {
                monitor::broadcast(self.server, self.client, spec, self.request);
            }
        }
        self.batch.timer.exclude_up_to(self.request.frame_len());
        self.state.last_command = Some(spec.id);
        reply::simple(&mut self.batch.out, "QUEUED");
        Ok(Disposition::Queued)
    }

    /// Whether the batch has to end early, because requests and replies have used up the working memory.
    pub(super) fn must_send_replies_first(&self) -> bool {
        self.batch.out.len() > SMALL_BYTES && self.state.peer.is_none() && self.server.node.memory.is_short()
    }

    /// Notes a write that has to wait for the eviction.
    fn note_pressure(&mut self, spec: &CommandSpec) {
        let memory = &self.server.node.memory;
        if self.state.peer.is_none() && (spec.flags.contains(Flags::DENYOOM) || spec.group == Group::Scripting) {
            self.batch.timer.pressure.outruns_eviction |= memory.is_eviction_behind();
        }
    }
}

/// Refuses a command that a node of 0.6.0 lacks while such a node is left, since any node may have to carry it out.
pub(super) fn check_release(server: &Server, spec: &CommandSpec) -> Result<(), CommandError> {
    if spec.id.is_new() && !server.replica.all_have(Release::V0_7) {
        return Err(CommandError::NeedsUpgrade(spec.name));
    }
    Ok(())
}
