//! The run of a script or a function where its keys are updated, and the commands that it calls.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ringkv_base::codec::{Protocol, is_error, reply};
use ringkv_base::database::{Database, name_of};
use ringkv_base::memory::job;
use ringkv_base::util::short_list::collect_short;
use ringkv_base::util::stopwatch::Counted;
use ringkv_cluster::coordinator::{ScriptCall, ScriptCode, ScriptMode};
use ringkv_cluster::handler::UpdateContext;
use ringkv_lua::{CommandHost, Script, ScriptOutcome, Stop, TimeLimit};
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::admin::acl::Permissions;
use crate::admin::metrics::ScriptTrace;
use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::catalog::table;
use crate::data::key::qualify;
use crate::errors::{CommandError, OUT_OF_MEMORY};
use crate::request::reserve;
use crate::services::transaction::context::{Caller, MissingKeys, NodeCommands, TransactionContext, is_about_node};
use crate::services::transaction::is_message;

pub(super) const WRITES_IN_READ_ONLY_CALL: &str = "ERR Can not execute a script with write flag using *_ro command.";

/// Runs a script as an update of its own.
pub(crate) fn apply(
    call: &ScriptCall,
    mut context: TransactionContext<'_>,
    update: &mut UpdateContext<'_>,
) -> Result<(), CommandError> {
    let (mut trace, reply_at) = (ScriptTrace::default(), update.out.len());
    execute(&mut context, call, &mut trace, update.protocol, update.out)?;
    if context.yield_if_overtaking(update.out, reply_at) {
        return Ok(());
    }
    if update.must_be_quick() && reserve::reply(update, 0).is_err() {
        context.time_out();
    }
    if call.origin.is_some() {
        trace.lookups = context.lookups;
        trace.further_keys = context.keys_with_due_events();
    }
    trace.attach(update.out, reply_at);
    context.finish(update)
}

/// Runs a script and appends its reply, unless `context` is stopped. What it has changed before an error stays, as in
/// Redis.
pub(crate) fn execute(
    context: &mut TransactionContext<'_>,
    call: &ScriptCall,
    trace: &mut ScriptTrace,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let names: SmallVec<[&[u8]; 16]> = collect_short(call.keys().iter().map(|key| name_of(key)));
    let args: SmallVec<[&[u8]; 8]> = collect_short(call.words[call.key_count..].iter().map(|word| &**word));
    let (source, function) = match &call.code {
        ScriptCode::Text(source) => (&**source, None),
        ScriptCode::Function { name, library } => match context.find_function(name, library) {
            Ok(found) => (&[][..], Some(found)),
            Err(error) => return refuse(context, out, &error.to_string()),
        },
    };
    let script = Script { source, keys: &names, args: &args, random_seed: call.seed };
    let flags = match &function {
        Some(found) => found.function().flags,
        None => ringkv_lua::flags(source).map_err(CommandError::Script)?,
    };
    if function.is_some() && call.mode == ScriptMode::ReadOnly && !flags.no_writes {
        return refuse(context, out, WRITES_IN_READ_ONLY_CALL);
    }
    let is_full = call.mode == ScriptMode::MemoryFull && !flags.allow_oom && !flags.no_writes;
    // What declares its flags is refused before it begins.
    if is_full && (function.is_some() || source.starts_with(b"#!")) {
        return refuse(context, out, OUT_OF_MEMORY);
    }
    let is_read_only = call.mode == ScriptMode::ReadOnly || flags.no_writes;
    let limits =
        call.permissions.as_deref().map(|text| Permissions::decode(text).ok_or(CommandError::Syntax)).transpose()?;
    let _running = (context.note_running(call), context.note_slow_run(call));
    let (time_left, thread_seed) = (context.time_left(), fastrand::get_seed());
    context.is_in_script = true;
    let mut host = ScriptHost {
        node_with_waiters: if call.yields() { context.node() } else { None },
        context,
        database: call.database,
        is_read_only,
        is_full,
        limits,
        trace: call.origin.map(|_| trace),
        is_monitored: call.origin.is_some_and(|origin| origin.is_monitored),
    };
    fastrand::seed(script.random_seed.into());
    let limit = TimeLimit(time_left);
    let outcome = match &function {
        _ if time_left.is_zero() => ScriptOutcome::TimedOut,
        None => ringkv_lua::run_with_digest(&script, call.digest, protocol, limit, &mut host, out),
        Some(found) => {
            ringkv_lua::run_function((&found.library, &found.function().name), &script, protocol, limit, &mut host, out)
        }
    };
    if outcome == ScriptOutcome::TimedOut || job::halt().is_some() {
        host.context.time_out();
    }
    context.is_in_script = false;
    fastrand::seed(thread_seed);
    Ok(())
}

