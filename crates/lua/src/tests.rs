//! What a script cannot do to its thread, and what it cannot leave to the next one.
//!
//! That replies and errors are those of Redis is tested by `tests/nodes/conformance/scripts.rs`, beside a real one.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::*;

/// Long enough for any honest script here, in a slow build on a busy machine.
const PATIENT: TimeLimit = TimeLimit(Duration::from_mins(1));
const SHORT: TimeLimit = TimeLimit(Duration::from_millis(50));
/// A script that has to end after [`SHORT`] uses less processor time than this, however busy the machine is.
const SOON: Duration = Duration::from_secs(10);

/// Returns its arguments' count, and stops the script at the command `stop`.
#[derive(Default)]
struct TestHost {
    calls: usize,
}

impl CommandHost for TestHost {
    fn call(&mut self, args: &[&[u8]], _: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        self.calls += 1;
        match args[0] {
            b"stop" => return Err(Stop),
            b"panic" => panic!("the host fails"),
            b"echo" => ringkv_base::codec::reply::bulk(out, &args[1..].join(&b' ')),
            b"reply" => out.extend_from_slice(args[1]),
            b"large" => ringkv_base::codec::reply::bulk(out, &vec![b'x'; 100 << 20]),
            _ => ringkv_base::codec::reply::integer(out, i64::try_from(args.len()).unwrap_or_default()),
        }
        Ok(())
    }

    fn may_call(&mut self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }
}

fn run_for(source: &str, limit: TimeLimit, host: &mut TestHost) -> (ScriptOutcome, String) {
    let mut out = Vec::new();
    let script = Script { source: source.as_bytes(), keys: &[b"key"], args: &[], random_seed: 0 };
    let outcome = run(&script, Protocol::Resp2, limit, host, &mut out);
    (outcome, String::from_utf8_lossy(&out).into_owned())
}

fn reply(source: &str) -> String {
    let (outcome, reply) = run_for(source, PATIENT, &mut TestHost::default());
    assert_eq!(outcome, ScriptOutcome::Replied, "{source}");
    reply
}

/// The thread's VM works, and is as new.
#[track_caller]
fn assert_works() {
    assert_eq!(reply("return {#KEYS, redis.call('a', 'b'), rawget(_G, 'x'), math.x}"), "*2\r\n:1\r\n:2\r\n");
    assert_eq!(reply("local n = 0 for i = 1, 1e5 do n = n + 1 end return n"), ":100000\r\n");
}

#[track_caller]
fn assert_times_out(source: &str) {
    let processor_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let before = processor_time();
    assert_eq!(run_for(source, SHORT, &mut TestHost::default()), (ScriptOutcome::TimedOut, String::new()), "{source}");
    let used = processor_time().saturating_sub(before);
    assert!(used < SOON, "{source}: {used:?}");
    assert_works();
}

#[test]
fn endless_scripts_end() {
    for source in [
        "while true do end",
        "local function f() while true do end end while true do pcall(f) end",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "local f = function() while true do end end while true do coroutine.resume(coroutine.create(f)) end",
        "coroutine.wrap(function() while true do end end)()",
        "while true do pcall(redis.call, 'a') end",
        "local t = {} while true do pcall(string.gsub, 'a', 'a', function() while true do end end) end",
        "local t = {3, 2, 1} while true do pcall(table.sort, t, function() while true do end end) end",
        "setmetatable(KEYS, {__index = function(t, k) while true do end end}) return KEYS.x",
        "return string.find(('a'):rep(60), ('a?'):rep(60) .. ('a'):rep(61))",
        "while true do pcall(string.find, ('a'):rep(60), ('a?'):rep(60) .. ('a'):rep(61)) end",
        "return string.find(('a'):rep(1e6), '.-.-.-b')",
        "local text = ('a'):rep(50) while true do text:find('.-.-b') end",
        "load(function() while true do end end)",
        "load(function() return ' ' end) while true do end",
    ] {
        assert_times_out(source);
    }
}

