//! Dispatches requests to the code that serves them.
//!
//! [`dispatch`] looks a request up in the command table, and [`Context::run`] calls the code that serves it. Between
//! the two lie steps that most requests skip: the checks of a restricted connection (`admission.rs`), the
//! replacement of names by keys, and the timing of a single command.
//!
//! A command on data is served as its specification says. Only a command that needs the node or the connection has a
//! match arm, with a single call. So have GET, SET and the other plain reads and writes, which need no update.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::codec::{Request, reply};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{PhaseTimer, PhaseTimes};
use tokio::time::Instant;

use super::cold_admission;
use crate::services::tags::holding;

use super::admission::{Disposition, check_release};
use super::batch::RequestBatch;
use super::context::{Context, Flow};
use super::internal::peer_commands;
use crate::admin::acl;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::admin::client::{self, connection, control, monitor, tracking};
use crate::admin::config::{config_get, config_set};
use crate::admin::metrics::error_code;
use crate::admin::persistence::{self, sync};
use crate::admin::slowlog::Served;
use crate::admin::{audit, cluster, info, latency, membership, ready, slowlog};
use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::catalog::table;
use crate::catalog::unsupported::Reason;
use crate::data::key::expiry::ExpiryUnit;
use crate::data::key::read_query::ReadQuery;
use crate::data::key::{databases, objects, scan, upload, wait};
use crate::errors::{CommandError, SLOW_REQUEST_BYTES_MAX};
use crate::server::Server;
use crate::services::scripting::functions::commands as functions;
use crate::services::{blocking, capture, pubsub, search};

/// A request to dispatch.
#[derive(Clone, Copy)]
pub struct Invocation<'a> {
    /// The command's name and arguments.
    pub request: &'a Request<'a>,
    /// The slot of its first argument, if it has one.
    pub slot: Slot,
    /// The argument at which to continue if an earlier batch has begun the command, otherwise 0.
    pub resume_at: usize,
}

/// Serves one request of `client`, or continues one that an earlier batch has begun.
#[inline]
pub fn dispatch(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    invocation: Invocation<'_>,
    now: UnixMs,
    batch: &mut RequestBatch,
) -> Flow {
    let Invocation { request, slot, resume_at } = invocation;
    let spec = match table::resolve(request.args()) {
        Ok(spec) => spec,
        Err(error) => return dispatch_unknown(error, server, state, request, batch),
    };

    // A command may have to be refused, queued for EXEC or held back. Mostly one test shows that none of this applies.
    let is_restricted = state.may_qualify
        | state.transaction.is_some()
        | state.subscriber.is_some()
        | batch.conditions.checks_each_command
        | batch.cold.is_in_use
        || batch.conditions.has_blocked_clients && blocking::may_meet_blocked_key(spec);
    let mut context = Context { server, client, state, request, slot, resume_at, now, batch };
    if (is_restricted || context.state.login.needs_check() && !context.state.login.has_shortcut(spec.id, request))
        && let Some(flow) = dispatch_restricted(spec, &mut context)
    {
        return flow;
    }

    // Quick commands are timed together with their batch, since reading the clock would take as long as they do.
    if !spec.batch_timed || resume_at > 0 || server.metrics.monitors.any() {
        let dispatch = if spec.is_internal() { dispatch_peer_command } else { dispatch_timed };
        return dispatch(spec, &mut context);
    }
    let flow = context.serve(spec, |context| context.run(spec));
    if !matches!(flow, Flow::Next) {
        record_time(&flow, None, batch);
    }
    flow
}

