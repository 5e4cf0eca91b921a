//! The subcommands of ACL.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use ring::rand::{SecureRandom, SystemRandom};
use ringkv_base::codec::reply;
use ringkv_base::config::Secret;
use ringkv_base::version::Version;

use crate::catalog::spec::Categories;
use crate::catalog::table;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};

use super::command_rules::commands_in;
use super::former_password::{is_secret_a_password, retire};
use super::permissions::Denial;
use super::rule::{RuleSource, hex, is_word, join_selectors};
use super::selector::Selector;
use super::user::Passwords;
use super::{DEFAULT_USER, replication};

/// ACL WHOAMI: the user that the connection acts for.
pub(crate) fn who_am_i(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    reply::bulk(&mut context.batch.out, context.state.login.name());
    Ok(Flow::Next)
}

/// ACL USERS: the names of all users.
pub(crate) fn users(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    Ok(write_array(&mut context.batch.out, context.server.users().all().iter().map(|account| &account.name)))
}

/// ACL LIST: all users with their rules.
pub(crate) fn list(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let accounts = context.server.users().all();
    let lines =
        accounts.iter().map(|account| [b"user", &*account.name, &account.user.shown_rules().join(&b' ')].join(&b' '));
    Ok(write_array(&mut context.batch.out, lines))
}

/// ACL GETUSER: the rules of one user, by their kind.
pub(crate) fn get_user(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    let Some(account) = context.server.users().get(context.request.arg(2)) else {
        reply::null(out, protocol);
        return Ok(Flow::Next);
    };
    let (user, flags) = (&account.user, account.user.flags());
    reply::map(out, protocol, 6);
    reply::bulk(out, b"flags");
    reply::set(out, protocol, flags.len());
    for flag in flags {
        reply::bulk(out, flag.as_bytes());
    }
    reply::bulk(out, b"passwords");
    write_array(out, user.shown_hashes());
    write_selector(out, &user.permissions.root);
    reply::bulk(out, b"selectors");
    reply::array(out, user.permissions.others.len());
    for selector in &user.permissions.others {
        reply::map(out, protocol, 3);
        write_selector(out, selector);
    }
    Ok(Flow::Next)
}

fn write_selector(out: &mut Vec<u8>, selector: &Selector) {
    for (name, rules) in [
        ("commands", selector.commands.rules()),
        ("keys", selector.key_rules()),
        ("channels", selector.channel_rules()),
    ] {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, &rules.join(&b' '));
    }
}

/// ACL SETUSER: creates or changes a user by all of the rules, or by none.
pub(crate) fn set_user(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let name = context.request.arg(2);
    if !is_word(name) {
        return Err(CommandError::text("ERR Usernames can't contain spaces or null characters"));
    }
    let rules = join_selectors(context.request.args().skip(3))
        .map_err(|word| quoting("Unmatched parenthesis in acl selector starting at", word, "."))?;
    let source = RuleSource::Operator(context.server.users().pubsub_default());
    let generation = context.server.users().generation();
    let may_retire_secret = name == DEFAULT_USER && is_secret_a_password(context.server);
    context.server.users().change(name, new_version(context), |mut user| {
        for rule in &rules {
            user.apply(rule, source)
                .map_err(|error| quoting("Error in ACL SETUSER modifier", rule, &format!(": {error}")))?;
        }
        Ok(Some(user))
    })?;
    if !may_retire_secret {
        return Ok(replication::publish(context.server, generation, b"+OK\r\n".to_vec()));
    }
    let added = rules.iter().rev().find_map(|rule| Secret::parse(str::from_utf8(rule.strip_prefix(b">")?).ok()?).ok());
    let stored = replication::until_stored(context.server, generation);
    let retired = retire(context.server, added);
    Ok(Flow::task(async move {
        let error = stored.await.or(retired.await);
        error.map_or_else(|| "+OK\r\n".into(), |error| reply::encoded_error(&error))
    }))
}

/// ACL DELUSER: deletes users, which closes their connections, and replies how many there were.
pub(crate) fn delete_users(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (users, names) = (context.server.users(), || context.request.args().skip(2));
    if names().any(|name| name == DEFAULT_USER) {
        return Err(CommandError::text("ERR The 'default' user cannot be removed"));
    }
    let (generation, mut count, mut success) = (users.generation(), 0, Vec::new());
    for name in names().filter(|name| users.contains(name)) {
        users.change(name, new_version(context), |_| Ok(None))?;
        count += 1;
    }
    reply::integer(&mut success, count);
    Ok(replication::publish(context.server, generation, success))
}