#[test]
fn loops_of_libraries_and_of_the_reply_end() {
    // A table with 2^40 leaves, one with 30 elements and a length of 2^29, and 7000 times one long string of digits.
    const TREE: &str = "local t = {} for i = 1, 40 do t = {t, t} end";
    const SPARSE: &str = "local s = '' for i = 29, 0, -1 do s = s .. '[' .. 2^i .. ']=1,' end \
                          local t = loadstring('return {' .. s .. '}')()";
    const DIGITS: &str = "local s, t = ('0'):rep(4e6), {} for i = 1, 7000 do t[i] = s end";
    for (data, work) in [
        (TREE, "return t"),
        (TREE, "return cjson.encode(t)"),
        ("local t = {} t[1] = t t[2] = t", "return t"),
        ("local t = {} t.map = {[t] = t}", "return t"),
        ("local t = {} t.set = {[t] = 1, [{t}] = 1}", "return t"),
        ("local t = {} for i = 1, 9 do t[i] = t end", "return cmsgpack.pack(t)"),
        ("cjson.encode_sparse_array(false, 0)", "return cjson.encode({[2^40] = 1})"),
        ("", "table.insert({}, -2^31, 1)"),
        (SPARSE, "table.insert(t, 1, 1)"),
        (SPARSE, "table.remove(t, 1)"),
        (SPARSE, "table.foreachi(t, math.randomseed)"),
        (SPARSE, "table.sort(t, redis.debug)"),
        (DIGITS, "table.sort(t)"),
        (DIGITS, "return math.max(unpack(t))"),
        (DIGITS, "return string.char(unpack(t))"),
        (DIGITS, "return ('%d'):rep(#t):format(unpack(t))"),
        (DIGITS, "return bit.bor(unpack(t))"),
        (DIGITS, "return struct.pack(('b'):rep(#t), unpack(t))"),
        ("local s = ('b'):rep(1e6)", "return s:find('[' .. ('a'):rep(1e6) .. ']')"),
        ("local s = ('a'):rep(4e6)", "return s:find('(a*)%1b')"),
        ("local s = ('a'):rep(1e5)", "return s:gsub('x*', ('%0'):rep(1e5))"),
        ("local s = 'x' for i = 1, 23 do s = s .. s end", "while true do s:upper() end"),
        ("local function f(n) for i = 1, n do coroutine.wrap(f)(n - 1) end end", "f(15)"),
        ("", "loadstring('return ' .. ('a and '):rep(1e6) .. 'a')"),
        ("", "load(math.random)"),
    ] {
        assert_times_out(&format!("{data} {work}"));
    }
}

#[test]
fn the_compiler_ends() {
    let source = format!("return {}a", "a and ".repeat(1_000_000));
    assert_eq!(run_for(&source, SHORT, &mut TestHost::default()), (ScriptOutcome::TimedOut, String::new()));
    assert_eq!(check(source.as_bytes(), Duration::ZERO, 64 << 20), Err(CompileError::TimedOut));
}

#[test]
fn what_repeats_one_long_string_is_bounded() {
    const DATA: &str = "local s, t = ('x'):rep(1e7), {} for i = 1, 7000 do t[i] = s end";
    for (work, error) in [
        ("return t", "-ERR the script's reply is longer than 256 MB"),
        ("return redis.call(unpack(t))", "-ERR the arguments of this command are longer than 64 MB"),
        ("return table.concat(t)", "-ERR not enough memory"),
        ("return cmsgpack.pack(t)", "-ERR not enough memory"),
        ("return struct.pack(('c0'):rep(#t), unpack(t))", "-ERR not enough memory"),
        ("return ('x'):rep(1e5):gsub('.+', ('%0'):rep(1e5))", "-ERR not enough memory"),
        (
            "local function f() local n = 0 string.gsub('ab', '.', function() n = n + 1 return n == 1 and s or f() end) end f()",
            "-ERR not enough memory",
        ),
    ] {
        let reply = reply(&format!("{DATA} {work}"));
        assert!(reply.starts_with(error), "{work}: {reply:.200}");
        assert_works();
    }
}

