//! FUNCTION and its subcommands. Each first learns from the peers what this node has missed, so it sees every change that was
//! acknowledged before it.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::rdb::{self, RdbError};
use ringkv_base::util::glob::{Case, Glob};
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::off_thread;
use ringkv_lua::Library;

use super::replication::{catch_up, change};
use super::table::{self, BYTES_MAX, Edit, Policy};
use crate::data::key::databases::has_flush_mode;
use crate::errors::{CommandError, sanitize};
use crate::pattern;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::services::scripting::running_function;

/// The name of the only engine.
const ENGINE: &[u8] = b"LUA";

/// `FUNCTION LOAD [REPLACE] code`
pub(crate) fn load(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let last = context.request.len() - 1;
    if let Some(word) = context.request.args().take(last).skip(2).find(|word| !word.eq_ignore_ascii_case(b"REPLACE")) {
        return Err(CommandError::text(format!("ERR Unknown option given: {}", sanitize(word))));
    }
    let (source, policy) = (context.request.bytes(last), if last > 2 { Policy::Replace } else { Policy::Append });
    let mut success = Vec::new();
    reply::bulk(&mut success, Library::name_in(&source).map_err(CommandError::Script)?.as_bytes());
    Ok(defer_change(async move { Ok(Edit::Load(load_library(source).await?, policy)) }, success))
}

/// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`
pub(crate) fn restore(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if context.request.len() > 4 {
        return Err(CommandError::subcommand_syntax(context.request.arg(1), "FUNCTION"));
    }
    let policy = match context.request.args().nth(3).map(<[u8]>::to_ascii_uppercase).as_deref() {
        None | Some(b"APPEND") => Policy::Append,
        Some(b"REPLACE") => Policy::Replace,
        Some(b"FLUSH") => Policy::Flush,
        Some(_) => {
            return Err(CommandError::text(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
    };
    let payload = context.request.bytes(2);
    Ok(defer_change(async move { Ok(Edit::Restore(load_payload(payload).await?, policy)) }, ok()))
}

/// `FUNCTION DELETE library`
pub(crate) fn delete(context: &mut Context<'_>) -> Flow {
    let name = String::from_utf8_lossy(context.request.arg(2)).into_owned();
    defer_change(async { Ok(Edit::Delete(name)) }, ok())
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(crate) fn flush(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    if context.request.len() > 3 {
        return Err(CommandError::subcommand_syntax(context.request.arg(1), "FUNCTION"));
    }
    if !has_flush_mode(context.request, 2) {
        return Err(CommandError::text("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    Ok(defer_change(async { Ok(Edit::Restore(Vec::new(), Policy::Flush)) }, ok()))
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(crate) fn list(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let (mut words, mut glob, mut with_code) = (context.request.args().skip(2), None, false);
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"LIBRARYNAME") && glob.is_none() {
            let text = words.next().ok_or_else(|| CommandError::text("ERR library name argument was not given"))?;
            pattern::check_for_channels(text)?;
            glob = Some(Glob::new(text, Case::Insensitive));
        } else if word.eq_ignore_ascii_case(b"WITHCODE") && !with_code {
            with_code = true;
        } else {
            return Err(CommandError::text(format!("ERR Unknown argument {}", sanitize(word))));
        }
    }
    Ok(defer_report(move |mut libraries, protocol, out| {
        libraries.retain(|library| glob.as_ref().is_none_or(|glob| glob.matches(library.name.as_bytes())));
        reply::array(out, libraries.len());
        for library in &libraries {
            reply::map(out, protocol, 3 + usize::from(with_code));
            write_library(library, protocol, out);
            if with_code {
                write_texts(&[b"library_code", &library.source], out);
            }
        }
    }))
}

/// FUNCTION DUMP
pub(crate) fn dump() -> Flow {
    defer_report(|libraries, _, out| {
        reply::bulk(out, &rdb::dump_libraries(libraries.iter().map(|library| &*library.source)));
    })
}

/// FUNCTION STATS. A function runs at the proposer of its keys, so all nodes are asked for one.
pub(crate) fn stats() -> Flow {
    Flow::defer(|DeferredContext { server, state, batch, .. }| {
        infallible(async move {
            let (protocol, out) = (state.protocol, &mut batch.out);
            let (running, ()) = tokio::join!(running_function(server, protocol), catch_up(server));
            let running = match running {
                Ok(running) => running,
                Err(error) => return reply::error(out, &error.to_string()),
            };
            reply::map(out, protocol, 2);
            reply::bulk(out, b"running_script");
            match running {
                Some(description) => out.extend_from_slice(&description),
                None => reply::null(out, protocol),
            }
            let (libraries, functions) = server.libraries.counts();
            reply::bulk(out, b"engines");
            reply::map(out, protocol, 1);
            reply::bulk(out, ENGINE);
            reply::map(out, protocol, 2);
            reply::bulk(out, b"libraries_count");
            reply::count(out, libraries);
            reply::bulk(out, b"functions_count");
            reply::count(out, functions);
        })
    })
}

/// Runs the text of a library, on a thread that serves no clients.
async fn load_library(source: Bytes) -> Result<Library, CommandError> {
    if source.len() > BYTES_MAX {
        return Err(table::too_large());
    }
    off_thread(Lane::Reads, move || ringkv_lua::load_library(&source)).await.map_err(CommandError::Script)
}

/// The libraries in a payload of FUNCTION DUMP.
async fn load_payload(payload: Bytes) -> Result<Vec<Library>, CommandError> {
    if payload.len() > BYTES_MAX {
        return Err(table::too_large());
    }
    let sources = off_thread(Lane::Reads, move || rdb::libraries_in(&payload)).await.map_err(|error| match error {
        RdbError::Checksum => CommandError::PayloadVersionOrChecksum,
        RdbError::UnknownType(_) => CommandError::text("ERR given type is not a function"),
        RdbError::Io(_) | RdbError::NotRdb | RdbError::Increment | RdbError::Truncated | RdbError::Invalid(_) => {
            CommandError::text("ERR Failed loading library payload")
        }
    })?;
    let (mut libraries, mut bytes) = (Vec::new(), 0);
    for source in sources {
        let library = load_library(source.into()).await?;
        bytes += table::size_of_library(&library);
        if bytes > BYTES_MAX {
            return Err(table::too_large());
        }
        libraries.push(library);
    }
    Ok(libraries)
}

/// Replies with `success` once the edit is stored by the nodes.
fn defer_change(edit: impl Future<Output = Result<Edit, CommandError>> + Send + 'static, success: Vec<u8>) -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        infallible(async move {
            match async { change(server, edit.await?, state.view).await }.await {
                Ok(()) => batch.out.extend(success),
                Err(error) => batch.push_encoded(&error),
            }
        })
    })
}

/// Replies with what `write` makes of the libraries.
fn defer_report(write: impl FnOnce(Vec<Arc<Library>>, Protocol, &mut Vec<u8>) + Send + 'static) -> Flow {
    Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        infallible(async move {
            catch_up(server).await;
            write(server.libraries.all(), state.protocol, &mut batch.out);
        })
    })
}

fn ok() -> Vec<u8> {
    b"+OK\r\n".to_vec()
}

/// The three fields that FUNCTION LIST always has for a library.
fn write_library(library: &Library, protocol: Protocol, out: &mut Vec<u8>) {
    write_texts(&[b"library_name", library.name.as_bytes(), b"engine", ENGINE, b"functions"], out);
    reply::array(out, library.functions.len());
    for function in &library.functions {
        reply::map(out, protocol, 3);
        write_texts(&[b"name", function.name.as_bytes(), b"description"], out);
        match &function.description {
            Some(description) => reply::bulk(out, description),
            None => reply::null(out, protocol),
        }
        let flags = function.flags.names();
        reply::bulk(out, b"flags");
        reply::set(out, protocol, flags.len());
        for flag in flags {
            reply::simple(out, flag);
        }
    }
}

fn write_texts(texts: &[&[u8]], out: &mut Vec<u8>) {
    for text in texts {
        reply::bulk(out, text);
    }
}
