//! CLUSTER JOIN, LEAVE, SET, TAGS, RECOVER, CANCEL and PROGRESS: changes of the members and the settings. Each replies as soon as the
//! members have agreed to carry the change out.
//!
//! A request that has the effect of another command needs the permission for that command, too.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::config::{Assignment, SECRET_BYTES_MAX, check_announced, check_name};
use ringkv_base::hash_tags::RuleChange;
use ringkv_base::topology::{ChangeOptions, ChangeRequest, NewMember, Setting, TopologyFile, join_proof};
use ringkv_cluster::node::membership::{PAUSE_DEFAULT, Proposer, TagRequest, describe_tags, tag_advice};
use subtle::ConstantTimeEq;

use crate::admin::acl;
use crate::admin::config::cluster_settings;
use crate::admin::config::settings_trial::Trial;
use crate::catalog::spec::CommandId;
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

/// `CLUSTER JOIN name address [TLS address] [REPLACE member] [ZONE zone] [MAXMEMORY bytes] [COLDBYTESMAX bytes]
/// [CONFIGURED | WITHSECRET] [SECRETPROOF proof] [ANYWAY]`: replies with what the new node needs to start. It says whether it has the
/// file of the cluster, or only its secret.
pub(crate) fn join(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let mut words = words(context)?.into_iter();
    let (name, address) = words.next().zip(words.next()).ok_or(CommandError::Syntax)?;
    let (mut member, mut is_configured) = (NewMember { name, address, ..NewMember::default() }, false);
    let (mut options, mut has_secret, mut proof) = (ChangeOptions::default(), false, None);
    while let Some(option) = words.next() {
        match option.to_ascii_uppercase().as_str() {
            "TLS" => member.tls_address = Some(words.next().ok_or(CommandError::Syntax)?),
            "REPLACE" => member.replaces = Some(words.next().ok_or(CommandError::Syntax)?),
            "ZONE" => member.zone = Some(words.next().ok_or(CommandError::Syntax)?),
            "MAXMEMORY" => member.maxmemory = number(&words.next().ok_or(CommandError::Syntax)?)?,
            "COLDBYTESMAX" => member.cold_bytes_max = number(&words.next().ok_or(CommandError::Syntax)?)?,
            "ANYWAY" => options.is_forced = true,
            "WITHSECRET" => has_secret = true,
            "SECRETPROOF" => proof = Some(words.next().ok_or(CommandError::Syntax)?),
            "CONFIGURED" => is_configured = true,
            _ => return Err(CommandError::Syntax),
        }
    }
    member.zone.iter().chain([&member.name]).try_for_each(|name| check_name(name)).map_err(invalid)?;
    member
        .tls_address
        .iter()
        .chain([&member.address])
        .try_for_each(|address| check_announced(address))
        .map_err(invalid)?;
    // No secret keeps this client from acting as the new member, which is bound by no user's rules.
    if acl::needs_dialback(context.server) {
        acl::require(context, CommandId::AclSetUser)?;
    }
    if member.replaces.is_some() {
        require_removal(context)?;
    }
    let (config, settings) = (&context.server.replica.config, &context.server.settings);
    if !is_configured && !config.users.is_empty() {
        return Err(invalid("this cluster has users; start the new node with --config and their file"));
    }
    if !is_configured && !has_secret && config.secret != settings.requirepass {
        return Err(invalid("this cluster has a secret; start the new node with --secret-file or --config"));
    }
    let expected = join_proof(config.secret.as_ref(), &member.name, &member.address);
    if proof.is_some_and(|proof| proof.as_bytes().ct_ne(expected.as_bytes()).into()) {
        return Err(invalid(match config.secret {
            None => {
                "this cluster has no secret; start the new node without a secret and without `requirepass`, which serves as one"
            }
            Some(_) => {
                "the cluster secret differs; give the new node the members' secret with --secret-file, or their `requirepass` if they have no other"
            }
        }));
    }
    if settings.tls_replication && member.tls_address.is_none() {
        return Err(CommandError::text("ERR the nodes of this cluster use TLS; start the new node with --tls-port"));
    }
    request(context, ChangeRequest::Join(member), options)
}

