//! The commands that change users. Each edits the latest state of a user, in a turn of its node.

use ringkv_base::codec::reply;
use ringkv_base::config::Secret;

use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;
use crate::services::table_change::change_table;

use super::DEFAULT_USER;
use super::commands::quoting;
use super::former_password::{is_secret_a_password, retire};
use super::rule::{RuleSource, is_word, join_selectors};
use super::user::{Passwords, User};

/// ACL SETUSER: creates or changes a user by all of the rules, or by none.
pub(crate) fn set_user(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let name = context.request.arg(2).to_vec();
    if !is_word(&name) {
        return Err(CommandError::text("ERR Usernames can't contain spaces or null characters"));
    }
    let rules = join_selectors(context.request.args().skip(3))
        .map_err(|word| quoting("Unmatched parenthesis in acl selector starting at", word, "."))?;
    let added = rules.iter().rev().find_map(|rule| Secret::parse(str::from_utf8(rule.strip_prefix(b">")?).ok()?).ok());
    let source = RuleSource::Operator(context.server.users().pubsub_default());
    let apply_rules = move |mut user: User| {
        for rule in &rules {
            user.apply(rule, source)
                .map_err(|error| quoting("Error in ACL SETUSER modifier", rule, &format!(": {error}")))?;
        }
        Ok(user)
    };
    Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            match change_user(server, &name, added, apply_rules).await {
                Ok(()) => reply::ok(&mut batch.out),
                Err(error) => batch.push_encoded(&error),
            }
        })
    }))
}

/// ACL DELUSER: deletes users, which closes their connections, and replies how many there were.
pub(crate) fn delete_users(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let names: Vec<Vec<u8>> = context.request.args().skip(2).map(<[u8]>::to_vec).collect();
    if names.iter().any(|name| name == DEFAULT_USER) {
        return Err(CommandError::text("ERR The 'default' user cannot be removed"));
    }
    Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            let users = server.users();
            let delete = |version| {
                let mut count = 0;
                for name in &names {
                    if users.contains(name) {
                        users.change(name, version, |_| Ok(None))?;
                        count += 1;
                    } else {
                        users.renew(name, version);
                    }
                }
                Ok(count)
            };
            match change_table(&server.coordinator, users.clone(), delete).await {
                Ok(count) => reply::integer(&mut batch.out, count),
                Err(error) => batch.push_encoded(&error),
            }
        })
    }))
}

/// Makes `password` the only one of `default` on all nodes.
pub(crate) async fn share_password(server: &Server, password: Option<Secret>) -> Result<(), EncodedReply> {
    let passwords = Passwords::of_requirepass(password.as_ref());
    // An empty password must not override one that is configured later, and the hash of the cluster's secret must not be shown.
    let is_configured = password == server.settings.requirepass
        && server.users().is_requirepass(&passwords)
        && (password.is_none() || password == server.replica.config.secret);
    let replace_passwords = |mut user: User| {
        user.passwords = passwords;
        user.uses_requirepass = is_configured;
        Ok(user)
    };
    change_user(server, DEFAULT_USER, password, replace_passwords).await
}

/// Replaces a user on all nodes by what `edit` makes of it. `added` is a password that it gets by that.
async fn change_user(
    server: &Server,
    name: &[u8],
    added: Option<Secret>,
    edit: impl FnOnce(User) -> Result<User, CommandError>,
) -> Result<(), EncodedReply> {
    let users = server.users();
    let mut retirement = None;
    let changed = change_table(&server.coordinator, users.clone(), |version| {
        let may_retire_secret = name == DEFAULT_USER && is_secret_a_password(server);
        users.change(name, version, |user| edit(user).map(Some)).inspect_err(|_| users.renew(name, version))?;
        retirement = may_retire_secret.then(|| retire(server, added));
        Ok(())
    });
    let changed = changed.await;
    if let Some(retirement) = retirement {
        retirement.await;
    }
    changed
}
