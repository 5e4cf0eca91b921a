//! CLIENT TRACKING and the commands around it. The table is [`crate::pubsub::Tracking`].
//!
//! A tracking client is a subscriber, perhaps without subscriptions, so its commands take the dispatcher's restricted
//! path and those of others cost nothing more.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::command::catalog::frame::{array, bulk, bulk_copy, integer, map, set};
use crate::command::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::command::catalog::table;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::pubsub;
use crate::command::server::Server;
use crate::pubsub::{Tracker, Tracking};

use super::remote_tracking;
use super::state::SessionState;
use super::tracking_options::{TrackingMode, TrackingOptions};

/// The most prefixes of one client. Each write is compared with all.
const PREFIXES_MAX: usize = 1024;

impl SessionState {
    pub(crate) fn tracking(&mut self) -> Option<&mut TrackingOptions> {
        self.subscriber.as_mut()?.tracking.as_mut()
    }
}

/// Notes the keys that a command of a tracking client reads, and has it served.
pub(crate) fn serve(
    context: &mut Context<'_>,
    spec: &CommandSpec,
    serve: impl FnOnce(&mut Context<'_>) -> Flow,
) -> Flow {
    let Some(&mut TrackingOptions { mode, no_loop, has_exception, .. }) = context.state.tracking() else {
        return serve(context);
    };
    let Context { server, client, request, resume_at, .. } = *context;
    let tracking = &server.replica.store.observers().tracking;
    let add_keys = |args: &[&[u8]]| {
        if let Ok(spec) = table::resolve(args.iter().copied())
            && (spec.flags.contains(Flags::READONLY) || spec.flags.contains(Flags::COUNTED_KEYS))
        {
            spec.keys_with_access(args).for_each(|(position, _)| tracking.add_reader(client.id, args[position]));
        }
    };
    let is_tracked =
        resume_at == 0 && mode != TrackingMode::Broadcast && has_exception == (mode == TrackingMode::OptIn);
    match &context.state.transaction {
        Some(transaction) if is_tracked && spec.id == CommandId::Exec => {
            transaction.commands().for_each(|args| add_keys(&args));
        }
        None if is_tracked => add_keys(&request.args().collect::<SmallVec<[&[u8]; 8]>>()),
        _ => {}
    }
    let written = match spec.id {
        CommandId::Set => Some((request.arg(1), request.arg(2))),
        CommandId::SetEx | CommandId::PSetEx => Some((request.arg(1), request.arg(3))),
        _ => None,
    };
    if no_loop {
        tracking.expect_write(client.id, written);
    }
    // A transaction or a script may read a key after it has written it. Its write takes the key out of the table, so the
    // client has to be told.
    let may_read_own = is_tracked && (spec.id == CommandId::Exec || spec.flags.contains(Flags::COUNTED_KEYS));
    let flow =
        if no_loop && !may_read_own { Tracking::without_loop(client.id, || serve(context)) } else { serve(context) };
    let keeps_exception =
        flow == Flow::Barrier || context.state.transaction.is_some() || spec.name.starts_with("client|");
    if let Some(options) = context.state.tracking() {
        options.has_exception &= keeps_exception;
    }
    flow
}

/// CLIENT TRACKING ON|OFF \[REDIRECT id\] \[PREFIX prefix ...\] \[BCAST\] \[OPTIN\] \[OPTOUT\] \[NOLOOP\].
pub(crate) fn tracking(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let Context { server, client, request, .. } = *context;
    let (mut options, modes) = parse_options(server, request.args().skip(3))?;
    let observers = server.replica.store.observers();
    match request.arg(2).to_ascii_lowercase().as_slice() {
        b"on" => {
            remote_tracking::check_release(server)?;
            options.combine(&modes, context.state.tracking().as_deref())?;
            let mut subscriber = pubsub::take_subscriber(context);
            let (feed, redirect, prefixes) = (Arc::clone(&subscriber.feed), options.redirect, options.prefixes.clone());
            observers.add_tracker(client.id, Tracker { feed, redirect, prefixes });
            subscriber.tracking = Some(options);
            context.state.subscriber = Some(Box::new(subscriber));
            return Ok(remote_tracking::confirm(context));
        }
        b"off" => {
            observers.remove_tracker(client.id);
            if let Some(subscriber) = &mut context.state.subscriber {
                subscriber.tracking = None;
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(context.ok())
}

/// The options, and all modes that are named.
fn parse_options<'a>(
    server: &Server,
    mut words: impl Iterator<Item = &'a [u8]>,
) -> Result<(TrackingOptions, Vec<TrackingMode>), CommandError> {
    let (mut options, mut modes) = (TrackingOptions::default(), Vec::new());
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(CommandError::Syntax);
        match word.to_ascii_lowercase().as_slice() {
            b"bcast" => modes.push(TrackingMode::Broadcast),
            b"optin" => modes.push(TrackingMode::OptIn),
            b"optout" => modes.push(TrackingMode::OptOut),
            b"noloop" => options.no_loop = true,
            b"prefix" => options.prefixes.extend([Bytes::copy_from_slice(value()?)]),
            b"redirect" => {
                let id = parse_i64(value()?).ok_or(CommandError::NotAnInteger)?.cast_unsigned();
                if options.redirect.replace(id).is_some() {
                    return Err(CommandError::text("ERR A client can only redirect to a single other client"));
                }
                if !server.clients.all().iter().any(|client| client.id == id) {
                    return Err(CommandError::text("ERR The client ID you want redirect to does not exist"));
                }
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok((options, modes))
}

impl TrackingOptions {
    /// Checks that the named modes fit each other and the options `before`, whose prefixes stay.
    fn combine(&mut self, modes: &[TrackingMode], before: Option<&Self>) -> Result<(), CommandError> {
        let refuse = |why: &str| Err(CommandError::text(format!("ERR {why}")));
        let refuse_switch = |what: &str| {
            refuse(&format!(
                "You can't switch {what} before disabling tracking for this client, and then re-enabling it with a different mode."
            ))
        };
        let is_broadcast = modes.contains(&TrackingMode::Broadcast);
        self.mode = modes.first().copied().unwrap_or_default();
        if !is_broadcast && !self.prefixes.is_empty() {
            return refuse("PREFIX option requires BCAST mode to be enabled");
        }
        if before.is_some_and(|before| (before.mode == TrackingMode::Broadcast) != is_broadcast) {
            return refuse_switch("BCAST mode on/off");
        }
        if modes.iter().any(|&mode| mode != self.mode) {
            return refuse(if is_broadcast {
                "OPTIN and OPTOUT are not compatible with BCAST"
            } else {
                "You can't specify both OPTIN mode and OPTOUT mode"
            });
        }
        if before.is_some_and(|before| {
            matches!(
                (before.mode, self.mode),
                (TrackingMode::OptIn, TrackingMode::OptOut) | (TrackingMode::OptOut, TrackingMode::OptIn)
            )
        }) {
            return refuse_switch("OPTIN/OPTOUT mode");
        }
        if is_broadcast && self.prefixes.is_empty() {
            self.prefixes.insert(Bytes::new());
        }
        self.prefixes.extend(before.iter().flat_map(|before| before.prefixes.iter().cloned()));
        if self.prefixes.len() > PREFIXES_MAX {
            return refuse(&format!("a client can track {PREFIXES_MAX} prefixes at most: use shorter ones"));
        }
        Ok(())
    }
}

/// CLIENT CACHING YES|NO.
pub(crate) fn caching(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let options = context.state.tracking().ok_or(CommandError::CachingWithoutTracking)?;
    let word = String::from_utf8_lossy(context.request.arg(2)).to_ascii_uppercase();
    let (mode, name) = match word.as_str() {
        "YES" => (TrackingMode::OptIn, "OPTIN"),
        "NO" => (TrackingMode::OptOut, "OPTOUT"),
        _ => return Err(CommandError::Syntax),
    };
    if options.mode != mode {
        return Err(CommandError::text(format!(
            "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
        )));
    }
    options.has_exception = true;
    Ok(context.ok())
}

/// CLIENT TRACKINGINFO.
pub(crate) fn tracking_info(context: &mut Context<'_>) -> Flow {
    let redirect = redirect_of(context.state);
    let (mut flags, mut prefixes) = (vec!["off"], Vec::new());
    if let Some(options) = context.state.tracking() {
        flags = match (options.mode, options.has_exception) {
            (TrackingMode::Reads, _) => vec!["on"],
            (TrackingMode::Broadcast, _) => vec!["on", "bcast"],
            (TrackingMode::OptIn, false) => vec!["on", "optin"],
            (TrackingMode::OptIn, true) => vec!["on", "optin", "caching-yes"],
            (TrackingMode::OptOut, false) => vec!["on", "optout"],
            (TrackingMode::OptOut, true) => vec!["on", "optout", "caching-no"],
        };
        flags.extend(options.no_loop.then_some("noloop"));
        prefixes.extend(options.prefixes.iter().map(|prefix| bulk_copy(prefix)));
    }
    context.frame(&map([
        ("flags", set(flags.into_iter().map(bulk))),
        ("redirect", integer(redirect)),
        ("prefixes", array(prefixes)),
    ]))
}

/// CLIENT GETREDIR.
pub(crate) fn redirection(context: &mut Context<'_>) -> Flow {
    let redirect = redirect_of(context.state);
    context.integer(redirect)
}

/// The client that gets the invalidations; 0 for the same one, -1 without tracking.
fn redirect_of(state: &mut SessionState) -> i64 {
    state.tracking().map_or(-1, |options| options.redirect.unwrap_or_default().cast_signed())
}