/// Makes `password` the only one of `default` on all nodes. The future ends with the error for the client, if there is one.
pub(crate) fn share_password(
    context: &Context<'_>,
    password: Option<&Secret>,
) -> impl Future<Output = Option<String>> + use<> {
    let (users, passwords) = (context.server.users(), Passwords::of_requirepass(password));
    // An empty password must not override one that is configured later, and the hash of the cluster's secret must not be shown.
    let is_configured = password == context.server.settings.requirepass.as_ref()
        && users.is_requirepass(&passwords)
        && (password.is_none() || password == context.server.replica.config.secret.as_ref());
    let stored = replication::until_stored(context.server, users.generation());
    let may_retire_secret = is_secret_a_password(context.server);
    let changed = users.change(DEFAULT_USER, new_version(context), |mut user| {
        (user.passwords, user.uses_requirepass) = (passwords, is_configured);
        Ok(Some(user))
    });
    let retired = may_retire_secret.then(|| retire(context.server, password.cloned()));
    async move {
        match (changed, retired) {
            (Ok(()), None) => stored.await,
            (Ok(()), Some(retired)) => stored.await.or(retired.await),
            (Err(error), _) => Some(format!("{error}; the password has not changed")),
        }
    }
}

fn new_version(context: &Context<'_>) -> Version {
    let replica = &context.server.replica;
    Version::new(replica.clock.tick(context.now), replica.number, replica.incarnation())
}

/// ACL SAVE. Every change is saved anyway, so this only confirms it.
pub(crate) fn save(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match context.server.users().has_directory() {
        true => Ok(replication::save(context.server)),
        false => Err(CommandError::text(
            "ERR this node has no directory to keep users in; start it without --in-memory, or write them into [[users]]",
        )),
    }
}

/// ACL CAT: the categories, or the commands of one.
pub(crate) fn categories(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    Ok(match optional_argument(context)? {
        None => write_array(&mut context.batch.out, Categories::ALL.names().map(|name| &name[1..])),
        Some(category) => {
            let commands = commands_in(category).ok_or_else(|| quoting("Unknown category", category, ""))?;
            write_array(&mut context.batch.out, commands.map(|spec| spec.name))
        }
    })
}

/// ACL DRYRUN: whether a user may make a request.
pub(crate) fn dry_run(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (name, args) = (context.request.arg(2), context.request.args().skip(3).collect::<Vec<_>>());
    let account = context.server.users().get(name).ok_or_else(|| quoting("User", name, " not found"))?;
    let spec = match table::resolve(args.iter().copied()) {
        Ok(spec) if !spec.is_internal() => spec,
        Err(error @ CommandError::WrongArity(_)) => return Err(error),
        _ => return Err(quoting("Command", args[0], " not found")),
    };
    let (verb, object, kind) = match account.user.permissions.check(spec, &args, |name| name) {
        Ok(()) | Err(Denial::SortOption(_)) => return Ok(context.ok()),
        Err(Denial::Command) => ("run", spec.name.as_bytes(), "command"),
        Err(Denial::Key(position)) => ("access", args[position], "key"),
        Err(Denial::Channel(position)) => ("access", args[position], "channel"),
    };
    let denial = format!(" has no permissions to {verb} the '");
    Ok(context.bulk([b"User ", name, denial.as_bytes(), object, b"' ", kind.as_bytes()].concat()))
}

/// ACL GENPASS: random hexadecimal digits with so many bits, 256 by default.
pub(crate) fn generate_password(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let bits = optional_argument(context)?.map_or(Some(256), parse_i64).ok_or(CommandError::NotAnInteger)?;
    let Ok(bits @ 1..=4096) = usize::try_from(bits) else {
        return Err(CommandError::text(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    };
    let mut random = vec![0; bits.div_ceil(8)];
    SystemRandom::new().fill(&mut random).map_err(|_| CommandError::text("ERR the system has no random numbers"))?;
    Ok(context.bulk(&hex(&random)[..bits.div_ceil(4)]))
}

/// ACL LOG: the latest denials of this node, 10 by default; or RESET.
pub(crate) fn log(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (log, argument) = (&context.server.users().log, optional_argument(context)?);
    if argument.is_some_and(|word| word.eq_ignore_ascii_case(b"reset")) {
        log.clear();
        return Ok(context.ok());
    }
    let count = argument.map_or(Some(10), parse_i64).ok_or(CommandError::NotAnInteger)?;
    log.write_reply(usize::try_from(count).unwrap_or(0), context.now, context.state.protocol, &mut context.batch.out);
    Ok(Flow::Next)
}

fn optional_argument<'a>(context: &Context<'a>) -> Result<Option<&'a [u8]>, CommandError> {
    match context.request.len() {
        ..=3 => Ok(context.request.args().nth(2)),
        _ => Err(CommandError::subcommand_syntax(context.request.arg(1), "ACL")),
    }
}

fn write_array(out: &mut Vec<u8>, elements: impl Iterator<Item = impl AsRef<[u8]>>) -> Flow {
    let elements: Vec<_> = elements.collect();
    reply::array(out, elements.len());
    for element in elements {
        reply::bulk(out, element.as_ref());
    }
    Flow::Next
}

/// An error with a client's word in quotes.
fn quoting(before: &str, word: &[u8], after: &str) -> CommandError {
    CommandError::text(format!("ERR {before} '{}'{after}", String::from_utf8_lossy(word).replace(['\r', '\n'], " ")))
}
