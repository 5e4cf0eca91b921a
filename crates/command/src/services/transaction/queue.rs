//! The commands that wait between MULTI and EXEC.

use std::fmt;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, Request};
use ringkv_base::database::Database;
use ringkv_base::hash_tags::HashTags;
use ringkv_cluster::coordinator::{ScriptCall, Step, Transaction, WordList};

use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::catalog::table;
use crate::data::key::qualify::requalify;
use crate::errors::CommandError;
use crate::limits::{COMMANDS_MAX, QUEUE_BYTES_MAX};

/// A command of a transaction that EXEC has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Command {
    /// The position of its reply among the replies of the transaction.
    pub(super) place: usize,
    pub(super) spec: &'static CommandSpec,
    /// The database that is selected when it runs.
    pub(super) database: Database,
    /// Its name and its arguments. A step has keys in place of names.
    pub(super) words: Vec<Bytes>,
    pub(super) role: Role,
}

/// Who carries out a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The update carries it out as it is.
    Step,
    /// The update runs this call for it.
    Script(Box<ScriptCall>),
    /// It has moved into the update, where a script calls it.
    Moved,
    /// The client's node serves it as if it had been sent alone.
    AtNode,
    /// The client's node serves this HELLO, and the steps behind it reply in the protocol that it is going to choose.
    Hello(Protocol),
    /// Nobody does, since it is a script that cannot be called for this reason.
    Failed(CommandError),
}

/// Whether a command of a transaction is always a step of its update. Some others may move there (`arrangement.rs`).
pub(crate) fn is_in_update(spec: &CommandSpec) -> bool {
    // Within the update, the key of OBJECT IDLETIME would count as read.
    let needs_node = spec.id == CommandId::ObjectIdleTime || spec.group == Group::Search;
    !needs_node && (is_executable(spec) || spec.flags.contains(Flags::COUNTED_KEYS))
}

/// Whether a command publishes a message.
pub(crate) fn is_message(id: CommandId) -> bool {
    matches!(id, CommandId::Publish | CommandId::SPublish)
}

/// A queued command, without its words.
#[derive(Clone, Copy, PartialEq, Eq)]
struct QueuedCommand {
    id: CommandId,
    /// The database that is selected when it runs.
    database: Database,
    /// How many of the queue's words belong to it.
    words: usize,
    is_in_update: bool,
}

/// Commands that wait for EXEC.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct QueuedCommands {
    /// The words of all commands, one after the other.
    words: WordList,
    commands: Vec<QueuedCommand>,
    /// The memory that the words take.
    pub(super) bytes: usize,
    /// Whether a command runs a script or a function.
    pub(super) has_scripts: bool,
    /// Whether PUBLISH or SPUBLISH is a step of the update.
    pub(super) has_messages: bool,
}

impl QueuedCommands {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// The words of each command.
    pub(super) fn iter(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let mut words = self.words.words().slices();
        self.commands.iter().map(move |command| words.by_ref().take(command.words).collect())
    }

    /// Adds a command. Its words stay in their read buffer until [`Self::detach`].
    ///
    /// # Errors
    /// There are too many commands or bytes. Nothing was added.
    pub(super) fn push(
        &mut self,
        spec: &CommandSpec,
        request: &Request<'_>,
        database: Database,
    ) -> Result<(), CommandError> {
        let bytes = self.bytes + request.args().map(|word| size_of::<Bytes>() + word.len()).sum::<usize>();
        if self.commands.len() == COMMANDS_MAX || bytes > QUEUE_BYTES_MAX {
            return Err(CommandError::TransactionTooLarge);
        }
        self.bytes = bytes;
        self.has_scripts |= spec.flags.contains(Flags::COUNTED_KEYS);
        self.commands.push(QueuedCommand {
            id: spec.id,
            database,
            words: request.len(),
            is_in_update: is_in_update(spec),
        });
        self.words.extend((0..request.len()).map(|argument| request.bytes(argument)));
        Ok(())
    }

    /// Brings the keys up to date after a change of the rules for hash tags.
    #[cold]
    pub(super) fn requalify(&mut self, rules: &HashTags) {
        let before = std::mem::take(&mut self.words);
        let mut rest = before.words();
        for command in &self.commands {
            let mut words: Vec<Bytes> = rest.split_to(command.words).handles().collect();
            if command.is_in_update {
                requalify(rules, table::spec_of(command.id), &mut words);
            }
            self.words.extend(words);
        }
    }

    /// Copies the words out of their read buffers, except large ones.
    pub(super) fn detach(&mut self) {
        self.words.pack();
    }

