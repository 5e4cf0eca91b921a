//! Compares the script engine with redis-server 7.0 or its recording: both run the same scripts, and the replies are compared byte for byte,
//! in RESP2 and in RESP3, and once more with each script as the body of a function.
//!
//! The commands of a script are executed by that redis-server in both cases, so that only the engine can differ. The scripts are in
//! `scripts/*.txt`, one after the other with an empty line between them. Lines that begin with `--` above a script belong to it. Where
//! the engine differs on purpose, its reply follows the script after `ringkv>`, and the comment says why.
//!
//! Redis 8.8 cannot be the reference here: for a script's error with a line break in it, it sends bytes that are no
//! RESP. Scripts that return a fraction, which Redis 7.0 writes with 17 digits, are among the cases of `scripts.txt`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringkv_base::codec::Protocol;
use ringkv_lua::{CommandHost, Script, ScriptOutcome, Stop, TimeLimit};

use super::frame::RawConnection;
use super::reference::{Mode, Reference};
use super::reference_server::ReferenceServer;
use crate::harness::{Requirement, command};

/// What every script is given.
const KEYS: [&[u8]; 2] = [b"key:1", b"key:2"];
const ARGUMENTS: [&[u8]; 3] = [b"argument", b"2", b"\xff\0\r\n"];
/// Fewer scripts would mean that a file was not found.
const SCRIPTS_MIN: usize = 450;

struct Case {
    place: String,
    script: String,
    /// The engine's own reply, where it differs.
    own_reply: Option<String>,
}

fn cases() -> Vec<Case> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("nodes/conformance/scripts");
    let mut cases = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let mut line = 1;
        for block in text.split("\n\n") {
            let lines = || block.lines().filter(|line| !line.is_empty());
            let script: Vec<&str> = lines().filter(|line| !line.starts_with("ringkv> ")).collect();
            let own_reply = lines().find_map(|line| line.strip_prefix("ringkv> ")).map(str::to_owned);
            if !script.is_empty() {
                cases.push(Case { place: format!("{name}:{line}"), script: script.join("\n"), own_reply });
            }
            line += block.matches('\n').count() + 2;
        }
    }
    assert!(cases.len() >= SCRIPTS_MIN, "{} scripts", cases.len());
    if let Ok(filter) = std::env::var("RINGKV_CASES") {
        cases.retain(|case| case.place.contains(&filter) || case.script.contains(&filter));
    }
    cases
}

/// A running redis-server.
struct Redis {
    /// The connection that sends scripts.
    client: RawConnection,
    /// The connections for the commands of the engine, in RESP2 and in RESP3.
    connections: [RawConnection; 2],
    _server: ReferenceServer,
}

/// Executes commands on redis-server, and words their errors as Redis does for a script.
struct RedisHost(Reference<Redis>);

impl RedisHost {
    fn ask(&mut self, args: &[&[u8]], protocol: Protocol) -> Vec<u8> {
        // A recorded reply holds only for the request that it was given to.
        let checksum = format!("{protocol:?} #{:08x}", crc32c::crc32c(&command(args))).into_bytes();
        let recorded = self.0.reply(|_| Ok(checksum.clone())).unwrap();
        assert!(recorded == checksum, "this request is not the recorded one: {}", command(args).escape_ascii());
        self.0.reply(|redis| Ok(redis.connections[usize::from(protocol == Protocol::Resp3)].ask(args)?.bytes)).unwrap()
    }

    fn flush(&mut self) {
        self.0.prepare(|redis| assert_eq!(redis.client.ask(&["FLUSHALL"]).unwrap().bytes, b"+OK\r\n"));
    }
}