/// Takes a command through all checks. It may be refused, queued for EXEC or held back, or be served here because its
/// keys are tracked or have events. `None` if it is to be served as usual.
#[inline(never)]
fn dispatch_restricted(spec: &'static CommandSpec, context: &mut Context<'_>) -> Option<Flow> {
    if context.batch.conditions.checks_each_command && context.must_send_replies_first() {
        return Some(Flow::Barrier);
    }
    if context.batch.conditions.change_of_rules.is_some()
        && let Some(flow) = holding::hold_back(context, spec)
    {
        return Some(flow);
    }
    if (context.state.may_qualify || context.state.queues_for_other_database(spec))
        && let Some(flow) = dispatch_qualified(spec, context)
    {
        return Some(flow);
    }
    match context.admit(spec) {
        Ok(Disposition::Serve)
            if context.batch.conditions.has_blocked_clients
                && let Some(flow) = blocking::hold_back(context, spec) =>
        {
            Some(flow)
        }
        Ok(Disposition::Serve)
            if context.batch.cold.is_in_use
                && let Some(flow) = cold_admission::hold_back(context, spec) =>
        {
            Some(flow)
        }
        Ok(Disposition::Serve) if context.state.tracking().is_some() && !spec.is_internal() => {
            Some(client::tracked_commands::serve(context, spec, |context| dispatch_timed(spec, context)))
        }
        Ok(Disposition::Serve) if context.is_notified_write(spec) => Some(dispatch_timed(spec, context)),
        Ok(Disposition::Serve) => None,
        Ok(Disposition::Queued) => Some(Flow::Next),
        Err(refusal) => {
            let Context { server, request, .. } = *context;
            Some(reject(&refusal, Some(spec), server, context.state, request, context.batch))
        }
    }
}

/// Dispatches the request again with keys in place of its names. A key is a name with the prefixes of its database and
/// its hash tag. `None` if no name has a prefix.
fn dispatch_qualified(spec: &'static CommandSpec, context: &mut Context<'_>) -> Option<Flow> {
    let Context { server, client, resume_at, now, .. } = *context;
    // A long command takes many batches, and to examine all its names in each of them would take quadratic time.
    if context.batch.unfinished.is_qualified || resume_at > 0 && context.state.names_are_keys {
        return None;
    }
    let begun = context.batch.unfinished.qualified.take().map(|requests| *requests);
    let qualified = begun.or_else(|| context.state.qualify(context.server, spec, context.request));
    context.state.names_are_keys = qualified.is_none();
    let qualified = qualified?;
    context.batch.unfinished.is_qualified = true;
    let request = &qualified.first();
    let invocation = Invocation { request, slot: Slot::of_key(request.arg(1)), resume_at };
    let flow = dispatch(server, client, context.state, invocation, now, context.batch);
    context.batch.unfinished.is_qualified = false;
    if matches!(flow, Flow::Resume(_)) {
        context.batch.unfinished.qualified = Some(Box::new(qualified));
    }
    Some(flow)
}

/// Refuses a request that matches no command in the table.
#[cold]
#[inline(never)]
fn dispatch_unknown(
    error: CommandError,
    server: &Server,
    state: &mut SessionState,
    request: &Request<'_>,
    batch: &mut RequestBatch,
) -> Flow {
    // An HTTP request: some website may be attacking this node through a browser behind the firewall, and commands
    // would follow in the headers and the body.
    if is_http(request.arg(0)) {
        return Flow::Close;
    }
    // If Redis knows the command, it asks for the password first.
    let is_unsupported =
        matches!(error, CommandError::UnknownCommand { .. }) && Reason::of(request.arg(0)).is_redis_command();
    let error = match is_unsupported && connection::requires_auth(state) {
        true => CommandError::AuthenticationRequired,
        false => error,
    };
    reject(&error, None, server, state, request, batch)
}

/// Serves a command of a peer. It is neither timed nor shown to monitors.
#[inline(never)]
fn dispatch_peer_command(spec: &'static CommandSpec, context: &mut Context<'_>) -> Flow {
    context.serve(spec, |context| peer_commands::dispatch(context, spec))
}

