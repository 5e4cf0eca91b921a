//! Decides where each command of a transaction is carried out: a plain function.
//!
//! All commands on keys are the steps of one atomic update. The others, such as INFO and CLIENT, need the client's
//! node. They keep their order among each other, and the update runs at one point between them. That point is the
//! beginning, unless a step depends on one of them, as FCALL does on FUNCTION LOAD.
//!
//! Listings and flushes can run in either place. They are cheaper and have no limits at the node, so they move into the
//! update only where the result would differ otherwise. There a script calls them.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_cluster::coordinator::{ScriptCode, ScriptOrigin, Transaction};

use crate::catalog::spec::{CommandId, Flags, Group};
use crate::services::scripting;

use super::queue::{Command, Role};
use super::update::protocol_step;

/// What the client's node does for a transaction beside its update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NodeTask {
    /// It serves this command, or replies with its error.
    Serve(Command),
    /// It drops the search indexes, as a flush of database 0 does. A failure is the reply at this place.
    DropIndexes { place: usize },
    /// It gives the FCALL with this index among the scripts of the update its library, before a later task changes that.
    AttachLibrary { script: usize },
}

/// The commands of a transaction, sorted by where and when they are carried out.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Arrangement {
    /// The tasks that end before the update begins, in order.
    pub(super) before: Vec<NodeTask>,
    /// The steps of the update.
    pub(super) update: Transaction,
    /// The place of the reply to each step.
    pub(super) places: Vec<usize>,
    /// The commands that have moved into the update. Unlike its other steps, they have not been counted or shown yet.
    pub(super) moved: Vec<Command>,
    /// The tasks that follow the update, in order.
    pub(super) after: Vec<NodeTask>,
}

impl Arrangement {
    /// The arrangement of a transaction whose commands are all steps of this update.
    pub(super) fn of_steps(update: Transaction) -> Self {
        Self { places: (0..update.steps.len()).collect(), update, ..Self::default() }
    }

    /// Arranges the commands of a transaction. It `uses_keys` if it watches any, or has a step that may use one. The
    /// scripts that call moved commands get this `origin`.
    pub(super) fn of(
        mut commands: Vec<Command>,
        uses_keys: bool,
        rules: &HashTags,
        origin: Option<ScriptOrigin>,
    ) -> Self {
        // Some commands move into the update, and the update gets its place among the others.
        let mut update_at = 0;
        if uses_keys && !commands.iter().all(Command::is_in_update) {
            move_flushes(&mut commands);
            update_at = place_of_update(&commands);
            move_listings(&mut commands, update_at);
        }
        let last_step = commands.iter().rposition(Command::is_in_update);
        let last_early_search = commands[..update_at].iter().rposition(|command| command.spec.group == Group::Search);
        // A proposer of the previous release, for which calls get an origin, takes no library with a call.
        let may_carry_libraries = origin.is_none();
        let last_early_change = commands[..update_at].iter().rposition(Command::changes_libraries);
        let untouched_keys = idle_times_of_untouched_keys(&commands, rules);

        let mut arrangement = Self::default();
        for command in commands {
            let place = command.place;
            let precedes_step = Some(place) < last_step;
            let is_early = place < update_at || precedes_step && untouched_keys.contains(&place);
            let Self { before, update, places, moved, after } = &mut arrangement;
            match command.role {
                Role::Step => update.push_command(command.words.into_iter()),
                Role::Script(call) => {
                    let is_function = matches!(call.code, ScriptCode::Function { .. });
                    if is_function && may_carry_libraries && Some(place) < last_early_change {
                        before.push(NodeTask::AttachLibrary { script: update.scripts.len() });
                    }
                    update.push_script(*call);
                }
                Role::Moved => {
                    // The indexes stay if the update fails, unless a later command has to find them gone before it.
                    if command.drops_indexes() {
                        let tasks = if Some(place) < last_early_search { before } else { after };
                        tasks.push(NodeTask::DropIndexes { place });
                    }
                    update.push_script(scripting::call_of_command(command.database, &command.words, origin));
                    moved.push(command);
                }
                Role::Hello(protocol) if precedes_step => {
                    update.push_command(protocol_step(protocol).into_iter());
                    if is_early { before } else { after }.push(NodeTask::Serve(command));
                }
                Role::AtNode | Role::Hello(_) | Role::Failed(_) => {
                    if is_early { before } else { after }.push(NodeTask::Serve(command));
                    continue;
                }
            }
            places.push(place);
        }
        arrangement
    }

