//! CLIENT TRACKING and the commands around it. The table is [`ringkv_base::pubsub::Tracking`].

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::pubsub::{Redirect, Tracker};

use crate::catalog::frame::{array, bulk, bulk_copy, integer, map, set};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;
use crate::services::pubsub;

use super::registry::Client;
use super::state::SessionState;
use super::tracking_options::{TrackingMode, TrackingOptions};
use super::view::remote_node;
use super::{redirect, remote_tracking};

const NO_RECEIVER: &str = "ERR The client ID you want redirect to does not exist";

/// The most prefixes of one client. Each write is compared with all.
const PREFIXES_MAX: usize = 1024;

impl SessionState {
    pub(crate) fn tracking(&mut self) -> Option<&mut TrackingOptions> {
        self.subscriber.as_mut()?.tracking.as_mut()
    }
}

/// CLIENT TRACKING ON|OFF \[REDIRECT id\] \[PREFIX prefix ...\] \[BCAST\] \[OPTIN\] \[OPTOUT\] \[NOLOOP\].
pub(crate) fn tracking(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let Context { server, client, request, .. } = *context;
    let (mut options, modes) = parse_options(request.args().skip(3))?;
    let remote = options.redirect.and_then(|id| Some((id, remote_node(context, id)?)));
    let local =
        options.redirect.filter(|_| remote.is_none()).map(|id| redirect::local_feed(server, id).ok_or(NO_RECEIVER));
    let mut redirect = local.transpose().map_err(CommandError::text)?.as_ref().map(Redirect::local);
    match request.arg(2).to_ascii_lowercase().as_slice() {
        b"on" => {}
        b"off" => {
            server.replica.store.observers().remove_tracker(client.id);
            client.update_info(|client_info| client_info.redirect = None);
            if let Some(subscriber) = &mut context.state.subscriber {
                subscriber.tracking = None;
            }
            return Ok(context.ok());
        }
        _ => return Err(CommandError::Syntax),
    }
    options.combine(&modes, context.state.tracking().as_deref())?;
    Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
        infallible(async move {
            if let Some((id, node)) = remote {
                redirect = redirect::connect(server, client.id, id, node).await;
                if redirect.is_none() {
                    return reply::error(&mut batch.out, NO_RECEIVER);
                }
            }
            begin(server, client, state, options, redirect);
            if !remote_tracking::is_informed(server) {
                remote_tracking::renew_leases(server).await;
            }
            reply::ok(&mut batch.out);
        })
    }))
}

/// Starts the tracking of a client, or changes its options.
fn begin(
    server: &Server,
    client: &Client,
    state: &mut SessionState,
    options: TrackingOptions,
    redirect: Option<Redirect>,
) {
    let mut subscriber = pubsub::take_subscriber(server, client, state);
    let (feed, prefixes, no_loop) = (Arc::clone(&subscriber.feed), options.prefixes.clone(), options.no_loop);
    server.replica.store.observers().add_tracker(client.id, Tracker { feed, redirect, prefixes, no_loop });
    server.replica.store.observers().tracking.set_strict(client.id, state.is_strict());
    client.update_info(|client_info| client_info.redirect = Some(options.redirect.unwrap_or_default()));
    subscriber.tracking = Some(options);
    state.subscriber = Some(Box::new(subscriber));
}

/// The options, and all modes that are named.
fn parse_options<'a>(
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
        let is_broken = context.server.replica.store.observers().tracking.is_broken(context.client.id);
        flags.extend(is_broken.then_some("broken_redirect"));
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