#[test]
fn garbage_does_not_use_up_the_memory() {
    for kept_megabytes in [0, 40] {
        let source = format!(
            "local s, kept = ('x'):rep(1e6), {{}} for i = 1, {kept_megabytes} do kept[i] = i .. s end \
             local n = 0 for i = 1, 200 do n = n + #(s .. i) end return n"
        );
        assert_eq!(reply(&source), ":200000492\r\n", "{kept_megabytes} MB");
    }
}

#[test]
fn iterators_of_gmatch_are_not_limited() {
    let source = "local t = {} for i = 1, 1e4 do t[i] = ('a,' .. i):gmatch('%d+') end return t[#t]()";
    assert_eq!(reply(source), "$5\r\n10000\r\n");
}

#[test]
fn a_stopped_script_does_nothing_more() {
    for source in [
        "redis.call('stop') redis.call('a')",
        "pcall(redis.call, 'stop') redis.call('a') return 1",
        "redis.pcall('stop') return redis.call('a')",
        "while true do pcall(redis.call, 'stop') end",
        "while true do pcall(function() redis.call('stop') end) end",
        "pcall(string.gsub, 'a', 'a', function() redis.call('stop') end) return redis.call('a')",
        "coroutine.resume(coroutine.create(function() redis.call('stop') end)) redis.call('a') return 2",
        "xpcall(function() redis.call('stop') end, function() redis.call('a') end) return 2",
    ] {
        let mut host = TestHost::default();
        assert_eq!(run_for(source, PATIENT, &mut host), (ScriptOutcome::Stopped, String::new()), "{source}");
        assert_eq!(host.calls, 1, "{source}");
        assert_works();
    }
}

#[test]
fn memory_is_bounded() {
    for source in [
        "return ('x'):rep(1e9)",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {} end",
        "local t = {} for i = 1, 1e9 do t[i] = ('x'):rep(1e6) .. i end",
        "return (('x'):rep(1e6):gsub('x', ('y'):rep(1e6)))",
        "return redis.call('large')",
        "return #cmsgpack.unpack('\\221\\0\\160\\0\\0' .. ('\\1'):rep(160 * 2^16))",
        "return #cjson.decode('[' .. ('{},'):rep(2e6) .. '1]')",
        "local t, s = {}, ('x'):rep(1e4) for i = 1, 1e5 do t[i] = false end for i = 1, 1e5 do t[i] = redis.call('echo', s, i) end",
        "return table.concat({('x'):rep(3e7), ('x'):rep(3e7), ('x'):rep(3e7)})",
    ] {
        let reply = reply(source);
        assert!(reply.starts_with("-ERR not enough memory script: "), "{source}: {reply:.200}");
        assert_works();
    }
}

#[test]
fn numbers_keep_their_places_among_the_arguments_of_a_command() {
    let source = "return redis.call('echo', 1, 'a', -2.5, '', 3, 4, 2^53, 1e-300 / 3, 'b')";
    assert_eq!(reply(source), "$56\r\n1 a -2.5  3 4 9007199254740992 3.3333333333333334e-301 b\r\n");
    assert_eq!(reply("local t = {} for i = 1, 7990 do t[i] = i end return redis.call(unpack(t))"), ":7990\r\n");
}

#[test]
fn keys_that_lua_refuses_are_errors_that_a_script_can_catch() {
    for (work, error) in [
        (r"cmsgpack.unpack, '\145\129\192\1'", "table index is nil"),
        (r"cmsgpack.unpack, '\129\202\127\192\0\0\1'", "table index is NaN"),
        (r"redis.call, 'reply', '%1\r\n_\r\n:1\r\n'", "table index is nil"),
        (r"redis.call, 'reply', '*2\r\n*1\r\n:1x\r\n'", "ERR the reply of a command is malformed"),
    ] {
        let source = format!("local text for i = 1, 3000 do text = select(2, pcall({work})) end return text");
        assert_eq!(reply(&source), format!("${}\r\n{error}\r\n", error.len()), "{work}");
    }
}

