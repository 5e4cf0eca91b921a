//! The state of a connection between MULTI and EXEC.

use ringkv_base::activity::text;
use ringkv_base::codec::Request;
use ringkv_base::database::Database;
use ringkv_base::memory::job::NO_ROOM;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;

use super::queue::{self, QueuedCommands};

/// As much of a key as is shown to operators.
pub(crate) type ShownKey = SmallVec<[u8; 32]>;

/// A transaction between MULTI and EXEC.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Transaction {
    /// Whether its queue has used up the working memory, so that its next command is refused.
    pub(crate) is_out_of_room: bool,
    pub(super) queue: QueuedCommands,
    /// The beginning of the first key that a step names. Operators are shown it, and it tells EXEC that keys are used.
    pub(super) first_key: Option<ShownKey>,
    /// The database that the commands so far leave selected.
    pub(super) database: Database,
    /// How often the rules for hash tags had changed when it began.
    pub(super) tag_changes: u32,
    /// Whether a command was refused, so that EXEC does nothing.
    pub(super) has_failed: bool,
}

impl Transaction {
    /// The database with which the names of a command become keys as it is queued. It is `None` for a command that is
    /// no step of the update, since EXEC dispatches that again.
    pub(crate) fn database_of(&self, spec: &CommandSpec) -> Option<Database> {
        queue::is_in_update(spec).then_some(self.database)
    }

    /// Queues a command, unless an earlier one was refused. `selected` returns the database that the argument of SELECT
    /// names; if that is going to fail, the database stays.
    pub(crate) fn push<'a>(
        &mut self,
        spec: &CommandSpec,
        request: &'a Request<'_>,
        selected: impl FnOnce(&'a [u8]) -> Option<Database>,
    ) -> Result<(), CommandError> {
        if self.has_failed {
            return Ok(());
        }
        if self.is_out_of_room {
            return Err(CommandError::text(NO_ROOM));
        }
        self.queue.push(spec, request, self.database)?;
        if spec.id == CommandId::Select {
            self.database = selected(request.arg(1)).unwrap_or(self.database);
        }
        if self.first_key.is_none() && queue::is_in_update(spec) {
            let key = if spec.writes_one_key() { Some(request.arg(1)) } else { first_key(spec, request) };
            self.first_key = key.map(|key| ShownKey::from_slice(text::kept(key)));
        }
        Ok(())
    }

    /// Whether a step of its update names a key, or is a script.
    pub(super) fn may_use_keys(&self) -> bool {
        self.first_key.is_some() || self.queue.has_scripts
    }

    /// Notes that a command was refused. The others are not needed any more.
    #[cold]
    pub(crate) fn fail(&mut self) {
        *self = Self { has_failed: true, ..Self::default() };
    }

    pub(crate) fn command_count(&self) -> usize {
        self.queue.len()
    }

    /// The memory of the queued commands.
    pub(crate) fn bytes(&self) -> usize {
        self.queue.bytes
    }

    /// The words of each queued command.
    pub(crate) fn commands(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        self.queue.iter()
    }

    /// Fails unless each queued command still `is_allowed`.
    pub(crate) fn fail_unless(&mut self, is_allowed: impl Fn(&[&[u8]]) -> bool) {
        if !self.queue.iter().all(|args| is_allowed(&args)) {
            self.fail();
        }
    }

    /// Copies what is queued out of the buffers in which it has arrived, before the client is waited for.
    #[cold]
    pub(crate) fn detach(&mut self) {
        self.queue.detach();
    }
}

fn first_key<'a>(spec: &CommandSpec, request: &Request<'a>) -> Option<&'a [u8]> {
    let args: SmallVec<[&[u8]; 8]> = request.args().collect();
    let of_script = || spec.script_keys()?.positions_in(&args).next();
    spec.key_positions(&args).first().copied().or_else(of_script).map(|position| args[position])
}
