//! A script on its way to the node that runs it: REVAL options seed source counts [key ...] [argument ...] [further key
//! ...], and its run there.
//!
//! The counts are those of the keys and of the further keys, which the client has not declared. The text travels with
//! each call, so that the node needs no cache. The seed makes `math.random` return the same
//! numbers each time the script runs for one request.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::command::acl::{Denial, Permissions};
use crate::command::errors::CommandError;
use crate::command::persistence::limits::OUT_OF_MEMORY;
use crate::command::spec::{CommandId, CommandSpec, Flags};
use crate::command::transaction::context::{MissingKeys, TransactionContext, is_executable};
use crate::command::{databases, table, updates};
use crate::coordinator::{UpdateCommand, UpdateContext};
use crate::database::{Database, name_of};
use crate::ring::Slot;
use crate::script::{self, CommandHost, Script, ScriptOutcome, Stop, TimeLimit};
use crate::time::UnixMs;

const NAME: Bytes = Bytes::from_static(b"REVAL");
const READ_ONLY: Bytes = Bytes::from_static(b"RO");
const READ_WRITE: Bytes = Bytes::from_static(b"RW");
/// Memory is full: the script's first write must not add data.
const FULL: Bytes = Bytes::from_static(b"FULL");
/// The words before the keys.
const HEADER_WORDS: usize = 5;

/// The longest that a script may run. Meanwhile its node's thread serves nobody else.
const RUN_MAX: Duration = Duration::from_secs(1);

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

/// The update that runs a script. `words` are its keys, `key_count` of them, and its arguments.
pub(super) fn build_update(
    source: Bytes,
    options: Bytes,
    seed: u32,
    (database, key_count): (Database, usize),
    words: impl Iterator<Item = Bytes>,
    protocol: Protocol,
) -> UpdateCommand {
    let counts = Counts { keys: key_count, further: 0, database };
    let header = [NAME, options, seed.to_string().into(), source, counts.to_word()];
    update_of(header.into_iter().chain(words).collect(), counts, protocol)
}

/// Parses a script that another node has forwarded.
///
/// # Errors
/// The words do not fit together.
pub(in crate::command) fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let counts = Counts::parse(&args).ok_or(CommandError::Syntax)?;
    Ok(update_of(args, counts, protocol))
}

fn update_of(args: Vec<Bytes>, counts: Counts, protocol: Protocol) -> UpdateCommand {
    let mut keys: SmallVec<[Bytes; 1]> = SmallVec::new();
    let further = &args[args.len() - counts.further..];
    for key in args[HEADER_WORDS..HEADER_WORDS + counts.keys].iter().chain(further) {
        if !keys.contains(key) {
            keys.push(key.clone());
        }
    }
    let slot = keys.first().map_or(Slot::FIRST, |key| Slot::of_key(key));
    UpdateCommand { slot, keys, args, protocol, update_fn: updates::apply_update, propose_locally: false }
}

/// Runs a script that was given no keys. False: it needs some, which the update has then.
pub(super) fn run_without_keys(update: &mut UpdateCommand, now: UnixMs, out: &mut Vec<u8>) -> bool {
    let reply_at = out.len();
    let more_keys = {
        let args: SmallVec<[&[u8]; 8]> = update.args.iter().map(|word| &**word).collect();
        let mut context = UpdateContext::new(&args, &[], &[], now, update.protocol, out);
        (update.update_fn)(&mut context);
        context.more_keys
    };
    if more_keys.is_empty() {
        return true;
    }
    out.truncate(reply_at);
    let counts = Counts::parse(&update.args).expect("it has run");
    let (mut args, counts) = (std::mem::take(&mut update.args), Counts { further: more_keys.len(), ..counts });
    args[HEADER_WORDS - 1] = counts.to_word();
    args.extend(more_keys);
    *update = update_of(args, counts, update.protocol);
    false
}

/// How many keys a script is given, and how many others it is known to need.
#[derive(Clone, Copy)]
struct Counts {
    keys: usize,
    further: usize,
    /// The database of its client.
    database: Database,
}

impl Counts {
    fn to_word(self) -> Bytes {
        match self.database {
            Database::DEFAULT => format!("{} {}", self.keys, self.further).into(),
            database => format!("{} {} {}", self.keys, self.further, database.number()).into(),
        }
    }