#[test]
fn nothing_is_left_for_the_next_script() {
    for source in [
        "KEYS.x = 1 KEYS[2] = 2 setmetatable(KEYS, {__index = {y = 1}})",
        "table.insert(math, 1) table.insert(_G, 'x') table.insert(string, 5, 'x')",
        "rawset(_G, 'x', 1)",
        "rawset(math, 'x', 1)",
        "x = 1",
        "getmetatable('').__index = nil",
        "getmetatable('').__index.x = 1",
        "redis.setresp(3)",
        "collectgarbage('stop')",
        "cjson.encode_max_depth(1) cjson.encode_sparse_array(true)",
        "coroutine.wrap(function() coroutine.yield() end)()",
        "math.randomseed(7)",
        "table.insert(math, 1) redis.call('stop')",
        "pcall(string.gsub, 'a', 'a', function() error({}) end)",
    ] {
        run_for(source, PATIENT, &mut TestHost::default());
        assert_works();
        assert_eq!(
            reply(
                "return {KEYS.x or 0, #KEYS, #math, #_G, #string, ('a'):upper(), cjson.encode({{1}}), math.random(1e9), false}"
            ),
            "*9\r\n:0\r\n:1\r\n:0\r\n:0\r\n:0\r\n$1\r\nA\r\n$5\r\n[[1]]\r\n:170828037\r\n$-1\r\n",
            "{source}"
        );
    }
}

#[test]
fn a_host_that_panics_takes_only_its_own_run() {
    for source in ["pcall(redis.call, 'panic') return 1", "redis.call('panic') return 1"] {
        let result = std::panic::catch_unwind(|| run_for(source, PATIENT, &mut TestHost::default()));
        assert!(result.is_err(), "{source}");
        assert_works();
    }
}

#[test]
fn bytecode_is_refused() {
    let source = "return {loadstring(string.dump(function() return 1 end)), 1}";
    assert_eq!(reply(source), "*0\r\n");
    assert!(reply("\x1bLua").starts_with("-ERR Error compiling script (new function): attempt to load a binary chunk"));
}

#[test]
fn scripts_are_checked_without_a_run() {
    let check = |source: &[u8]| check(source, PATIENT.0, 64 << 20).map(|()| flags(source).unwrap());
    assert_eq!(check(b"return redis.call('a')"), Ok(ScriptFlags::default()));
    let flags = ScriptFlags { no_writes: true, allow_stale: true, ..ScriptFlags::default() };
    assert_eq!(check(b"#!lua flags=no-writes,allow-stale\nreturn 1"), Ok(flags));
    let error = "ERR Error compiling script (new function): user_script:1: '=' expected near 'x'";
    assert_eq!(check(b"#!lua\tflags=no-writes \"flags=allow-stale\"\r\nreturn 1"), Ok(flags));
    assert_eq!(check(b"x x"), Err(CompileError::Invalid(error.to_owned())));
}

#[test]
fn the_compiler_does_not_inherit_the_memory_limit_of_an_earlier_request() {
    let source = format!("return #'{}'", "x".repeat(3 << 20));
    assert!(matches!(check(source.as_bytes(), PATIENT.0, 1 << 20), Err(CompileError::Invalid(_))));
    assert_eq!(reply(&source), ":3145728\r\n");
}

#[test]
fn many_scripts_fit() {
    for number in 0..3000 {
        assert_eq!(reply(&format!("return {number}")), format!(":{number}\r\n"));
    }
    assert_eq!(reply("return select('#', cmsgpack.unpack(('\\161x'):rep(7900)))"), ":7900\r\n");
}