impl CommandHost for RedisHost {
    fn call(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        let reply = self.ask(args, protocol);
        let text: &[u8] = match () {
            () if reply.starts_with(b"-ERR unknown command") => b"-ERR Unknown Redis command called from script\r\n",
            () if reply.starts_with(b"-ERR wrong number of arguments") => {
                b"-ERR Wrong number of args calling Redis command from script\r\n"
            }
            () => &reply,
        };
        out.extend_from_slice(text);
        Ok(())
    }

    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool> {
        let request = [b"ACL" as &[u8], b"DRYRUN", b"default"].into_iter().chain(args.iter().copied());
        let reply = self.ask(&request.collect::<Vec<_>>(), Protocol::Resp2);
        (!reply.ends_with(b"not found\r\n")).then(|| reply == b"+OK\r\n")
    }
}

/// A way to run the text of a script.
#[derive(Clone, Copy)]
enum Form {
    Script,
    Function,
}

impl Form {
    /// A library with the script as its function `f`, on the lines that it has by itself plus one.
    fn library(script: &str) -> String {
        format!("#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {script}\nend)")
    }

    fn ask(self, redis: &mut RawConnection, script: &str) -> Vec<u8> {
        let head: [&[u8]; 3] = match self {
            Self::Script => [b"EVAL", script.as_bytes(), b"2"],
            Self::Function => {
                match redis.ask(&["FUNCTION", "LOAD", "REPLACE", &Self::library(script)]).unwrap().bytes {
                    error if error.starts_with(b"-") => return error,
                    _ => [b"FCALL", b"f", b"2"],
                }
            }
        };
        redis.ask(&head.into_iter().chain(KEYS).chain(ARGUMENTS).collect::<Vec<_>>()).unwrap().bytes
    }

    fn run(self, script: &str, protocol: Protocol, host: &mut RedisHost, reply: &mut Vec<u8>) -> ScriptOutcome {
        let limit = TimeLimit(Duration::from_secs(10));
        let call = Script { source: script.as_bytes(), keys: &KEYS, args: &ARGUMENTS, random_seed: 0 };
        match self {
            Self::Script => ringkv_lua::run(&call, protocol, limit, host, reply),
            Self::Function => match ringkv_lua::load_library(Self::library(script).as_bytes()) {
                Ok(library) => ringkv_lua::run_function((&library, "f"), &call, protocol, limit, host, reply),
                Err(error) => {
                    ringkv_base::codec::reply::error(reply, &error);
                    ScriptOutcome::Replied
                }
            },
        }
    }
}

fn compare(recording: &str, version: u8, protocol: Protocol, form: Form) {
    let mut host = RedisHost(Reference::open(recording, Mode::from_environment(), Requirement::Redis7, || {
        let server = ReferenceServer::start(Requirement::Redis7);
        let connect = |version| RawConnection::connect(server.port, version).unwrap();
        Redis { client: connect(version), connections: [2, 3].map(connect), _server: server }
    }));
    let mut failures = Vec::new();
    for Case { place, script, own_reply } in cases() {
        host.0.begin(&script);
        host.flush();
        let expected = host.0.reply(|redis| Ok(form.ask(&mut redis.client, &script))).unwrap();
        host.flush();
        let mut reply = Vec::new();
        let outcome = form.run(&script, protocol, &mut host, &mut reply);
        let [expected, reply] = [&expected, &reply].map(|bytes| bytes.escape_ascii().to_string());
        let same = outcome == ScriptOutcome::Replied
            && match &own_reply {
                None => reply == expected,
                Some(own) => reply != expected && reply == *own,
            };
        if !same {
            let own = own_reply.map(|own| format!("\n  on purpose: {own}")).unwrap_or_default();
            failures.push(format!("{place}: {script}\n  redis:  {expected}\n  ringkv: {reply} ({outcome:?}){own}"));
        }
    }
    assert!(failures.is_empty(), "{} scripts differ:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn scripts_reply_as_in_redis_in_resp2() {
    compare("scripts-resp2", 2, Protocol::Resp2, Form::Script);
}

#[test]
fn scripts_reply_as_in_redis_in_resp3() {
    compare("scripts-resp3", 3, Protocol::Resp3, Form::Script);
}

#[test]
fn scripts_reply_as_in_redis_as_functions() {
    compare("functions-resp3", 3, Protocol::Resp3, Form::Function);
}