/// `CLUSTER LEAVE name [name ...] [DRAIN seconds] [ANYWAY]`.
pub(crate) fn leave(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let state = context.server.node.membership.state();
    let (mut words, mut names, mut options) = (words(context)?.into_iter(), Vec::new(), ChangeOptions::default());
    while let Some(word) = words.next() {
        let may_be_option = !names.is_empty() && state.named(&word).is_none();
        match word.to_ascii_uppercase().as_str() {
            "DRAIN" if may_be_option => {
                options.drain_seconds = Some(number(&words.next().ok_or(CommandError::Syntax)?)?);
            }
            "ANYWAY" if may_be_option => options.is_forced = true,
            _ => names.push(word),
        }
    }
    require_removal(context)?;
    request(context, ChangeRequest::Leave(names), options)
}

/// `CLUSTER SET setting value [setting value ...] [ANYWAY]`, where a pair may be `RESET setting`. If the members
/// refuse a setting on which they have to agree, the other settings stay as they are, too. ANYWAY allows values that cost
/// a node most of its keys or clients.
pub(crate) fn set(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words = words(context)?;
    let (pairs, is_forced) = match words.as_chunks() {
        (pairs, []) => (pairs, false),
        (pairs, [last]) if last.eq_ignore_ascii_case("ANYWAY") => (pairs, true),
        _ => return Err(CommandError::Syntax),
    };
    let mut assignments = Vec::new();
    let mut agreed = Vec::new();
    for [name, value] in pairs {
        match Assignment::parse(name, value).map_err(invalid)? {
            Some(assignment) => assignments.push(assignment),
            None => agreed.push(Setting::parse(name, value).map_err(invalid)?),
        }
    }
    if !assignments.is_empty() {
        acl::require(context, CommandId::ConfigSet)?;
    }
    // Whoever knows the secret is bound by no user's rules.
    if agreed.iter().any(|setting| matches!(setting, Setting::Secret(_))) {
        acl::require(context, CommandId::AclSetUser)?;
    }
    let options = ChangeOptions { is_forced, drain_seconds: None };
    if assignments.is_empty() {
        return request(context, ChangeRequest::Set(agreed), options);
    }
    let trial = (!is_forced).then(|| Trial::of(&assignments).run(context.server));
    let assigning = cluster_settings::set(context.server, assignments).map_err(invalid)?;
    let agreement = (!agreed.is_empty()).then(|| propose(context, ChangeRequest::Set(agreed), options)).transpose()?;
    let steps = async move {
        if let Some(trial) = trial {
            trial.await?;
        }
        if let Some(agreement) = agreement {
            agreement.await?;
        }
        Ok::<_, String>(assigning.await)
    };
    Ok(Flow::task(async move { steps.await.unwrap_or_else(|error| reply::encoded_error(&error)) }))
}

/// `CLUSTER TAGS [ADD rule | DROP tag ...] [MAXPAUSE seconds] [DRYRUN] [ANYWAY]`: replies with what the change does. Without
/// one it lists the rules, and `ADVICE` names the rules that would help.
pub(crate) fn tags(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let mut request = TagRequest { changes: Vec::new(), pause_max: PAUSE_DEFAULT, options: ChangeOptions::default() };
    let (mut words, mut is_dry_run, mut wants_advice) = (words(context)?.into_iter(), false, false);
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or(CommandError::Syntax);
        match option.to_ascii_uppercase().as_str() {
            "ADD" => request.changes.push(RuleChange::add(&value()?)),
            "DROP" => request.changes.push(RuleChange::Drop(value()?)),
            "MAXPAUSE" => request.pause_max = Duration::from_secs(number(&value()?)?),
            "DRYRUN" => is_dry_run = true,
            "ANYWAY" => request.options.is_forced = true,
            "ADVICE" if context.request.len() == 3 => wants_advice = true,
            _ => return Err(CommandError::Syntax),
        }
    }
    let agreement = (!request.changes.is_empty())
        .then(|| propose(context, ChangeRequest::Tags(request.changes.clone()), request.options))
        .transpose()?;
    let coordinator = Arc::clone(&context.server.coordinator);
    let steps = async move {
        let topology = &*coordinator.replica.topology;
        let lines = match agreement {
            None if wants_advice => Vec::from_iter(tag_advice(&coordinator.replica).await),
            None => describe_tags(&topology.tagging.rules, topology),
            Some(agreement) => {
                let lines = request.check(Proposer { node: &coordinator.node, peers: &*coordinator.peers }).await?;
                if !is_dry_run {
                    agreement.await?;
                }
                lines
            }
        };
        let mut out = Vec::new();
        reply::bulk(&mut out, lines.join("\n").as_bytes());
        Ok::<Bytes, String>(out.into())
    };
    Ok(Flow::task(async move { steps.await.unwrap_or_else(|error| reply::encoded_error(&error)) }))
}