    /// Whether the update carries out all commands.
    pub(super) fn is_only_update(&self) -> bool {
        self.before.is_empty() && self.moved.is_empty() && self.after.is_empty()
    }
}

impl Command {
    fn is_in_update(&self) -> bool {
        matches!(self.role, Role::Step | Role::Script(_) | Role::Moved)
    }

    /// Whether the update may change keys for this command.
    fn writes(&self) -> bool {
        let flags = self.spec.flags;
        let is_writing_script = flags.contains(Flags::COUNTED_KEYS) && !flags.contains(Flags::READONLY);
        self.is_in_update() && (flags.contains(Flags::WRITE) || is_writing_script)
    }

    fn is_flush(&self) -> bool {
        matches!(self.spec.id, CommandId::FlushAll | CommandId::FlushDb)
    }

    fn changes_libraries(&self) -> bool {
        use CommandId as Id;
        matches!(self.spec.id, Id::FunctionLoad | Id::FunctionRestore | Id::FunctionDelete | Id::FunctionFlush)
    }

    fn drops_indexes(&self) -> bool {
        self.spec.id == CommandId::FlushAll || self.is_flush() && self.database == Database::DEFAULT
    }

    /// Whether Redis resets the idle time of its keys. It does not for TYPE, TTL, EXISTS and the like.
    fn touches_keys(&self) -> bool {
        self.spec.flags.contains(Flags::WRITE)
            || self.spec.id == CommandId::Touch
            || !matches!(self.spec.group, Group::Generic | Group::Server)
    }
}

/// Moves each flush into the update, or else a reader could find the keys between the flush and the other steps.
fn move_flushes(commands: &mut [Command]) {
    for command in commands {
        let is_valid_flush = command.is_flush() && scripting::is_flush_mode(&command.words[1..]);
        if is_valid_flush && !is_on(Mutation::TransactionIsDivided) {
            command.role = Role::Moved;
        }
    }
}

/// The places of each OBJECT IDLETIME whose key no earlier step has used or flushed. These have to precede the update,
/// which counts as a use of all its keys. They depend on no other task.
fn idle_times_of_untouched_keys(commands: &[Command], rules: &HashTags) -> BTreeSet<usize> {
    let mut places = BTreeSet::new();
    let Some(last) = commands.iter().rposition(|command| command.spec.id == CommandId::ObjectIdleTime) else {
        return places;
    };
    let mut touched = BTreeSet::<&Bytes>::new();
    for command in commands[..=last].iter().take_while(|command| !command.is_flush()) {
        if command.spec.id == CommandId::ObjectIdleTime {
            if !touched.contains(&rules.key_of(command.database, &command.words[2])) {
                places.insert(command.place);
            }
        } else if command.is_in_update() && command.touches_keys() {
            let keys = command.spec.keys_with_access(&command.words);
            touched.extend(keys.map(|(position, _)| &command.words[position]));
        }
    }
    places
}

/// The place before which the node serves its commands ahead of the update.
fn place_of_update(commands: &[Command]) -> usize {
    use CommandId as Id;
    let first_write = commands.iter().position(Command::writes);
    let last_write = commands.iter().rposition(Command::writes);
    let last_call = commands.iter().rposition(|command| matches!(command.spec.id, Id::FCall | Id::FCallRo));
    let has_to_precede = |command: &Command| {
        let place = Some(command.place);
        match command.spec.id {
            _ if command.changes_libraries() => place < last_call,
            // These may delete keys, which must not be those that a later step has written.
            Id::FtDropIndex | Id::FlushAll | Id::FlushDb => place < last_write,
            _ => command.spec.group == Group::Search && place < first_write,
        }
    };
    let last = commands.iter().rposition(|command| !command.is_in_update() && has_to_precede(command));
    last.map_or(0, |last| last + 1)
}

