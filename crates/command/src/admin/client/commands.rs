//! CLIENT: a client describes itself, lists clients and closes them.
//!
//! A killed session may be waiting for anything, so it is not aborted: its kill token signals it, and it ends itself. A
//! client that kills itself still gets the reply, so its own session returns [`Flow::Close`] instead.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use std::sync::Arc;

use bytes::Bytes;
use redis_protocol::resp3::types::VerbatimStringFormat;
use ringkv_base::codec::reply;
use ringkv_base::config::ClientView;
use ringkv_peer::ClientsRequest;

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::services::blocking::Unblock;

use super::filter::{Filter, Purpose};
use super::registry::{Client, ClientInfo};
use super::view::{kill_at_others, lines_of_others};

/// CLIENT ID: the connection's number in the cluster.
pub(crate) fn id(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    Ok(context.integer(client_id(context.client)))
}

/// CLIENT GETNAME: the connection's name; nil if it has none.
pub(crate) fn get_name(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match context.client.info().name.as_str() {
        "" => reply::null(&mut context.batch.out, context.state.protocol),
        name => reply::bulk(&mut context.batch.out, name.as_bytes()),
    }
    Ok(Flow::Next)
}

/// CLIENT SETNAME: sets the connection's name; an empty one removes it.
pub(crate) fn set_name(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    set_client_name(context.client, context.request.arg(2))?;
    Ok(context.ok())
}

/// CLIENT SETINFO: which library the client uses, and which version of it.
pub(crate) fn set_info(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (attribute, value) = (context.request.arg(2), context.request.arg(3));
    let known = ["lib-name", "lib-ver"].into_iter().find(|name| attribute.eq_ignore_ascii_case(name.as_bytes()));
    let known = known.ok_or_else(|| CommandError::unknown_client_attribute(attribute))?;
    let value = printable(value).ok_or(CommandError::ClientAttribute(known))?.to_owned();
    context.client.update_info(|client_info| match known {
        "lib-name" => client_info.library_name = value,
        _ => client_info.library_version = value,
    });
    Ok(context.ok())
}

/// CLIENT INFO: this connection's line of CLIENT LIST.
pub(crate) fn info(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let client = Arc::clone(context.client);
    Ok(reply_client_lines(context, &[client]))
}

/// CLIENT LIST: a line for each connection, oldest first. Filters select some of them.
pub(crate) fn list(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let args: Vec<&[u8]> = context.request.args().skip(2).collect();
    let clients = select(context, context.state.view, &args, Purpose::List)?;
    if context.state.view != ClientView::Single {
        return Ok(reply_client_lines(context, &clients));
    }
    let own = client_lines(context, &clients);
    let filter: Vec<_> = args.into_iter().map(Bytes::copy_from_slice).collect();
    Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        infallible(async move {
            match lines_of_others(server, &filter).await {
                Ok(others) => {
                    let lines = [own.into_bytes(), others].concat();
                    reply::verbatim(&mut batch.out, state.protocol, &VerbatimStringFormat::Text, &lines);
                }
                Err(error) => reply::error(&mut batch.out, &error.to_string()),
            }
        })
    }))
}

/// CLIENT KILL: closes the client with an address, or all clients that match every filter.
pub(crate) fn kill(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let args: Vec<&[u8]> = context.request.args().skip(2).collect();
    let killed = kill_all(context, &select(context, context.state.view, &args, Purpose::Kill)?);
    let has_filters = args.len() != 1;
    let write_reply = move |count, out: &mut Vec<u8>| match count {
        _ if has_filters => reply::count(out, count),
        0 => reply::error(out, &CommandError::NoSuchClient.to_string()),
        _ => reply::ok(out),
    };
    if context.state.view != ClientView::Single {
        write_reply(killed.count, &mut context.batch.out);
        return Ok(killed.flow());
    }
    let filter: Vec<_> = args.into_iter().map(Bytes::copy_from_slice).collect();
    Ok(Flow::defer(move |DeferredContext { server, client, batch, .. }| {
        infallible(async move {
            match kill_at_others(server, &filter).await {
                Ok(others) => write_reply(killed.count + others, &mut batch.out),
                Err(error) => reply::error(&mut batch.out, &error.to_string()),
            }
            if killed.includes_self {
                client.kill_token.kill();
            }
        })
    }))
}