/// `CLUSTER RECOVER name [name ...] [DRYRUN]`. A dry run replies with what would be lost, and changes nothing.
pub(crate) fn recover(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let mut names = words(context)?;
    if names.len() == 1 || names.pop_if(|last| last.eq_ignore_ascii_case("DRYRUN")).is_none() {
        require_removal(context)?;
        return request(context, ChangeRequest::Recover(names), ChangeOptions::default());
    }
    let coordinator = &context.server.coordinator;
    let outcome =
        Proposer { node: &coordinator.node, peers: &*coordinator.peers }.preview(&ChangeRequest::Recover(names));
    reply::bulk(&mut context.batch.out, outcome.map_err(CommandError::text)?.as_bytes());
    Ok(Flow::Next)
}

/// `CLUSTER CANCEL`.
pub(crate) fn cancel(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let state = context.server.node.membership.state();
    if state.change.is_none() && !state.was_cancelled {
        return Err(CommandError::text("ERR no change is under way"));
    }
    request(context, ChangeRequest::Cancel, ChangeOptions::default())
}

/// `CLUSTER PROGRESS`.
#[expect(clippy::unnecessary_wraps, reason = "all commands have one signature")]
pub(crate) fn progress(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let coordinator = Arc::clone(&context.server.coordinator);
    Ok(Flow::task(async move {
        let mut out = Vec::new();
        reply::bulk(
            &mut out,
            Proposer { node: &coordinator.node, peers: &*coordinator.peers }.describe().await.as_bytes(),
        );
        out
    }))
}

/// Fails unless the user may remove a member, which also ends its process.
fn require_removal(context: &mut Context<'_>) -> Result<(), CommandError> {
    acl::require(context, CommandId::ClusterLeave)?;
    acl::require(context, CommandId::Shutdown)
}

/// The arguments of the subcommand. Errors repeat them, so they must be short and printable.
fn words(context: &Context<'_>) -> Result<Vec<String>, CommandError> {
    let is_plain = |word: &&str| word.len() <= SECRET_BYTES_MAX && !word.contains(char::is_control);
    let text = |word| str::from_utf8(word).ok().filter(is_plain).map(String::from).ok_or(CommandError::Syntax);
    context.request.args().skip(2).map(text).collect()
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, CommandError> {
    word.parse().map_err(|_| CommandError::NotAnInteger)
}

fn invalid(reason: impl std::fmt::Display) -> CommandError {
    CommandError::text(format!("ERR {reason}"))
}

fn request(context: &Context<'_>, request: ChangeRequest, options: ChangeOptions) -> Result<Flow, CommandError> {
    let agreement = propose(context, request, options)?;
    Ok(Flow::task(async move { agreement.await.unwrap_or_else(|error| reply::encoded_error(&error)) }))
}

/// The future has the members agree on `request`, and ends with the reply or with the text of an error.
fn propose(
    context: &Context<'_>,
    request: ChangeRequest,
    options: ChangeOptions,
) -> Result<impl Future<Output = Result<Bytes, String>> + use<>, CommandError> {
    let (coordinator, reached_at) = (Arc::clone(&context.server.coordinator), reached_at(context));
    // It would come back in epoch 0 and acknowledge writes alone.
    if coordinator.replica.config.replication_factor == 1 && coordinator.node.persistence.disk().is_none() {
        return Err(CommandError::text(
            "ERR a cluster that began with one copy of each key can change only if its nodes have directories",
        ));
    }
    Ok(async move {
        let proposer = Proposer { node: &coordinator.node, peers: &*coordinator.peers };
        let state = proposer.request(&request, options, reached_at).await?;
        let mut out = Vec::new();
        if let ChangeRequest::Join(new) = &request {
            let number = state.named(&new.name).expect("it has joined").number();
            let file = TopologyFile::new(coordinator.replica.config.first(), number, Arc::unwrap_or_clone(state));
            reply::bulk(&mut out, &serde_json::to_vec(&file).expect("it consists of numbers, strings and lists"));
        } else {
            reply::ok(&mut out);
        }
        Ok(out.into())
    })
}

/// The addresses of a single node that binds all addresses of its machine, or a free port: as this client has reached it.
fn reached_at(context: &Context<'_>) -> Option<(String, Option<String>)> {
    let server = context.server;
    check_announced(server.replica.config.nodes[0].announced()).err()?;
    let host = context.client.local_address.parse::<SocketAddr>().ok()?.ip().to_canonical();
    let at = |port| SocketAddr::new(host, port).to_string();
    Some((at(server.port), server.settings.tls_port.map(at)))
}