/// Serves a command that is timed individually, continues from an earlier batch, or is shown to a monitor.
#[inline(never)]
fn dispatch_timed(spec: &'static CommandSpec, context: &mut Context<'_>) -> Flow {
    let Context { server, client, request, resume_at, .. } = *context;
    let is_first_part = resume_at == 0;
    // The destination of COPY may be in another database.
    if spec.id == CommandId::Copy
        && let Some(flow) = dispatch_qualified(spec, context)
    {
        return flow;
    }
    let takes_code = matches!(spec.id, CommandId::ScriptLoad | CommandId::FunctionLoad | CommandId::FunctionRestore);
    let may_be_long = takes_code || spec.id == CommandId::Capture;
    if spec.is_slow() && !may_be_long && request.frame_len() > SLOW_REQUEST_BYTES_MAX {
        return reject(&CommandError::TooLong(spec.name), Some(spec), server, context.state, request, context.batch);
    }
    let is_monitored = server.metrics.monitors.any();
    if is_monitored && let Err(error) = monitor::check_allowed(context.state, spec) {
        return reject(&error, Some(spec), server, context.state, request, context.batch);
    }

    let began = Instant::now();
    let pending_before = context.batch.reply_count();
    let flow = context.serve(spec, |context| {
        let flow = if context.is_notified_write(spec) {
            context.write_by_updates(spec)?
        } else if client::tracked_commands::is_reported_read(context, spec) {
            client::tracked_commands::read_with_report(context, spec)
        } else {
            context.run(spec)?
        };
        if audit::is_logged(spec.id) && flow != Flow::Barrier {
            audit::log_command(client, spec, request);
        }
        Ok(if flow == Flow::Next && spec.is_slow() { Flow::EndBatch } else { flow })
    });
    let batch = &mut *context.batch;
    if is_monitored && is_first_part && flow != Flow::Barrier {
        monitor::broadcast(server, client, spec, request);
    }

    // A command whose reply is still pending enters the slow log with its batch, and any other one now.
    let elapsed = began.elapsed();
    match record_time(&flow, Some(elapsed), batch) {
        Some(took) if is_first_part && batch.reply_count() > pending_before => batch.timer.time_of_pending += took,
        Some(took) => {
            let times =
                if is_first_part { PhaseTimes::default() } else { std::mem::take(&mut batch.timer.unfinished_waits) };
            if server.metrics.slow_log.is_slow(took) {
                let phases = Some(&PhaseTimer { times, ..PhaseTimer::new(began, None) });
                let served = Served { spec, request, database: None, others: 0, took, phases };
                slowlog::log_slow(server, client, context.state, served);
                batch.timer.exclude_up_to(request.frame_len());
            }
        }
        None => {}
    }
    if flow == Flow::Next && batch.timer.ends_turn(elapsed) { Flow::EndBatch } else { flow }
}

/// Records the time of a command that was timed individually or is not finished yet. Returns the time of a finished one
/// that was timed.
#[inline(never)]
fn record_time(flow: &Flow, elapsed: Option<Duration>, batch: &mut RequestBatch) -> Option<Duration> {
    match flow {
        Flow::Barrier | Flow::Hold(_) | Flow::Defer(_) | Flow::Block(_) | Flow::Wait(_) | Flow::Sync => {
            batch.timer.discard_last();
        }
        Flow::Resume(_) => batch.timer.suspend(elapsed.unwrap_or_default()),
        Flow::Next | Flow::Tentative | Flow::EndBatch | Flow::Close => {
            return elapsed.map(|own| batch.timer.end_timed(own));
        }
    }
    None
}

/// Counts a command whose reply, at `reply_at`, is an error.
#[cold]
#[inline(never)]
fn count_error(spec: &'static CommandSpec, server: &Server, batch: &mut RequestBatch, reply_at: usize) {
    batch.timer.pressure.note_error(Some(spec), error_code(&batch.out[reply_at..]));
    server.metrics.add_failure(spec.id, error_code(&batch.out[reply_at..]));
}

/// Whether `word` begins a line that only an HTTP client sends. Redis checks the same words. (`GET` is a command here.)
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"POST") || word.eq_ignore_ascii_case(b"Host:")
}

/// Replies with an error to a command that is not executed at all; `spec` is its description, if there is one. A
/// transaction that it belongs to has failed.
#[cold]
#[inline(never)]
fn reject(
    error: &CommandError,
    spec: Option<&'static CommandSpec>,
    server: &Server,
    state: &mut SessionState,
    request: &Request<'_>,
    batch: &mut RequestBatch,
) -> Flow {
    let find_spec = |name| table::everything().find(|spec| spec.name == name);
    let spec = match error {
        CommandError::WrongArity(name) => find_spec(*name),
        _ => spec,
    };
    let text = error.to_string();

    // Libraries try subcommands of CLIENT on each new connection, to learn what the server has.
    if spec.is_none() && request.arg(0).eq_ignore_ascii_case(b"CLIENT") {
        server.metrics.errors.add_probe();
    } else {
        server.metrics.add_rejection(spec.map(|spec| spec.id), text.as_bytes());
        batch.timer.pressure.note_error(spec, error_code(text.as_bytes()));
    }
    batch.timer.exclude_up_to(request.frame_len());
    match state.fail_transaction(error) {
        Some(error) => reply_error(&error, batch),
        None => reply_error(error, batch),
    }
}

