//! The subcommands of ACL that change no user.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use ring::rand::{SecureRandom, SystemRandom};
use ringkv_base::codec::reply;

use crate::catalog::spec::Categories;
use crate::catalog::table;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};

use super::command_rules::commands_in;
use super::permissions::Denial;
use super::replication;
use super::rule::hex;
use super::selector::Selector;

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
pub(super) fn quoting(before: &str, word: &[u8], after: &str) -> CommandError {
    CommandError::text(format!("ERR {before} '{}'{after}", String::from_utf8_lossy(word).replace(['\r', '\n'], " ")))
}
