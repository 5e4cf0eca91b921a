//! A script on its way to the node that runs it: REVAL options seed source counts [key ...] [argument ...], and its run
//! there.
//!
//! The word `counts` has the number of keys and that of the database. The text is sent with each call, so that the node
//! needs no cache. The seed gives `math.random` and commands such as SPOP the same numbers in each run of one request.

use std::rc::Rc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::command::acl::{Denial, Permissions};
use crate::command::admin::persistence::limits::OUT_OF_MEMORY;
use crate::command::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::key::qualify;
use crate::command::transaction::context::{MissingKeys, TransactionContext, is_about_node};
use crate::command::transaction::is_message;
use crate::command::updates;
use crate::coordinator::{RunScope, UpdateCommand};
use crate::database::{Database, name_of};
use crate::handler::UpdateContext;
use crate::ring::Slot;
use crate::script::{self, CommandHost, Script, ScriptOutcome, Stop, TimeLimit};

const NAME: Bytes = Bytes::from_static(b"REVAL");
const READ_ONLY: Bytes = Bytes::from_static(b"RO");
const READ_WRITE: Bytes = Bytes::from_static(b"RW");
/// Memory is full: the script's first write must not add data.
const FULL: Bytes = Bytes::from_static(b"FULL");
/// The words before the keys.
const HEADER_WORDS: usize = 5;

/// The word `options`: `RO` or `RW`, and behind a tab the permissions of the client's user if they are limited.
pub(super) fn options(is_read_only: bool, is_full: bool, limits: Option<&Permissions>) -> Bytes {
    let mode = if is_read_only {
        READ_ONLY
    } else if is_full {
        FULL
    } else {
        READ_WRITE
    };
    match limits {
        Some(limits) => [&*mode, &limits.encode()].join(&b'\t').into(),
        None => mode,
    }
}

/// The words before the keys and arguments of a script.
pub(super) fn header(source: Bytes, options: Bytes, database: Database, key_count: usize) -> [Bytes; HEADER_WORDS] {
    let counts = format!("{key_count} {}", database.number());
    [NAME, options, fastrand::u32(..).to_string().into(), source, counts.into()]
}

/// The text of the script in an update.
pub(super) fn source_of(update: &UpdateCommand) -> &[u8] {
    &update.args[3]
}

/// The update with these words.
///
/// # Errors
/// The words do not fit together.
pub(in crate::command) fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let keys: SmallVec<[Bytes; 1]> = declared_keys(&args).ok_or(CommandError::Syntax)?.into();
    let slot = keys.first().map_or(Slot::FIRST, |key| Slot::of_key(key));
    Ok(UpdateCommand { slot, keys, args, protocol, update_fn: updates::apply_update, propose_locally: false })
}

/// The keys among the words of a script; `None` if these are any other words.
pub(in crate::command) fn declared_keys<Word: AsRef<[u8]>>(words: &[Word]) -> Option<&[Word]> {
    parse_counts(words).map(|(key_count, _)| &words[HEADER_WORDS..][..key_count])
}

/// The number of keys, and the database.
fn parse_counts(words: &[impl AsRef<[u8]>]) -> Option<(usize, Database)> {
    let counts = words.get(HEADER_WORDS - 1).filter(|_| NAME == words[0].as_ref())?;
    let (keys, database) = std::str::from_utf8(counts.as_ref()).ok()?.split_once(' ')?;
    keys.parse().ok().filter(|&keys| keys <= words.len() - HEADER_WORDS).zip(Database::new(database.parse().ok()?))
}

/// REVAL: runs a script as an update of its own.
pub(in crate::command) fn apply(
    update: &mut UpdateContext<'_>,
    scope: Option<RunScope<'_>>,
) -> Result<(), CommandError> {
    let mut context = TransactionContext::new(update, scope);
    execute(&mut context, update.args, update.protocol, update.out)?;
    context.finish(update)
}

/// Runs a script and appends its reply, unless `context` is stopped. What it has changed before an error stays, as in
/// Redis.
pub(in crate::command) fn execute(
    context: &mut TransactionContext<'_>,
    words: &[&[u8]],
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let (key_count, database) = parse_counts(words).ok_or(CommandError::Syntax)?;
    let seed = std::str::from_utf8(words[2]).ok().and_then(|seed| seed.parse().ok());
    let (keys, args) = words[HEADER_WORDS..].split_at(key_count);
    let names: SmallVec<[&[u8]; 4]> = keys.iter().map(|key| name_of(key)).collect();
    let script = Script { source: words[3], keys: &names, args, random_seed: seed.ok_or(CommandError::Syntax)? };
    let flags = script::flags(script.source).map_err(CommandError::Script)?;
    let mut options = words[1].splitn(2, |&byte| byte == b'\t');
    let mode = options.next();
    let is_full = mode == Some(&FULL) && !flags.allow_oom && !flags.no_writes;
    // A script that declares its flags is refused before it begins.
    if is_full && script.source.starts_with(b"#!") {
        reply::error(out, OUT_OF_MEMORY);
        return Ok(());
    }
    let is_read_only = mode == Some(&READ_ONLY) || flags.no_writes;
    let limits = options.next().map(|text| Permissions::decode(text).ok_or(CommandError::Syntax)).transpose()?;
    let (time_left, thread_seed) = (context.time_left(), fastrand::get_seed());
    let mut host = ScriptHost { context, database, is_read_only, is_full, limits };
    fastrand::seed(script.random_seed.into());
    if time_left.is_zero()
        || script::run(&script, protocol, TimeLimit(time_left), &mut host, out) == ScriptOutcome::TimedOut
    {
        host.context.time_out();
    }
    fastrand::seed(thread_seed);
    Ok(())
}