/// Replies with an error; the connection stays open.
fn reply_error(error: &CommandError, batch: &mut RequestBatch) -> Flow {
    reply::error(&mut batch.out, &error.to_string());
    Flow::Next
}

impl Context<'_> {
    /// Serves the command by `serve`, and counts it if its reply is an error.
    #[inline]
    fn serve(
        &mut self,
        spec: &'static CommandSpec,
        serve: impl FnOnce(&mut Self) -> Result<Flow, CommandError>,
    ) -> Flow {
        self.state.last_command = Some(spec.id);
        self.batch.timer.begin(spec);
        let reply_at = self.batch.out.len();
        let flow = match serve(self) {
            Ok(flow) => flow,
            Err(error) => reply_error(&error, self.batch),
        };
        if self.batch.out.get(reply_at) == Some(&b'-') {
            count_error(spec, self.server, self.batch, reply_at);
        }
        flow
    }

    /// Calls the code that serves the command. It is not inlined, so that the code around it fits into the session's loop.
    #[inline(never)]
    pub(crate) fn run(&mut self, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
        use CommandId as Id;
        match spec.id {
            Id::Get => Ok(self.read(ReadQuery::Value)),
            Id::Set => self.write(spec),
            Id::SetEx => self.write_expiring(spec, ExpiryUnit::Ex),
            Id::PSetEx => self.write_expiring(spec, ExpiryUnit::Px),
            Id::GetEx if self.request.len() == 2 => Ok(self.read(ReadQuery::Value)),
            Id::BitField | Id::BitFieldRo => self.bitfield(spec),
            Id::Lcs => self.lcs(spec),
            Id::MSetNx => self.write_many_if_absent(spec),
            Id::MGet => Ok(self.read_many()),
            Id::MSet => self.write_many(spec),
            Id::Del | Id::Unlink => self.delete(spec),
            Id::Exists => Ok(self.count_existing()),
            Id::Touch => Ok(objects::touch(self)),
            Id::Rename | Id::RenameNx | Id::Copy => self.move_key(spec),
            Id::DbSize => Ok(scan::count_keys()),
            Id::Scan => scan::scan(self),
            Id::Keys => scan::keys(self),
            Id::RandomKey => Ok(scan::random_key()),
            Id::Wait => wait::parse(self),
            Id::FlushAll | Id::FlushDb => databases::flush(self),
            Id::Ping => connection::ping(self),
            Id::Ready => Ok(ready::ready(self)),
            Id::Role => Ok(crate::admin::sentinel::role(self)),
            Id::Echo => connection::echo(self),
            Id::Hello => connection::hello(self),
            Id::Auth => connection::auth(self),
            Id::Select => self.select(),
            Id::Quit => connection::quit(self),
            Id::Reset => connection::reset(self),
            Id::Multi => self.multi(),
            Id::Exec => self.exec(),
            Id::Eval | Id::EvalSha | Id::EvalRo | Id::EvalShaRo | Id::FCall | Id::FCallRo => self.eval(spec),
            Id::ScriptExists => Ok(self.script_exists()),
            Id::ScriptFlush => self.script_flush(),
            Id::ScriptKill | Id::FunctionKill => self.script_kill(),
            Id::ScriptLoad => self.script_load(),
            Id::ScriptShow => Ok(self.script_show()),
            Id::Discard => self.discard(),
            Id::Watch => self.watch(),
            Id::Unwatch => Ok(self.unwatch()),
            Id::ReadOnly => cluster::set_read_only(self, true),
            Id::ReadWrite => cluster::set_read_only(self, false),
            Id::ClientId => client::commands::id(self),
            Id::ClientGetName => client::commands::get_name(self),
            Id::ClientSetName => client::commands::set_name(self),
            Id::ClientSetInfo => client::commands::set_info(self),
            Id::ClientInfo => client::commands::info(self),
            Id::ClientList => client::commands::list(self),
            Id::ClientKill => client::commands::kill(self),
            Id::ClientNoEvict => client::commands::no_evict(self),
            Id::ClientView => crate::admin::client::view::view(self),
            Id::ClientNoTouch => client::commands::no_touch(self),
            Id::Time => config_get::time(self),
            Id::ClientCaching => tracking::caching(self),
            Id::ClientGetRedir => Ok(tracking::redirection(self)),
            Id::ClientPause => control::pause(self),
            Id::ClientReply => control::reply_mode(self),
            Id::ClientTracking => tracking::tracking(self),
            Id::ClientTrackingInfo => Ok(tracking::tracking_info(self)),
            Id::ClientUnblock => control::unblock(self),
            Id::ClientUnpause => control::unpause(self),
            Id::Quorum => control::quorum(self),
            Id::CommandInfo => Ok(self.command_info()),
            Id::WaitAof => wait::parse_durable(self),
            Id::ObjectIdleTime => objects::idle_time(self, spec),
            Id::ObjectFreq => objects::frequency(self, spec),
            Id::Move => databases::serve_move(self, spec),
            Id::Restore => upload::serve_restore(self, spec),
            id if id.is_new() => {
                check_release(self.server, spec).and_then(|()| self.update(spec).expect("it has a handler"))
            }
            _ if let Some(blocking) = spec.blocking => self.block(spec, blocking),
            _ if let Some(parse) = spec.read => self.read_one(spec, parse),
            _ if spec.counts_lookup => self.read_and_write(spec),
            _ if spec.flags.contains(Flags::PUBSUB) => pubsub::dispatch(self, spec),
            _ => self.update(spec).unwrap_or_else(|| self.run_admin(spec)),
        }
    }

    /// Calls the code that serves a command for operators. These stand apart to keep the frame of [`Self::run`] small.
    #[inline(never)]
    fn run_admin(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        use CommandId as Id;
        match spec.id {
            Id::AclCat => acl::commands::categories(self),
            Id::AclDelUser => acl::edits::delete_users(self),
            Id::AclDryRun => acl::commands::dry_run(self),
            Id::AclGenPass => acl::commands::generate_password(self),
            Id::AclGetUser => acl::commands::get_user(self),
            Id::AclList => acl::commands::list(self),
            Id::AclLog => acl::commands::log(self),
            Id::AclSave => acl::commands::save(self),
            Id::AclSetUser => acl::edits::set_user(self),
            Id::AclUsers => acl::commands::users(self),
            Id::AclWhoAmI => acl::commands::who_am_i(self),
            Id::BgRewriteAof => persistence::rewrite_log(self),
            Id::BgSave => persistence::background_save(self),
            Id::Capture => capture::capture(self),
            Id::ClusterCancel => membership::cancel(self),
            Id::ClusterCountKeysInSlot => cluster::count_keys_in_slot(self),
            Id::ClusterGetKeysInSlot => cluster::get_keys_in_slot(self),
            Id::ClusterInfo => cluster::info(self),
            Id::ClusterJoin => membership::join(self),
            Id::ClusterKeySlot => cluster::key_slot(self),
            Id::ClusterLeave => membership::leave(self),
            Id::ClusterLinks => cluster::links(self),
            Id::ClusterMyId => cluster::my_id(self),
            Id::ClusterMyShardId => cluster::my_shard_id(self),
            Id::ClusterNodes => cluster::nodes(self),
            Id::ClusterProgress => membership::progress(self),
            Id::ClusterRecover => membership::recover(self),
            Id::ClusterReplicas => cluster::replicas(self),
            Id::ClusterSet => membership::set(self),
            Id::ClusterShards => cluster::shards(self),
            Id::ClusterSlots => cluster::slots(self),
            Id::ClusterTags => membership::tags(self),
            Id::ConfigGet => config_get::get(self),
            Id::ConfigResetStat => {
                info::reset_expired_keys(self);
                config_get::reset_statistics(self)
            }
            Id::ConfigRewrite => config_set::rewrite(self),
            Id::ConfigSet => config_set::set(self),
            Id::FunctionDelete => Ok(functions::delete(self)),
            Id::FunctionDump => Ok(functions::dump()),
            Id::FunctionFlush => functions::flush(self),
            Id::FunctionList => functions::list(self),
            Id::FunctionLoad => functions::load(self),
            Id::FunctionRestore => functions::restore(self),
            Id::FunctionStats => Ok(functions::stats()),
            Id::Info => info::info(self),
            Id::LastSave => Ok(persistence::last_save(self)),
            Id::LatencyHistogram => latency::histogram(self),
            Id::LatencyLatest => Ok(latency::latest(self)),
            Id::LatencyHistory => Ok(latency::history(self)),
            Id::LatencyReset => Ok(latency::reset(self)),
            Id::MemoryStats => Ok(info::memory_stats(self)),
            Id::ModuleList => Ok(info::modules(self)),
            Id::Monitor => Ok(monitor::monitor(self)),
            Id::ReplConf => sync::configure(self),
            Id::Save => persistence::save(self),
            Id::Shutdown => control::shutdown(self),
            Id::SlowLogGet => slowlog::get(self),
            Id::SlowLogLen => Ok(slowlog::len(self)),
            Id::SlowLogReset => Ok(slowlog::reset(self)),
            Id::Sync => sync::sync(self),
            _ if spec.group == Group::Search => search::dispatch(self, spec.id),
            // COMMAND and HELP need only the command table.
            _ => self.introspect(spec.id),
        }
    }

    /// Serves an update that replies with the key's previous value. If it completes during dispatch, it is counted here
    /// as a hit or miss.
    fn read_and_write(&mut self, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
        let reply_at = self.batch.out.len();
        let flow = self.update(spec).expect("it has a rule")?;
        self.batch.timer.add_lookup_from_reply(&self.batch.out[reply_at..]);
        Ok(flow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn slow_commands_end_the_batch() {
        let mut bench = TestBench::three_nodes();
        for request in
            ["INFO", "COMMAND", "COMMAND DOCS", "CONFIG GET *", "CLIENT LIST", "CLUSTER SLOTS", "CLUSTER NODES"]
        {
            assert_eq!(bench.ask_with_flow(request).1, Flow::EndBatch, "{request}");
        }
        for request in ["PING", "ECHO x", "SELECT 0", "HELLO 3", "TIME"] {
            assert_eq!(bench.ask_with_flow(request).1, Flow::Next, "{request}");
        }
    }

    #[test]
    fn slow_commands_that_are_too_long_are_refused() {
        let mut bench = TestBench::single_node();
        // An inline command could not be that long.
        let array = |words: &str, long: usize| {
            let words: Vec<String> = words.split(' ').map(|word| word.replace('~', &"x".repeat(long))).collect();
            let bulks: Vec<String> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            format!("*{}\r\n{}", words.len(), bulks.concat())
        };
        for request in ["CONFIG GET *[~", "COMMAND LIST FILTERBY PATTERN *[~", "CLIENT LIST ID ~"] {
            let answer = bench.ask(&array(request, SLOW_REQUEST_BYTES_MAX - 200));
            assert!(!answer.contains("too long"), "{request}: {answer}");
            let answer = bench.ask(&array(request, SLOW_REQUEST_BYTES_MAX));
            assert!(answer.ends_with("command is too long: at most 65536 bytes\r\n"), "{request}: {answer}");
        }
        assert_eq!(bench.ask(&array("STRLEN ~", SLOW_REQUEST_BYTES_MAX)), ":0\r\n");
        assert!(bench.ask(&array("ECHO ~", SLOW_REQUEST_BYTES_MAX)).len() > SLOW_REQUEST_BYTES_MAX);
    }

    #[test]
    fn http_clients_are_disconnected_before_their_body_is_read() {
        let mut bench = TestBench::single_node();
        for line in ["POST / HTTP/1.1", "Host: localhost:6379", "host: x"] {
            assert_eq!(bench.ask_with_flow(line), (String::new(), Flow::Close), "{line}");
        }
        assert_eq!(bench.ask_with_flow("HOST x").1, Flow::Next);
    }

    #[test]
    fn command_info_spreads_many_names_over_several_batches() {
        let mut bench = TestBench::single_node();
        let few = bench.ask("COMMAND INFO get nosuch GET");
        assert!(few.starts_with("*3\r\n*10\r\n$3\r\nget\r\n") && few.contains("$-1\r\n*10\r\n"), "{few}");
        let entry = bench.ask("COMMAND INFO get").len() - "*1\r\n".len();
        let (share, flow) = bench.ask_with_flow(&format!("COMMAND INFO{}", " get".repeat(1000)));
        let Flow::Resume(next) = flow else { panic!("{flow:?}") };
        assert_eq!(share.len(), "*1000\r\n".len() + (next - 2) * entry);
        assert_eq!(bench.ask("COMMAND INFO"), bench.ask("COMMAND"));
    }
}