    /// The SHA1 of each script that is called by it, as the client has sent it.
    pub(super) fn digests(&self) -> impl Iterator<Item = &[u8]> {
        let commands = self.commands.iter().zip(self.iter());
        commands
            .filter(|(command, _)| matches!(command.id, CommandId::EvalSha | CommandId::EvalShaRo))
            .map(|(_, words)| words[1])
    }

    /// The text of each SCRIPT LOAD.
    pub(super) fn loaded_sources(&self) -> Vec<Bytes> {
        let mut rest = self.words.words();
        let source = |command: &QueuedCommand| {
            let words = rest.split_to(command.words);
            (command.id == CommandId::ScriptLoad).then(|| words.handles().nth(2))?
        };
        self.commands.iter().filter_map(source).collect()
    }

    /// Makes PUBLISH and SPUBLISH part of the update.
    pub(super) fn move_messages_into_update(&mut self) {
        for command in self.commands.iter_mut().filter(|command| is_message(command.id)) {
            command.is_in_update = true;
            self.has_messages = true;
        }
    }

    /// Whether the update carries out all commands just as they are queued.
    pub(super) fn has_only_steps(&self) -> bool {
        !self.has_scripts && self.commands.iter().all(|command| command.is_in_update)
    }

    /// The update of a queue that [has only steps](Self::has_only_steps). Its words stay where they are.
    pub(super) fn into_steps(self) -> Transaction {
        let steps = self.commands.iter().map(|command| Step::command(command.words)).collect();
        Transaction { steps, words: self.words, ..Transaction::default() }
    }

    /// The commands in their order. `special_role` looks at each one, and returns its role unless that is simply a step
    /// or a command at the node.
    pub(super) fn into_commands(
        self,
        mut special_role: impl FnMut(CommandId, Database, &[Bytes]) -> Option<Role>,
    ) -> Vec<Command> {
        let mut rest = self.words.words();
        let command = |(place, queued): (usize, &QueuedCommand)| {
            let words: Vec<Bytes> = rest.split_to(queued.words).handles().collect();
            let usual_role = if queued.is_in_update { Role::Step } else { Role::AtNode };
            let role = special_role(queued.id, queued.database, &words).unwrap_or(usual_role);
            Command { place, spec: table::spec_of(queued.id), database: queued.database, words, role }
        };
        self.commands.iter().enumerate().map(command).collect()
    }
}

impl fmt::Debug for QueuedCommands {
    /// Shape only: arguments are the client's secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("QueuedCommands")
            .field("len", &self.len())
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

/// Whether `TransactionContext::execute` carries out this command: all on keys that the client names, and those that
/// need neither keys nor the node.
pub(crate) fn is_executable(spec: &CommandSpec) -> bool {
    let needs_nothing = matches!(spec.id, CommandId::Ping | CommandId::Echo | CommandId::Time);
    let has_keys = spec.keys.is_some_and(|keys| keys.are_keys());
    !spec.is_internal() && spec.id != CommandId::Watch && (has_keys || needs_nothing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::request;

    fn queue(commands: &[&str]) -> QueuedCommands {
        let mut queue = QueuedCommands::default();
        for command in commands {
            let requests = request(command);
            let request = requests.first();
            queue.push(table::resolve(request.args()).unwrap(), &request, Database::DEFAULT).unwrap();
        }
        queue
    }

    #[test]
    fn small_words_leave_their_read_buffer_and_keep_their_bytes() {
        let mut queue = queue(&["SET a 1"]);
        queue.detach();
        let requests = request("APPEND bb ''");
        queue.push(table::lookup(b"append").unwrap(), &requests.first(), Database::DEFAULT).unwrap();
        let before: Vec<Bytes> = queue.words.words().handles().collect();
        queue.detach();
        let after: Vec<Bytes> = queue.words.words().handles().collect();
        assert_eq!(after, before);
        let is_moved = |position: usize| after[position].as_ptr() != before[position].as_ptr();
        assert!(!is_moved(0) && is_moved(3) && is_moved(4), "each word is copied once");
        assert_eq!(queue.into_steps().steps, [3, 3].map(Step::command));
    }

    #[test]
    fn a_queue_has_an_end() {
        let mut queue =
            QueuedCommands { bytes: QUEUE_BYTES_MAX - 2 * size_of::<Bytes>() - 4, ..QueuedCommands::default() };
        let get = table::lookup(b"get").unwrap();
        assert_eq!(
            queue.push(get, &request("GET kk").first(), Database::DEFAULT),
            Err(CommandError::TransactionTooLarge)
        );
        assert_eq!(queue.push(get, &request("GET k").first(), Database::DEFAULT), Ok(()));
        assert_eq!(queue.len(), 1);
    }
}