/// RCLIENTS: this node's part of a CLIENT LIST, KILL or UNBLOCK that a peer has got.
pub(crate) fn serve_peer(context: &mut Context<'_>, request: ClientsRequest<'_>) -> Result<Flow, CommandError> {
    match request {
        ClientsRequest::List(args) => {
            let lines = client_lines(context, &select(context, ClientView::Single, &args, Purpose::List)?);
            reply::bulk(&mut context.batch.out, lines.as_bytes());
        }
        ClientsRequest::Unblock { client, with_error } => {
            let how = if with_error { Unblock::Error } else { Unblock::Timeout };
            reply::integer(&mut context.batch.out, context.server.clients.blocked.unblock(client, how).into());
        }
        ClientsRequest::Kill(args) => {
            let killed = kill_all(context, &select(context, ClientView::Single, &args, Purpose::Kill)?);
            reply::count(&mut context.batch.out, killed.count);
        }
    }
    Ok(Flow::Next)
}

/// CLIENT NO-EVICT: exempts the client from `maxmemory-clients`.
pub(crate) fn no_evict(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    set_flag(context, |client_info, on| client_info.no_evict = on)
}

/// CLIENT NO-TOUCH: only stored, because the node keeps no LRU data that reads could change.
pub(crate) fn no_touch(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    set_flag(context, |client_info, on| client_info.no_touch = on)
}

/// Sets the connection's name; an empty one removes it.
pub(crate) fn set_client_name(client: &Client, name: &[u8]) -> Result<(), CommandError> {
    let name = printable(name).ok_or(CommandError::ClientName)?;
    client.update_info(|client_info| name.clone_into(&mut client_info.name));
    Ok(())
}

/// The client's id as the integer of a reply.
pub(crate) fn client_id(client: &Client) -> i64 {
    client.id.cast_signed()
}

/// `text`, if it is printable ASCII without spaces, as the fields of CLIENT LIST must be.
#[must_use]
pub fn printable(text: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(text).ok()?;
    text.bytes().all(|byte| byte.is_ascii_graphic()).then_some(text)
}

/// The connections of this node that exist in `view`. One Redis has none of peers.
fn visible(context: &Context<'_>, view: ClientView) -> Vec<Arc<Client>> {
    let mut clients = context.server.clients.all();
    clients.retain(|client| view != ClientView::Single || client.info().peer.is_none());
    clients
}

/// Those of them that a filter selects.
fn select(
    context: &Context<'_>,
    view: ClientView,
    args: &[&[u8]],
    purpose: Purpose,
) -> Result<Vec<Arc<Client>>, CommandError> {
    let filter = Filter::parse(args, purpose, context.server)?;
    // The requesting client is not idle.
    context.client.record_command(context.state.last_command, context.now);
    let is_skipped = |client: &Client| filter.skips_me && client.id == context.client.id;
    let mut clients = visible(context, view);
    clients.retain(|client| !is_skipped(client) && filter.includes(client, context.now));
    Ok(clients)
}

/// The clients' lines. The last command of the requesting client is recorded first, because that otherwise happens only
/// at the end of the batch.
fn client_lines(context: &Context<'_>, clients: &[Arc<Client>]) -> String {
    context.client.record_command(context.state.last_command, context.now);
    context.client.record_queue(context.state.queue_size());
    clients.iter().map(|client| client.line(context.now) + "\n").collect()
}

fn reply_client_lines(context: &mut Context<'_>, clients: &[Arc<Client>]) -> Flow {
    let lines = client_lines(context, clients);
    reply::verbatim(&mut context.batch.out, context.state.protocol, &VerbatimStringFormat::Text, lines.as_bytes());
    Flow::Next
}