/// Replies with an error in place of a run. The other commands of a transaction go on.
#[expect(clippy::unnecessary_wraps, reason = "it is the result of `execute`")]
fn refuse(context: &TransactionContext<'_>, out: &mut Vec<u8>, error: &str) -> Result<(), CommandError> {
    if !context.is_stopped() {
        reply::error(out, error);
    }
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
    /// Set if the client's node takes a trace.
    trace: Option<&'a mut ScriptTrace>,
    is_monitored: bool,
    /// The node that knows of blocked clients. It is set if the script yields to them.
    node_with_waiters: Option<Arc<dyn NodeCommands>>,
}

impl ScriptHost<'_, '_> {
    /// Carries out a command that the script may use. Without an error or an interruption, the reply is appended.
    fn execute(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        use CommandId as Id;
        let Self { ref mut context, database, .. } = *self;
        let reply_at = out.len();
        match spec.id {
            Id::Select => {
                self.database = qualify::parse_database_below(args[1], context.databases())?;
                reply::ok(out);
            }
            Id::Keys | Id::Scan | Id::DbSize => context.list_keys((spec.id, args), database, out)?,
            Id::RandomKey => context.random_key(database, protocol, out)?,
            Id::FlushAll | Id::FlushDb if !is_flush_mode(&args[1..]) => return Err(CommandError::Syntax),
            Id::FlushAll => context.flush(Database::all().take(context.databases().into()), out)?,
            Id::FlushDb => context.flush(std::iter::once(database), out)?,
            _ if spec.keys.is_none() && is_about_node(spec) => {
                context.ask_node((spec, args), Caller { database, protocol, limits: self.limits.as_deref() }, out)?;
            }
            id => {
                if is_message(id) {
                    context.count_message(args[1], args[2])?;
                }
                // The caller sees that the run is stopped.
                let (Ok(()) | Err(MissingKeys)) = context.execute_command(spec, args, protocol, out);
            }
        }
        // Job queues trim their streams of events with each job, and that mostly removes nothing.
        if let Some(node) = &self.node_with_waiters
            && !(spec.group == Group::Stream && out[reply_at..] == *b":0\r\n")
        {
            self.context.note_overtaken(node.keys_at_risk(spec, args), spec.flags.contains(Flags::WRITE));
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
            limits.check(spec, args, name_of).map_err(|denial| denial.script_error(spec))?;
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

/// The command that these words name, even if their number is wrong.
fn named_command(words: &[&[u8]]) -> Option<&'static CommandSpec> {
    match table::resolve(words.iter().copied()) {
        Err(CommandError::WrongArity(name)) => table::find_visible(name.as_bytes()),
        resolved => resolved.ok(),
    }
}

/// Whether the arguments of a flush are ASYNC, SYNC or none.
pub(crate) fn is_flush_mode(args: &[impl AsRef<[u8]>]) -> bool {
    let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
    args.len() <= 1 && args.iter().all(|word| is_mode(word.as_ref()))
}

impl CommandHost for ScriptHost<'_, '_> {
    fn call(&mut self, words: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        let spec = table::resolve(words.iter().copied());
        let qualified = spec.as_ref().ok().and_then(|spec| {
            qualify::qualify((self.database, &self.context.tagging.rules), spec, words, || self.context.databases())
        });
        let qualified: Option<SmallVec<[&[u8]; 8]>> =
            qualified.as_ref().map(|requests| requests.first().args().collect());
        let args = qualified.as_deref().unwrap_or(words);
        match self.admit(spec, args) {
            Ok(spec) => {
                self.is_full &= !spec.flags.contains(Flags::WRITE);
                let (began, reply_at) = (Instant::now(), out.len());
                if let Err(error) = self.execute(spec, args, protocol, out) {
                    reply::error(out, &error.to_string());
                }
                if let Some(trace) = &mut self.trace {
                    trace.add_call(spec, began.elapsed(), is_error(&out[reply_at..]));
                    if self.is_monitored {
                        trace.add_line(spec, self.database, words);
                    }
                }
            }
            Err(refusal) => {
                reply::error(out, &refusal);
                if let (Some(trace), Some(spec)) = (&mut self.trace, named_command(words)) {
                    trace.add_rejection(spec);
                }
            }
        }
        if self.context.is_stopped() { Err(Stop) } else { Ok(()) }
    }

    fn memory_bytes_max(&self) -> usize {
        self.context.memory_bytes_max()
    }

    fn counted_time(&self) -> Counted {
        self.context.counted_time()
    }

    fn revised_time_left(&mut self) -> Option<Duration> {
        self.context.revised_time_left()
    }

    fn kill_switch(&mut self) -> Option<Arc<AtomicBool>> {
        self.context.kill_switch()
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