/// Carries out the commands of a script.
struct ScriptHost<'a, 'update> {
    context: &'a mut TransactionContext<'update>,
    database: Database,
    is_read_only: bool,
    /// Whether memory is full and the script has not written yet. Once it has, it may finish.
    is_full: bool,
    /// What the client's user may do; `None` if that is everything.
    limits: Option<Rc<Permissions>>,
}

impl ScriptHost<'_, '_> {
    /// Carries out a command that the script may use. Without an error or an interruption, the reply is appended.
    fn execute(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        use CommandId as Id;
        let Self { ref mut context, database, .. } = *self;
        match spec.id {
            Id::Select => {
                self.database = qualify::parse_database(args[1])?;
                reply::ok(out);
            }
            Id::Keys | Id::Scan | Id::DbSize => context.list_keys((spec.id, args), database, out)?,
            Id::RandomKey => context.random_key(database, protocol, out)?,
            Id::FlushAll | Id::FlushDb if !is_flush_mode(&args[1..]) => return Err(CommandError::Syntax),
            Id::FlushAll => context.flush(Database::all(), out)?,
            Id::FlushDb => context.flush(std::iter::once(database), out)?,
            _ if spec.keys.is_none() && is_about_node(spec) => {
                context.ask_node((spec, args), (database, protocol), out)?;
            }
            id => {
                if is_message(id) {
                    context.count_message(args[1], args[2])?;
                }
                // The caller sees that the run is stopped.
                let (Ok(()) | Err(MissingKeys)) = context.execute(args, protocol, out);
            }
        }
        Ok(())
    }

    /// The command that was looked up, or why a script may not use it, in Redis' words.
    fn admit(
        &self,
        spec: Result<&'static CommandSpec, CommandError>,
        args: &[&[u8]],
    ) -> Result<&'static CommandSpec, String> {
        let spec = spec.map_err(|error| match error {
            CommandError::WrongArity(_) => "ERR Wrong number of args calling Redis command from script".to_owned(),
            CommandError::UnknownCommand { reason, .. } if reason.is_redis_command() => error.to_string(),
            _ => "ERR Unknown Redis command called from script".to_owned(),
        })?;
        if spec.flags.contains(Flags::NOSCRIPT) || spec.is_internal() {
            return Err("ERR This Redis command is not allowed from script".to_owned());
        }
        if let Some(limits) = &self.limits {
            limits.check(spec, args, name_of).map_err(Denial::script_error)?;
        }
        if self.is_full && spec.flags.contains(Flags::DENYOOM) {
            return Err(OUT_OF_MEMORY.to_owned());
        }
        if self.is_read_only && (spec.flags.contains(Flags::WRITE) || is_message(spec.id)) {
            return Err("ERR Write commands are not allowed from read-only scripts.".to_owned());
        }
        Ok(spec)
    }
}

/// Whether the arguments of a flush are ASYNC, SYNC or none.
fn is_flush_mode(args: &[&[u8]]) -> bool {
    args.len() <= 1 && args.iter().all(|word| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync"))
}

impl CommandHost for ScriptHost<'_, '_> {
    fn call(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        let spec = table::resolve(args.iter().copied());
        let qualified = spec.as_ref().ok().and_then(|spec| qualify::qualify(self.database, spec, args));
        let qualified: Option<Vec<&[u8]>> = qualified.as_ref().map(|requests| requests.first().args().collect());
        let args = qualified.as_deref().unwrap_or(args);
        match self.admit(spec, args) {
            Ok(spec) => {
                self.is_full &= !spec.flags.contains(Flags::WRITE);
                if let Err(error) = self.execute(spec, args, protocol, out) {
                    reply::error(out, &error.to_string());
                }
            }
            Err(refusal) => reply::error(out, &refusal),
        }
        if self.context.is_stopped() { Err(Stop) } else { Ok(()) }
    }

    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool> {
        table::lookup(args.first()?).filter(|spec| !spec.is_internal())?;
        let spec = table::resolve(args.iter().copied());
        Some(
            self.limits
                .as_ref()
                .is_none_or(|limits| spec.is_ok_and(|spec| limits.check(spec, args, |name| name).is_ok())),
        )
    }
}
