//! Decides whether a command is served, queued for EXEC or refused. Only restricted connections pass all of it.

use crate::codec::reply;
use crate::peer::Release;
use crate::rdb::Payload;

use super::admin::persistence::check_write;
use super::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use super::client::connection::requires_auth_for;
use super::client::monitor;
use super::context::Context;
use super::errors::CommandError;
use super::key::databases;
use super::key::qualify::parse_database;
use super::transaction::is_in_update;
use super::{acl, pubsub};

/// The treatment of a restricted connection's command that is not refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Disposition {
    /// It is served now.
    Serve,
    /// It was queued, and the reply is `QUEUED`.
    Queued,
}

impl Context<'_> {
    /// Refuses a command that a node of the cluster does not know. Any node may have to carry it out, even if it only reads.
    #[inline]
    pub(super) fn check_release(&self, spec: &CommandSpec) -> Result<(), CommandError> {
        let replica = &self.server.replica;
        let checked = match spec.group {
            Group::Json if spec.flags.contains(Flags::WRITE) => replica.use_documents(),
            Group::Json => replica.require_documents(),
            Group::Search => replica.require(Release::Fifth, "Search"),
            _ if spec.id == CommandId::Restore && Payload::is_of_document(self.request.arg(3)) => {
                replica.use_documents()
            }
            _ => Ok(()),
        };
        checked.map_err(CommandError::text)
    }

    /// Queues the command if the connection has sent MULTI.
    ///
    /// # Errors
    /// The connection has to authenticate first, or the command is not allowed to its user, in a transaction or to a
    /// subscriber.
    pub(super) fn admit(&mut self, spec: &'static CommandSpec) -> Result<Disposition, CommandError> {
        use CommandId as Id;
        if requires_auth_for(self.state, spec) {
            return Err(match spec.id {
                CommandId::Exec => CommandError::ExecWithoutAuthentication,
                _ => CommandError::AuthenticationRequired,
            });
        }
        acl::check(self, spec)?;
        pubsub::check_allowed(self.state, spec)?;
        if self.batch.checks_writes {
            check_write(self, spec)?;
        }
        self.check_release(spec)?;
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
        let selected = |word| parse_database(word).and_then(|database| databases::admit(self.server, database)).ok();
        transaction.push(spec, self.request, selected)?;
        // The others are counted and shown when EXEC serves them.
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
}