/// Moves those listings into the update that the node would serve on the wrong side of a write.
fn move_listings(commands: &mut [Command], update_at: usize) {
    use CommandId as Id;
    let Some(first_write) = commands.iter().position(Command::writes) else { return };
    let last_write = commands.iter().rposition(Command::writes).unwrap_or(first_write);
    for command in commands {
        let is_listing = matches!(command.spec.id, Id::DbSize | Id::Keys | Id::Scan | Id::RandomKey);
        let is_on_wrong_side =
            if command.place < update_at { first_write < command.place } else { command.place < last_write };
        if is_listing && is_on_wrong_side {
            command.role = Role::Moved;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::codec::Protocol;

    use super::*;
    use crate::catalog::table;
    use crate::services::transaction::is_in_update;

    /// The places of the tasks before the update, of its steps, and of the tasks after it.
    fn arrange(lines: &str) -> [Vec<usize>; 3] {
        let command = |(place, line): (usize, &str)| {
            let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
            let spec = table::resolve(words.iter().map(|word| &**word)).unwrap();
            let role = match spec.id {
                CommandId::Hello => Role::Hello(Protocol::Resp3),
                _ if is_in_update(spec) => Role::Step,
                _ => Role::AtNode,
            };
            Command { place, spec, database: Database::DEFAULT, words, role }
        };
        let commands: Vec<Command> = lines.split("; ").enumerate().map(command).collect();
        let uses_keys = commands.iter().any(Command::is_in_update);
        let Arrangement { before, places, after, .. } =
            Arrangement::of(commands, uses_keys, &HashTags::default(), None);
        let place_of = |task: NodeTask| match task {
            NodeTask::Serve(Command { place, .. }) | NodeTask::DropIndexes { place } => place,
            NodeTask::AttachLibrary { .. } => unreachable!("these commands have no calls"),
        };
        [before.into_iter().map(place_of).collect(), places, after.into_iter().map(place_of).collect()]
    }

    #[test]
    fn all_commands_on_keys_are_one_update_and_the_others_keep_their_order_around_it() {
        let cases: [(&str, [&[usize]; 3]); 16] = [
            ("SET a 1; INFO; GET a; CLIENT ID", [&[], &[0, 2], &[1, 3]]),
            ("INCR a; DBSIZE; DECR b", [&[], &[0, 1, 2], &[]]),
            ("INCR a; KEYS *; GET a", [&[], &[0, 2], &[1]]),
            ("FLUSHDB; SET a 1", [&[], &[0, 1], &[0]]),
            ("GET a; FLUSHALL", [&[], &[0, 1], &[1]]),
            ("GET a; FLUSHALL NOW", [&[], &[0], &[1]]),
            ("FLUSHALL; DBSIZE", [&[], &[], &[0, 1]]),
            ("GET a; HELLO 3; GET a; HELLO 2", [&[], &[0, 1, 2], &[1, 3]]),
            ("SET a 1; CLIENT ID; FUNCTION LOAD x; DBSIZE; FCALL f 0; INFO", [&[1, 2], &[0, 3, 4], &[5]]),
            ("SET a 1; DBSIZE; FUNCTION LOAD x; FCALL f 0", [&[2], &[0, 1, 3], &[]]),
            ("FCALL f 0; FUNCTION FLUSH; SET a 1", [&[], &[0, 2], &[1]]),
            ("TTL a; OBJECT IDLETIME a; GET a; OBJECT IDLETIME a; DEL a", [&[1], &[0, 2, 4], &[3]]),
            ("HSET d f v; FT.SEARCH i *; OBJECT IDLETIME x; GET y", [&[2], &[0, 3], &[1]]),
            ("FLUSHALL; FUNCTION LOAD x; FCALL f 0", [&[1], &[0, 2], &[0]]),
            ("FT.SEARCH i *; DEL a; FT.SEARCH i *; DEL b", [&[0], &[1, 3], &[2]]),
            ("DEL a; FT.DROPINDEX i DD; HSET d f v", [&[1], &[0, 2], &[]]),
        ];
        for (lines, expected) in cases {
            assert_eq!(arrange(lines), expected, "{lines}");
        }
    }
}