    /// Those of these words; `None` if they do not fit together.
    fn parse(args: &[impl AsRef<[u8]>]) -> Option<Self> {
        let (keys, further) = std::str::from_utf8(args.get(HEADER_WORDS - 1)?.as_ref()).ok()?.split_once(' ')?;
        let (further, database) = further.split_once(' ').unwrap_or((further, "0"));
        let counts = Self {
            keys: keys.parse().ok()?,
            further: further.parse().ok()?,
            database: Database::new(database.parse().ok()?)?,
        };
        (counts.keys.checked_add(counts.further)? <= args.len() - HEADER_WORDS).then_some(counts)
    }
}

/// REVAL: runs a script. What it has changed before an error stays, as in Redis.
pub(in crate::command) fn apply(update: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let counts = Counts::parse(update.args).ok_or(CommandError::Syntax)?;
    let seed = std::str::from_utf8(update.args[2]).ok().and_then(|seed| seed.parse().ok());
    let (keys, args) = update.args[HEADER_WORDS..update.args.len() - counts.further].split_at(counts.keys);
    let names: SmallVec<[&[u8]; 4]> = keys.iter().map(|key| name_of(key)).collect();
    let script = Script { source: update.args[3], keys: &names, args, random_seed: seed.ok_or(CommandError::Syntax)? };
    let flags = script::check(script.source).map_err(CommandError::Script)?;
    let mut options = update.args[1].splitn(2, |&byte| byte == b'\t');
    let mode = options.next();
    let is_full = mode == Some(&FULL) && !flags.allow_oom;
    let is_read_only = mode == Some(&READ_ONLY) || flags.no_writes;
    let limits = options.next().map(|text| Permissions::decode(text).ok_or(CommandError::Syntax)).transpose()?;
    let mut host = ScriptHost {
        context: TransactionContext::new(update),
        database: counts.database,
        is_read_only,
        is_full,
        limits,
    };
    let reply_at = update.out.len();
    match script::run(&script, update.protocol, TimeLimit(RUN_MAX), &mut host, update.out) {
        ScriptOutcome::Replied => {}
        // It has used a key that the update lacks.
        ScriptOutcome::Stopped => update.out.truncate(reply_at),
        ScriptOutcome::TimedOut => return Err(CommandError::ScriptTimedOut),
    }
    host.context.finish(update);
    Ok(())
}

/// Carries out the commands of a script.
struct ScriptHost<'a> {
    context: TransactionContext<'a>,
    database: Database,
    is_read_only: bool,
    /// Whether memory is full and the script has not written yet. Once it has, it may finish.
    is_full: bool,
    /// What the client's user may do; `None` if that is everything.
    limits: Option<Rc<Permissions>>,
}

impl ScriptHost<'_> {
    /// Why a script may not use this command, in Redis' words.
    fn refusal(&self, args: &[&[u8]]) -> Result<&'static CommandSpec, String> {
        let spec = table::resolve(args.iter().copied()).map_err(|error| match error {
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
        if self.is_read_only && spec.flags.contains(Flags::WRITE) {
            return Err("ERR Write commands are not allowed from read-only scripts.".to_owned());
        }
        match is_executable(spec) || spec.id == CommandId::Select {
            true => Ok(spec),
            false => Err(CommandError::NotInUpdate(spec.name).to_string()),
        }
    }
}

impl CommandHost for ScriptHost<'_> {
    fn call(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        let spec = table::resolve(args.iter().copied()).ok();
        let qualified = spec.and_then(|spec| databases::qualify(self.database, spec, args));
        let qualified: Option<Vec<&[u8]>> = qualified.as_ref().map(|requests| requests.first().args().collect());
        let args = qualified.as_deref().unwrap_or(args);
        match self.refusal(args) {
            Ok(spec) => self.is_full &= !spec.flags.contains(Flags::WRITE),
            Err(refusal) => {
                reply::error(out, &refusal);
                return Ok(());
            }
        }
        if spec.is_some_and(|spec| spec.id == CommandId::Select) {
            match databases::parse_database(args[1]) {
                Ok(database) => {
                    self.database = database;
                    reply::ok(out);
                }
                Err(error) => reply::error(out, &error.to_string()),
            }
            return Ok(());
        }
        self.context.execute(args, protocol, out).map_err(|MissingKeys| Stop)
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
