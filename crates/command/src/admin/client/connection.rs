//! Commands about a client's own connection: PING, ECHO, HELLO, AUTH, QUIT and RESET.
//!
//! A connection begins as the user `default`, whose password is `requirepass`. While no password is set, HELLO and AUTH
//! reply as Redis does: any password is right for `default`, and AUTH with only a password is refused,
//! because its sender believes that one is configured. While a password is set, a connection may use only a few
//! commands before it authenticates. An authenticated connection remains so when the password changes. Peers do not
//! need the password; they identify themselves by a handshake (RHELLO).

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::config::ClientView;
use ringkv_base::database::Database;
use ringkv_base::redis_version::RedisVersion;
use smallvec::SmallVec;

use crate::admin::acl::{self, DEFAULT_USER, accepts_password, authenticate};
use crate::catalog::spec::{CommandSpec, Flags, Module};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};
use crate::server::Server;
use crate::services::pubsub;

use super::state::{ReplyMode, SessionState};
use super::{commands, monitor};

/// The kind of Redis that a node claims to be, in HELLO and INFO.
pub(crate) fn redis_mode(server: &Server) -> &'static str {
    if server.settings.client_view == ClientView::Cluster { "cluster" } else { "standalone" }
}

/// Whether a connection has to authenticate before it is served.
pub(crate) fn requires_auth(state: &SessionState) -> bool {
    state.peer.is_none() && state.login.is_required()
}

/// Whether a connection has to authenticate before it may use the command `spec`.
pub(crate) fn requires_auth_for(state: &SessionState, spec: &CommandSpec) -> bool {
    !spec.flags.contains(Flags::NO_AUTH) && requires_auth(state)
}

/// PING: `PONG`, or the message if there is one. Subscribers in RESP2 get an array, as everything else that they get.
pub(crate) fn ping(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if pubsub::is_subscriber_in_resp2(context.state) && context.request.len() <= 2 {
        reply::array(&mut context.batch.out, 2);
        reply::bulk(&mut context.batch.out, b"pong");
        reply::bulk(&mut context.batch.out, context.request.args().nth(1).unwrap_or_default());
        return Ok(Flow::Next);
    }
    let args: SmallVec<[&[u8]; 2]> = context.request.args().collect();
    write_pong(&args, &mut context.batch.out).map(|()| Flow::Next)
}

/// The reply of PING with these arguments.
///
/// # Errors
/// PING has more than one argument.
pub fn write_pong(args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), CommandError> {
    match args {
        [_] => reply::simple(out, "PONG"),
        [_, message] => reply::bulk(out, message),
        _ => return Err(CommandError::WrongArity("ping")),
    }
    Ok(())
}

/// ECHO: the message.
pub(crate) fn echo(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    Ok(context.bulk(context.request.arg(1)))
}

/// HELLO: changes the protocol version, with AUTH and SETNAME as options. Options take effect one by one, so those
/// before an invalid one remain in effect; the protocol changes last.
pub(crate) fn hello(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let args: Vec<&[u8]> = context.request.args().collect();
    let protocol = args.get(1).map_or(Ok(context.state.protocol), |version| parse_protocol(version))?;
    let mut options = args.get(2..).unwrap_or_default();
    while let [option, values @ ..] = options {
        options = match values {
            [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                authenticate(context, user, password)?;
                rest
            }
            [name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                commands::set_client_name(context.client, name)?;
                rest
            }
            _ => return Err(CommandError::hello_option(option)),
        };
    }
    if context.state.login.is_required() {
        return Err(CommandError::HelloAuthenticationRequired);
    }
    set_protocol(context, protocol);
    write_hello_reply(context);
    Ok(Flow::Next)
}

