//! Scripts, and above all their calls of the libraries. A run has to end soon after its time limit, with a whole reply, and
//! leave the VM as it was.
//!
//! An input is a script and its arguments, with `\n@@` between them. If the script begins with a zero byte, it is instead a
//! list of choices from which calls are made.

use std::time::Duration;

use ringkv::codec::{Protocol, reply};
use ringkv::script::{self, CommandHost, Script, ScriptOutcome, Stop, TimeLimit};
use rustix::time::{ClockId, clock_gettime};

use crate::{lua_calls, split};

const TIME_LIMIT: Duration = Duration::from_millis(20);
/// The processor time of a run at most. One step may go through all memory of the VM, which is slow in instrumented code.
const PROCESSOR_TIME_MAX: Duration = Duration::from_secs(3);
/// What a run may change, and the next one must not see.
const PROBE: &[u8] =
    b"return {('a'):upper(), cjson.encode({1 / 3}), type(rawget(_G, 'x')), type(rawget(string, 'x')), #KEYS}";
const PROBE_REPLY: &[u8] = b"*5\r\n$1\r\nA\r\n$18\r\n[0.33333333333333]\r\n$3\r\nnil\r\n$3\r\nnil\r\n:1\r\n";

/// Replies in a way that depends on the name of the command.
struct Host;

impl CommandHost for Host {
    fn call(&mut self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        match (args[0], protocol) {
            (b"stop", _) => return Err(Stop),
            (b"fail", _) => reply::error(out, "ERR it has failed"),
            (b"mixed", Protocol::Resp2) => out.extend(b"*4\r\n+OK\r\n:-7\r\n$-1\r\n*1\r\n*-1\r\n"),
            (b"mixed", Protocol::Resp3) => out.extend(b"%2\r\n+OK\r\n,1.5\r\n#t\r\n~2\r\n_\r\n=5\r\ntxt:a\r\n"),
            _ => {
                reply::array(out, args.len());
                for word in args {
                    reply::bulk(out, word);
                }
            }
        }
        Ok(())
    }

    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool> {
        args.get(1).map(|word| word.is_empty())
    }
}

/// Runs the script that the input stands for.
pub fn check(input: &[u8]) {
    let mut parts = split(input, b"\n@@");
    let (text, args) = (parts.next().unwrap_or_default(), parts.collect::<Vec<_>>());
    let made = text.strip_prefix(b"\0").map(lua_calls::script);
    let source = made.as_ref().map_or(text, String::as_bytes);
    let protocol = if args.len() % 2 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };

    let began = processor_time();
    let (outcome, out) = run(source, &args, protocol, TIME_LIMIT);
    let (taken, shown) = (processor_time().saturating_sub(began), || String::from_utf8_lossy(source));
    assert!(taken <= PROCESSOR_TIME_MAX, "a run has taken {taken:?}:\n{}", shown());
    assert!(if outcome == ScriptOutcome::Replied { is_one_reply(&out) } else { out.is_empty() }, "{}", shown());

    let (_, probed) = run(PROBE, &[], Protocol::Resp2, Duration::from_mins(1));
    assert!(probed == PROBE_REPLY, "the next script replies {} after:\n{}", probed.escape_ascii(), shown());
}

fn run(source: &[u8], args: &[&[u8]], protocol: Protocol, limit: Duration) -> (ScriptOutcome, Vec<u8>) {
    let (script, mut out) = (Script { source, keys: &[b"key"], args, random_seed: 0 }, Vec::new());
    (script::run(&script, protocol, TimeLimit(limit), &mut Host, &mut out), out)
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

/// Whether a client reads these bytes as exactly one reply.
fn is_one_reply(mut bytes: &[u8]) -> bool {
    let mut missing = 1_usize;
    while missing > 0 {
        let Some(end) = bytes.iter().position(|byte| b"\r\n".contains(byte)) else { return false };
        let (Some((&kind, text)), Some(rest)) = (bytes[..end].split_first(), bytes[end..].strip_prefix(b"\r\n")) else {
            return false;
        };
        (bytes, missing) = (rest, missing - 1);
        match (kind, str::from_utf8(text).ok().and_then(|text| text.parse::<usize>().ok())) {
            (b'$' | b'=', Some(len)) => match rest.get(len..).and_then(|rest| rest.strip_prefix(b"\r\n")) {
                Some(rest) => bytes = rest,
                None => return false,
            },
            (b'*' | b'~', Some(count)) => missing += count,
            (b'%', Some(count)) => missing += 2 * count,
            (b'$' | b'*', None) if text == b"-1" => {}
            (b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(', _) => {}
            _ => return false,
        }
    }
    bytes.is_empty()
}
