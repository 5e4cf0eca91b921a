//! The deepest recursion of a script fits the stack of a thread.
//!
//! That holds for optimised code, as every build of a node has. The gate does not optimise the unit tests, so these are here.

use std::time::Duration;

use ringkv_base::codec::Protocol;
use ringkv_lua::{CommandHost, Script, ScriptOutcome, Stop, TimeLimit};

/// Replies to each command with the number of its words.
struct CountingHost;

impl CommandHost for CountingHost {
    fn call(&mut self, args: &[&[u8]], _: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        ringkv_base::codec::reply::integer(out, args.len().try_into().unwrap());
        Ok(())
    }

    fn may_call(&mut self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }
}

fn reply(source: &str) -> String {
    let mut out = Vec::new();
    let script = Script { source: source.as_bytes(), keys: &[b"key"], args: &[], random_seed: 0 };
    let outcome =
        ringkv_lua::run(&script, Protocol::Resp2, TimeLimit(Duration::from_mins(1)), &mut CountingHost, &mut out);
    assert_eq!(outcome, ScriptOutcome::Replied, "{source}");
    String::from_utf8_lossy(&out).into_owned()
}

/// The thread's VM works, and is as new.
#[track_caller]
fn assert_works() {
    assert_eq!(reply("return {#KEYS, redis.call('a', 'b'), rawget(_G, 'x'), math.x}"), "*2\r\n:1\r\n:2\r\n");
    assert_eq!(reply("local n = 0 for i = 1, 1e5 do n = n + 1 end return n"), ":100000\r\n");
}

/// Finalizers and the deepest recursion of each library run where Lua's stacks are full, on a thread with a stack of 2 MB.
#[test]
fn libraries_work_at_any_depth() {
    const WORK: &str = "
        local nested = {} for i = 1, 999 do nested = {key = nested} end
        local function work()
            for i = 1, 200 do pcall(string.rep) table.concat({i, 'x'}) end
            cjson.decode(cjson.encode(nested))
            cmsgpack.unpack(('\\145'):rep(999) .. '\\1')
            string.find(('a'):rep(199), ('a?'):rep(199))
            redis.call('a')
        end
        local left = 4
        local function deeper(call)
            pcall(call, function() deeper(call) end)
            if left > 0 then left = left - 1 pcall(work) end
        end";
    for call in [
        "function(f) f() end",
        "function(f) coroutine.wrap(f)() end",
        "function(f) string.gsub('a', 'a', f) end",
        "function(f) table.sort({1, 2}, f) end",
        "function(f) assert(load(f)) end",
    ] {
        assert_eq!(reply(&format!("{WORK} deeper({call}) work() return left")), ":0\r\n", "{call}");
        assert_works();
    }
}

#[test]
fn recursion_is_an_error() {
    for source in [
        "local function f() return 1 + f() end return f()",
        "local function f() return (pcall(f)) end f() error('end')",
        "local function f(s) return s:gsub('a', f) end return f('a')",
        "local function f() return coroutine.wrap(f)() end return f()",
        "local t = {} setmetatable(t, {__index = function(t, k) return t[k] end}) return t.x",
        "return ('a'):rep(1e5):find(('a?'):rep(1e5))",
        "return loadstring(('('):rep(1e5))()",
        "return cjson.decode(('['):rep(1e6))",
        "return cmsgpack.unpack(('\\145'):rep(1e6))",
    ] {
        let reply = reply(source);
        assert!(reply.starts_with("-ERR "), "{source}: {reply:.200}");
        assert_works();
    }
    for source in ["local t = {} t[1] = t return t", "local t = {} t.map = {t} return t"] {
        assert!(reply(source).ends_with("-ERR reached lua stack limit\r\n"), "{source}");
    }
}