/// The protocol that HELLO is going to choose with these words. `None` if it names none, or is going to be refused.
pub(crate) fn protocol_after_hello(server: &Server, words: &[Bytes]) -> Option<Protocol> {
    let protocol = parse_protocol(words.get(1)?).ok()?;
    let mut options = &words[2..];
    while let [option, values @ ..] = options {
        options = match values {
            [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                accepts_password(server, user, password).then_some(rest)?
            }
            [name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => commands::printable(name).map(|_| rest)?,
            _ => return None,
        };
    }
    Some(protocol)
}

/// AUTH, with a password or with a user and a password.
pub(crate) fn auth(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    match request.len() {
        2 if !context.server.runtime_config.has_password() => Err(CommandError::NoPasswordConfigured),
        2 => authenticate(context, DEFAULT_USER, request.arg(1)).map(|()| context.ok()),
        3 => authenticate(context, request.arg(1), request.arg(2)).map(|()| context.ok()),
        _ => Err(CommandError::Syntax),
    }
}

/// QUIT: replies `OK` and closes the connection. Its subscriptions end at once, since closing may take a second.
pub(crate) fn quit(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    pubsub::reset(context);
    context.ok();
    Ok(Flow::Close)
}

/// RESET: returns the connection to its initial state. The name and version of the client's library remain true, so
/// they stay.
pub(crate) fn reset(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let configured = context.server.coordinator.quorum();
    context.state.unwatch();
    let changes_batch = context.state.quorum != configured
        || context.state.quorum_errors.is_some()
        || context.state.reply_mode != ReplyMode::On;
    if changes_batch && !context.batch.is_empty() {
        return Ok(Flow::Barrier);
    }
    // A preceding CLIENT REPLY SKIP still suppresses this reply.
    if context.state.reply_mode != ReplyMode::Skipping {
        context.state.reply_mode = ReplyMode::On;
    }
    context.state.quorum = configured;
    context.batch.conditions.follow_quorums(context.server, context.state);
    context.state.quorum_errors = None;
    context.state.view = context.server.settings.client_view;
    context.state.is_read_only = false;
    pubsub::reset(context);
    set_protocol(context, Protocol::default());
    context.state.peer = None;
    context.server.clients.set_peer(context.client, None);
    acl::log_out(context);
    context.state.transaction = None;
    context.set_database(Database::DEFAULT);
    monitor::stop(context.server, context.client, context.state);
    context.client.update_info(|client_info| {
        client_info.name.clear();
        client_info.no_evict = false;
        client_info.no_touch = false;
    });
    reply::simple(&mut context.batch.out, "RESET");
    Ok(Flow::Next)
}

/// Parses the version in HELLO.
///
/// # Errors
/// The version is not an integer, or is neither 2 nor 3.
pub fn parse_protocol(version: &[u8]) -> Result<Protocol, CommandError> {
    match parse_i64(version) {
        Some(2) => Ok(Protocol::Resp2),
        Some(3) => Ok(Protocol::Resp3),
        Some(_) => Err(CommandError::UnsupportedProtocol),
        None => Err(CommandError::ProtocolVersionNotAnInteger),
    }
}

/// Sets the protocol of this reply and those after it.
fn set_protocol(context: &mut Context<'_>, protocol: Protocol) {
    pubsub::set_protocol(context, protocol);
    context.state.protocol = protocol;
    context.client.update_info(|client_info| client_info.protocol = protocol);
}

/// Appends the reply of HELLO. Clients find the fields by name, people by their order, which is that of Redis.
fn write_hello_reply(context: &mut Context<'_>) {
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    reply::map(out, protocol, 7);
    for (name, value) in [("server", "redis"), ("version", &RedisVersion::reported().full_text())] {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
    reply::bulk(out, b"proto");
    reply::integer(out, protocol_number(protocol));
    reply::bulk(out, b"id");
    reply::integer(out, commands::client_id(context.client));
    for (name, value) in [("mode", redis_mode(context.server)), ("role", "master")] {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
    reply::bulk(out, b"modules");
    write_modules(out, protocol);
}

/// Appends the list of modules, as HELLO and MODULE LIST have it.
pub(crate) fn write_modules(out: &mut Vec<u8>, protocol: Protocol) {
    reply::array(out, Module::ALL.len());
    for Module { name, version } in Module::ALL {
        reply::map(out, protocol, 4);
        for word in ["name", name, "ver"] {
            reply::bulk(out, word.as_bytes());
        }
        reply::integer(out, version);
        for word in ["path", "", "args"] {
            reply::bulk(out, word.as_bytes());
        }
        reply::array(out, 0);
    }
}

fn protocol_number(protocol: Protocol) -> i64 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;

    use super::*;
    use crate::testing::TestBench;

    // The replies were recorded from redis-server 7.0.15.

    #[test]
    fn ping_and_echo_give_back_what_they_got() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("PING"), "+PONG\r\n");
        assert_eq!(bench.ask("PING abc"), "$3\r\nabc\r\n");
        assert_eq!(bench.ask("PING a b"), "-ERR wrong number of arguments for 'ping' command\r\n");
        assert_eq!(bench.ask("ECHO abc"), "$3\r\nabc\r\n");
    }

    #[test]
    fn hello_names_the_server_in_the_protocol_that_it_chose() {
        let mut bench = TestBench::single_node();
        let fields = |proto, module| {
            format!(
                "$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n8.8.0\r\n$5\r\nproto\r\n:{proto}\r\n$2\r\nid\r\n:1\r\n\
                 $4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*2\r\n{module}\r\n\
                 $4\r\nname\r\n$6\r\nReJSON\r\n$3\r\nver\r\n:20803\r\n$4\r\npath\r\n$0\r\n\r\n$4\r\nargs\r\n*0\r\n{module}\r\n\
                 $4\r\nname\r\n$6\r\nsearch\r\n$3\r\nver\r\n:21005\r\n$4\r\npath\r\n$0\r\n\r\n$4\r\nargs\r\n*0\r\n"
            )
        };
        assert_eq!(bench.ask("HELLO"), format!("*14\r\n{}", fields(2, "*8")));
        assert_eq!(bench.ask("HELLO 3"), format!("%7\r\n{}", fields(3, "%4")));
        assert_eq!(bench.ask("CLIENT GETNAME"), "_\r\n");
        assert_eq!(bench.client.info().protocol, Protocol::Resp3);
        assert_eq!(bench.ask("HELLO 2"), format!("*14\r\n{}", fields(2, "*8")));
    }

    #[test]
    fn a_refused_hello_keeps_the_protocol() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("HELLO 4", "NOPROTO unsupported protocol version"),
            ("HELLO abc", "ERR Protocol version is not an integer or out of range"),
            ("HELLO 3 AUTH default", "ERR Syntax error in HELLO option 'AUTH'"),
            ("HELLO 3 SETNAME", "ERR Syntax error in HELLO option 'SETNAME'"),
            ("HELLO 3 SETNAME a FOO", "ERR Syntax error in HELLO option 'FOO'"),
            ("HELLO 3 AUTH foo bar", "WRONGPASS invalid username-password pair or user is disabled."),
            ("HELLO 5 AUTH foo bar", "NOPROTO unsupported protocol version"),
            ("HELLO 3 SETNAME \"a b\"", "ERR Client names cannot contain spaces, newlines or special characters."),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
            assert_eq!(bench.state.protocol, Protocol::Resp2);
        }
    }

    #[test]
    fn hello_takes_its_options_one_by_one() {
        let mut bench = TestBench::single_node();
        assert!(bench.ask("HELLO 3 auth default anything setname first").starts_with("%7"));
        assert_eq!(bench.client.info().name, "first");
        assert!(bench.ask("HELLO 3 SETNAME second AUTH foo bar").starts_with("-WRONGPASS"));
        assert_eq!(bench.client.info().name, "second");
    }

    #[test]
    fn without_a_password_auth_accepts_only_the_default_user() {
        let mut bench = TestBench::single_node();
        assert!(bench.ask("AUTH x").starts_with("-ERR AUTH <password> called without any password configured"));
        assert_eq!(bench.ask("AUTH default x"), "+OK\r\n");
        assert!(bench.ask("AUTH foo x").starts_with("-WRONGPASS"));
        assert_eq!(bench.ask("AUTH a b c"), "-ERR syntax error\r\n");
    }

    #[test]
    fn nothing_is_served_before_authentication() {
        let mut bench = TestBench::single_node();
        bench.ask("CONFIG SET requirepass sesame");
        assert_eq!(bench.ask("PING"), "+PONG\r\n", "who is in stays in");
        assert_eq!(bench.ask("RESET"), "+RESET\r\n");
        for request in ["PING", "GET a", "SET a b", "INFO", "ACL WHOAMI", "CLIENT LIST", "COMMAND", "RSET k v 1-2-3"] {
            assert_eq!(bench.ask(request), "-NOAUTH Authentication required.\r\n", "{request}");
        }
        for (request, error) in [
            ("FOO bar", "ERR unknown command 'FOO', with args beginning with: 'bar' "),
            ("GET", "ERR wrong number of arguments for 'get' command"),
            ("HELLO 9", "NOPROTO unsupported protocol version"),
            ("HELLO 3 AUTH default wrong", "WRONGPASS invalid username-password pair or user is disabled."),
            ("HELLO 3 AUTH foo sesame", "WRONGPASS invalid username-password pair or user is disabled."),
            ("AUTH wrong", "WRONGPASS invalid username-password pair or user is disabled."),
            ("AUTH foo sesame", "WRONGPASS invalid username-password pair or user is disabled."),
            ("AUTH a b c", "ERR syntax error"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
        for request in ["HELLO", "HELLO 3", "HELLO 3 SETNAME x"] {
            assert!(bench.ask(request).starts_with("-NOAUTH HELLO must be called with"), "{request}");
        }
        assert!(!bench.state.authenticated);
    }

    #[test]
    fn authentication_lasts_until_reset() {
        let mut bench = TestBench::single_node();
        bench.ask("CONFIG SET requirepass sesame");
        for request in ["AUTH sesame", "AUTH default sesame", "HELLO 2 AUTH default sesame"] {
            bench.ask("RESET");
            assert!(bench.ask("GET a").starts_with("-NOAUTH"));
            assert!(!bench.ask(request).starts_with('-'), "{request}");
            assert_eq!(bench.ask("GET a"), "$-1\r\n");
        }
        assert!(bench.ask("AUTH wrong").starts_with("-WRONGPASS"));
        assert_eq!(bench.ask("PING"), "+PONG\r\n", "a wrong password takes nothing away");
        bench.ask("CONFIG SET requirepass \"\"");
        assert!(bench.ask("AUTH sesame").starts_with("-ERR AUTH <password> called without any password configured"));
    }

    #[test]
    fn only_database_zero_exists() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("SELECT 0"), "+OK\r\n");
        for (request, error) in [
            ("SELECT 16", "ERR DB index is out of range"),
            ("SELECT -1", "ERR DB index is out of range"),
            ("SELECT abc", "ERR value is not an integer or out of range"),
            ("SELECT 01", "ERR value is not an integer or out of range"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
    }

    #[test]
    fn quit_replies_ok_and_closes() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask_with_flow("QUIT"), ("+OK\r\n".to_owned(), Flow::Close));
    }

    #[test]
    fn a_client_that_has_quit_is_no_subscriber_while_its_connection_closes() {
        let mut bench = TestBench::single_node();
        bench.ask("SUBSCRIBE news");
        assert_eq!(bench.ask_with_flow("QUIT"), ("+OK\r\n".to_owned(), Flow::Close));
        assert_eq!(bench.ask("PUBLISH news x"), ":0\r\n");
    }

    #[test]
    fn reset_restores_the_initial_state() {
        let mut bench = TestBench::single_node();
        bench.ask("HELLO 3 SETNAME worker");
        bench.ask("CLIENT NO-EVICT ON");
        bench.ask("CLIENT SETINFO LIB-NAME redis-py");
        bench.state.peer = Some(NodeNumber(0));

        assert_eq!(bench.ask("RESET"), "+RESET\r\n");
        assert_eq!((bench.state.protocol, bench.state.peer), (Protocol::Resp2, None));
        let client_info = bench.client.info();
        assert_eq!(
            (client_info.name.as_str(), client_info.no_evict, client_info.library_name.as_str()),
            ("", false, "redis-py")
        );
    }
}
