//! The commands between MULTI and EXEC, and how EXEC carries them out.
//!
//! Nearly every command is about keys, and all of these are one atomic update. Others need the node itself: INFO, or
//! CLIENT. They neither see nor change what the update does, so they are served after it. But some see or delete all
//! keys (KEYS, FLUSHALL), or change how the commands behind them are served (HELLO, FUNCTION LOAD). Such a command divides the
//! transaction into [`Part`]s, one before and one behind it, each of which is atomic.

use std::fmt;

use bytes::Bytes;
use ringkv_base::codec::Request;
use ringkv_base::database::Database;
use ringkv_base::hash_tags::HashTags;
use ringkv_cluster::coordinator::{ScriptCall, Step, Transaction, WordList};

use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::catalog::table;
use crate::data::key::qualify::requalify;
use crate::errors::CommandError;
use crate::limits::{COMMANDS_MAX, QUEUE_BYTES_MAX};

/// The place of a command relative to the transaction's update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Placement {
    /// As a part of the atomic update.
    InUpdate,
    /// The same, as a script.
    Script,
    /// On its own, after the update.
    AfterUpdate,
    /// On its own, between the commands before it and those behind it.
    BetweenUpdates,
}

impl Placement {
    fn of(spec: &CommandSpec) -> Self {
        use CommandId as Id;
        match spec.id {
            Id::DbSize | Id::Keys | Id::Scan | Id::RandomKey | Id::FlushAll | Id::FlushDb | Id::Hello => {
                Self::BetweenUpdates
            }
            Id::FunctionDelete | Id::FunctionFlush | Id::FunctionLoad | Id::FunctionRestore => Self::BetweenUpdates,
            // Within the update, the key of OBJECT IDLETIME would count as read.
            id if id == Id::ObjectIdleTime || spec.group == Group::Search => Self::BetweenUpdates,
            _ if is_executable(spec) || spec.flags.contains(Flags::COUNTED_KEYS) => Self::InUpdate,
            _ => Self::AfterUpdate,
        }
    }
}

/// Whether a command of a transaction is carried out by its update, and not as it is outside.
pub(crate) fn is_in_update(spec: &CommandSpec) -> bool {
    Placement::of(spec) == Placement::InUpdate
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
    words: usize,
    placement: Placement,
}

/// Commands that wait for EXEC.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct QueuedCommands {
    /// The words of all commands, one after the other.
    words: WordList,
    commands: Vec<QueuedCommand>,
    pub(super) bytes: usize,
    pub(super) has_scripts: bool,
    /// The scripts that are part of an update, in order, once they are prepared.
    scripts: Vec<ScriptCall>,
    /// Whether PUBLISH or SPUBLISH is part of an update.
    pub(super) has_messages: bool,
}

/// Commands that are one atomic update, and those that are served after it. Each has its place among the replies.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Part {
    /// The places of the update's commands.
    pub(super) places: Vec<usize>,
    /// These commands.
    pub(super) update: Transaction,
    /// The places and words of the commands that follow.
    pub(super) others: Vec<(usize, Vec<Bytes>)>,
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
            placement: Placement::of(spec),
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
            if command.placement == Placement::InUpdate {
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

    /// Has `prepare` look at each command, and return its call if it is a script. One for which it fails is served on its
    /// own, which gives the client the error.
    pub(super) fn prepare_scripts(
        &mut self,
        mut prepare: impl FnMut(CommandId, Database, &[Bytes]) -> Result<Option<ScriptCall>, CommandError>,
    ) {
        let mut rest = self.words.words();
        for command in &mut self.commands {
            let words: Vec<Bytes> = rest.split_to(command.words).handles().collect();
            match prepare(command.id, command.database, &words) {
                Ok(Some(call)) => {
                    command.placement = Placement::Script;
                    self.scripts.push(call);
                }
                Ok(None) => {}
                Err(_) => command.placement = Placement::AfterUpdate,
            }
        }
    }

    /// Makes PUBLISH and SPUBLISH part of the update.
    pub(super) fn move_messages_into_update(&mut self) {
        for command in self.commands.iter_mut().filter(|command| is_message(command.id)) {
            (command.placement, self.has_messages) = (Placement::InUpdate, true);
        }
    }

    /// Divides the commands into parts, one at least.
    pub(super) fn into_parts(self) -> Vec<Part> {
        // Mostly the words can stay where they are.
        if self.commands.iter().all(|command| command.placement == Placement::InUpdate) {
            let places = (0..self.commands.len()).collect();
            let steps = self.commands.iter().map(|command| Step::command(command.words)).collect();
            return vec![Part {
                places,
                update: Transaction { steps, words: self.words, ..Transaction::default() },
                others: Vec::new(),
            }];
        }
        let (mut parts, mut words, mut scripts) =
            (vec![Part::default()], self.words.words().handles(), self.scripts.into_iter());
        for (place, command) in self.commands.into_iter().enumerate() {
            let words = words.by_ref().take(command.words);
            let part = parts.last_mut().expect("there is a part from the start");
            match command.placement {
                Placement::InUpdate => {
                    part.places.push(place);
                    part.update.push_command(words);
                }
                Placement::Script => {
                    words.for_each(drop);
                    part.places.push(place);
                    part.update.push_script(scripts.next().expect("each script was prepared"));
                }
                Placement::AfterUpdate => part.others.push((place, words.collect())),
                Placement::BetweenUpdates => {
                    part.others.push((place, words.collect()));
                    parts.push(Part::default());
                }
            }
        }
        parts.pop_if(|last| *last == Part::default());
        parts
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

    /// Each part: the places of its update's commands, and those of the others.
    fn places(commands: &[&str]) -> Vec<(Vec<usize>, Vec<usize>)> {
        let parts = queue(commands).into_parts().into_iter();
        parts.map(|part| (part.places, part.others.into_iter().map(|(place, _)| place).collect())).collect()
    }

    #[test]
    fn commands_on_keys_are_one_update_unless_one_between_them_is_about_all_keys() {
        assert_eq!(places(&[]), [(vec![], vec![])]);
        assert_eq!(places(&["SET a 1", "PING", "GET a"]), [(vec![0, 1, 2], vec![])]);
        assert_eq!(places(&["SET a 1", "INFO", "GET a", "CLIENT ID"]), [(vec![0, 2], vec![1, 3])]);
        assert_eq!(places(&["SET a 1", "KEYS *", "GET a"]), [(vec![0], vec![1]), (vec![2], vec![])]);
        assert_eq!(places(&["FLUSHALL", "INFO"]), [(vec![], vec![0]), (vec![], vec![1])]);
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
        assert_eq!(queue.into_parts()[0].update.steps, [3, 3].map(Step::command));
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