fn set_flag(context: &mut Context<'_>, set: impl FnOnce(&mut ClientInfo, bool)) -> Result<Flow, CommandError> {
    let on = match context.request.arg(2) {
        word if word.eq_ignore_ascii_case(b"on") => true,
        word if word.eq_ignore_ascii_case(b"off") => false,
        _ => return Err(CommandError::Syntax),
    };
    context.client.update_info(|client_info| set(client_info, on));
    Ok(context.ok())
}

/// The result of a CLIENT KILL.
#[derive(Clone, Copy, Debug)]
struct KillResult {
    count: u64,
    /// Whether the requesting client is one of them.
    includes_self: bool,
}

impl KillResult {
    fn flow(self) -> Flow {
        if self.includes_self { Flow::Close } else { Flow::Next }
    }
}

fn kill_all(context: &Context<'_>, clients: &[Arc<Client>]) -> KillResult {
    let mut killed = KillResult { count: 0, includes_self: false };
    for client in clients {
        killed.count += 1;
        if client.id == context.client.id {
            killed.includes_self = true;
        } else {
            client.kill_token.kill();
        }
    }
    killed
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;

    use super::*;
    use crate::testing::{NOW, TestBench};

    // The replies were recorded from redis-server 7.0.15; those of SETINFO, NO-TOUCH and MAXAGE from later versions.

    #[test]
    fn a_name_is_kept_until_it_is_emptied() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CLIENT ID"), ":1\r\n");
        assert_eq!(bench.ask("CLIENT GETNAME"), "$-1\r\n");
        assert_eq!(bench.ask("CLIENT SETNAME ab"), "+OK\r\n");
        assert_eq!(bench.ask("CLIENT GETNAME"), "$2\r\nab\r\n");
        assert_eq!(bench.ask("CLIENT SETNAME \"\""), "+OK\r\n");
        assert_eq!(bench.ask("CLIENT GETNAME"), "$-1\r\n");
    }

    #[test]
    fn names_that_would_break_a_line_are_refused() {
        let mut bench = TestBench::single_node();
        let error = "-ERR Client names cannot contain spaces, newlines or special characters.\r\n";
        for name in ["\"a b\"", "\"a\\n\"", "\"\\xff\"", "\"\\xc3\\xbf\"", "\"\\x7f\""] {
            assert_eq!(bench.ask(&format!("CLIENT SETNAME {name}")), error, "{name}");
        }
        let error = "-ERR lib-name cannot contain spaces, newlines or special characters.\r\n";
        assert_eq!(bench.ask("CLIENT SETINFO LIB-NAME \"a b\""), error);
        assert_eq!(bench.ask("CLIENT SETINFO FOO bar"), "-ERR Unrecognized option 'FOO'\r\n");
    }

    #[test]
    fn client_info_shows_what_the_client_has_set() {
        let mut bench = TestBench::single_node();
        assert!(bench.client.line(NOW).contains(" cmd=NULL "), "it has asked for nothing yet");
        for request in
            ["CLIENT SETNAME ab", "CLIENT SETINFO lib-name py", "CLIENT SETINFO LIB-VER 5", "CLIENT NO-EVICT on"]
        {
            assert_eq!(bench.ask(request), "+OK\r\n");
        }
        let line = bench.ask("CLIENT INFO");
        for field in
            ["id=1 ", " name=ab ", " flags=e ", " cmd=client|info ", " resp=2 ", " lib-name=py ", " lib-ver=5\n\r\n"]
        {
            assert!(line.contains(field), "no {field:?} in {line}");
        }
        assert_eq!(bench.ask("CLIENT NO-EVICT foo"), "-ERR syntax error\r\n");
        assert_eq!(bench.ask("CLIENT NO-TOUCH OFF"), "+OK\r\n");
    }

    #[test]
    fn the_list_is_filtered_by_type_and_id() {
        let mut bench = TestBench::single_node();
        let peer = bench.connect();
        peer.update_info(|client_info| client_info.peer = Some(NodeNumber(0)));
        let mut ids = |request: &str| -> Vec<String> {
            let answer = bench.ask(request);
            answer.lines().filter_map(|line| line.strip_prefix("id=")?.split(' ').next()).map(str::to_owned).collect()
        };
        assert_eq!(ids("CLIENT LIST"), ["1", "2"]);
        assert_eq!(ids("CLIENT LIST TYPE Normal"), ["1"]);
        assert_eq!(ids("CLIENT LIST TYPE replica"), ["2"]);
        assert_eq!(ids("CLIENT LIST TYPE pubsub"), [""; 0]);
        assert_eq!(ids("CLIENT LIST ID 2 -1 0 99 2"), ["2"]);
    }

    #[test]
    fn a_list_without_lines_is_empty_text() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CLIENT LIST ID 99"), "$0\r\n\r\n");
        bench.ask("HELLO 3");
        assert_eq!(bench.ask("CLIENT LIST ID 99"), "=4\r\ntxt:\r\n");
    }

    #[test]
    fn invalid_requests_get_the_errors_of_redis() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("CLIENT LIST FOO", "ERR syntax error"),
            ("CLIENT LIST TYPE", "ERR syntax error"),
            ("CLIENT LIST ID", "ERR syntax error"),
            ("CLIENT LIST TYPE normal x", "ERR syntax error"),
            ("CLIENT LIST TYPE foo", "ERR Unknown client type 'foo'"),
            ("CLIENT LIST ID 1 abc", "ERR Invalid client ID"),
            ("CLIENT KILL 1.2.3.4:5", "ERR No such client"),
            ("CLIENT KILL ID", "ERR No such client"),
            ("CLIENT KILL ID 0", "ERR client-id should be greater than 0"),
            ("CLIENT KILL ID abc", "ERR client-id should be greater than 0"),
            ("CLIENT KILL ID 1 SKIPME", "ERR syntax error"),
            ("CLIENT KILL SKIPME foo", "ERR syntax error"),
            ("CLIENT KILL FOO BAR", "ERR syntax error"),
            ("CLIENT KILL TYPE foo", "ERR Unknown client type 'foo'"),
            ("CLIENT KILL USER foo", "ERR No such user 'foo'"),
            ("CLIENT KILL MAXAGE x", "ERR maxage is not an integer or out of range"),
            ("CLIENT KILL MAXAGE 0", "ERR maxage should be greater than 0"),
            ("CLIENT KILL MAXAGE -1", "ERR maxage should be greater than 0"),
            ("CLIENT LIST MAXAGE 0", "ERR maxage should be greater than 0"),
            ("CLIENT KILL IDLE 0", "ERR idle should be greater than 0"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
    }

    #[test]
    fn clients_that_match_every_filter_are_killed() {
        let mut bench = TestBench::single_node();
        let (first, second) = (bench.connect(), bench.connect());
        for request in
            ["CLIENT KILL ID 99", "CLIENT KILL ID 2 ADDR 1.2.3.4:5", "CLIENT KILL MAXAGE 60", "CLIENT KILL ID 1"]
        {
            assert_eq!(bench.ask(request), ":0\r\n", "{request}");
        }
        assert!(!first.kill_token.is_killed());
        assert_eq!(
            bench.ask_with_flow(&format!("CLIENT KILL {}", first.address)),
            ("+OK\r\n".to_owned(), Flow::EndBatch)
        );
        assert!(first.kill_token.is_killed() && !second.kill_token.is_killed());
        assert_eq!(bench.ask("CLIENT KILL ID 3 TYPE normal USER default"), ":1\r\n");
        assert!(second.kill_token.is_killed());
    }

    #[test]
    fn a_client_that_kills_itself_still_gets_its_reply() {
        let mut bench = TestBench::single_node();
        let own_address = bench.client.address.clone();
        assert_eq!(bench.ask_with_flow(&format!("CLIENT KILL {own_address}")), ("+OK\r\n".to_owned(), Flow::Close));
        assert_eq!(bench.ask_with_flow("CLIENT KILL ID 1 SKIPME no"), (":1\r\n".to_owned(), Flow::Close));
        assert!(!bench.client.kill_token.is_killed());
    }
}
