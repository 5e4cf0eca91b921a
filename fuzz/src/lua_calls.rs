//! Makes a script of library calls from a list of choices, since most changes to the text of a script only break its syntax.

use std::fmt::Write;

const CALLS_MAX: usize = 8;
const DEPTH_MAX: usize = 3;

#[rustfmt::skip]
const FUNCTIONS: &[&str] = &[
    "cjson.encode", "cjson.decode", "cjson.encode_sparse_array", "cjson.encode_max_depth", "cjson.decode_max_depth",
    "cjson.encode_number_precision", "cjson.encode_invalid_numbers", "cjson.decode_invalid_numbers", "cjson.new",
    "cmsgpack.pack", "cmsgpack.unpack", "cmsgpack.unpack_one", "cmsgpack.unpack_limit",
    "struct.pack", "struct.unpack", "struct.size",
    "bit.tobit", "bit.tohex", "bit.bnot", "bit.band", "bit.bor", "bit.bxor", "bit.lshift", "bit.rshift", "bit.arshift", "bit.rol",
    "bit.ror", "bit.bswap",
    "string.find", "string.match", "string.gsub", "matches", "string.format", "string.rep", "string.sub", "string.byte",
    "string.char", "string.reverse", "string.upper", "string.lower", "string.len", "string.dump",
    "table.concat", "table.insert", "table.remove", "table.sort", "table.maxn", "table.getn", "table.foreach", "table.foreachi",
    "unpack", "select", "next", "rawget", "rawset", "rawequal", "setmetatable", "getmetatable", "tonumber", "tostring", "error",
    "assert", "xpcall", "load", "loadstring", "collectgarbage", "coroutine.wrap", "coroutine.create", "coroutine.resume",
    "coroutine.yield", "math.random", "math.randomseed", "math.ldexp", "math.fmod", "math.max",
    "redis.call", "redis.pcall", "redis.sha1hex", "redis.error_reply", "redis.status_reply", "redis.setresp", "redis.acl_check_cmd",
    "v[1]", "v[2]",
];

#[rustfmt::skip]
const VALUES: &[&str] = &[
    "nil", "true", "false", "0", "1", "-1", "2", "3", "0.5", "255", "1000", "7999", "8000", "1e6", "2^31 - 1", "2^31", "-2^31", "2^32",
    "2^53", "2^63", "-2^63", "1e308", "1 / 0", "-1 / 0", "0 / 0",
    "''", "'a'", "'%'", "'(a*)*b'", "'.-.-.-x'", "'%b()'", "'%f[%w]'", "'()'", "'%1%0'", "'%99.99f'", "'%q%s'", "'>I16c0s'", "'!4xd'",
    "'c2147483647'", "'stop'", "'fail'", "'mixed'", "'x'", "'err'", "'ok'", "'map'", "'set'", "'double'", "'big_number'", "'#'",
    "'\\r\\n'", "'count'", "'__index'", "('a'):rep(1e5)", "('['):rep(2000)", "('\\145'):rep(2000)",
    "cjson.null", "_G", "string", "KEYS", "ARGV", "cyclic()", "shared(40)", "deep(2000)", "range(300)", "range(9000)", "{[2^31 - 1] = 1}",
    "hostile()", "function() return true end", "function(...) return ... end", "function() while true do end end", "error",
    "coroutine.yield",
];

/// The functions that the values above are made with.
const HELPERS: &str = "local v = {}
local function cyclic() local t = {} t[1] = t t[2] = t return t end
local function shared(n) local t = {1} for _ = 1, n do t = {t, t} end return t end
local function deep(n) local t = {} for _ = 1, n do t = {t} end return t end
local function range(n) local t = {} for i = 1, n do t[i] = -i end return t end
local function hostile()
  local function same(t) return t end
  return setmetatable({}, {__index = same, __call = same, __concat = same, __lt = same, __tostring = same})
end
local function matches(...) local n = 0 for _ in string.gmatch(...) do n = n + 1 end return n end
";

pub(crate) fn script(choices: &[u8]) -> String {
    let (mut choices, mut text) = (Choices(choices), HELPERS.to_owned());
    for number in 1..=CALLS_MAX {
        let function = choices.pick(FUNCTIONS);
        let arguments: String = (0..choices.below(5)).map(|_| ", ".to_owned() + &choices.value(0)).collect();
        writeln!(text, "v[{number}] = select(2, pcall(function(...) return {function}(...) end{arguments}))")
            .expect("a string takes any text");
        if choices.0.len() < 2 {
            break;
        }
    }
    text + "return " + if choices.below(2) == 0 { "v" } else { "v[1]" }
}

struct Choices<'a>(&'a [u8]);

impl Choices<'_> {
    /// The next choice; 0 when there is none.
    fn below(&mut self, count: usize) -> usize {
        self.0.split_off_first().map_or(0, |&byte| usize::from(byte) % count)
    }

    fn pick(&mut self, options: &[&'static str]) -> &'static str {
        options[self.below(options.len())]
    }

    fn value(&mut self, depth: usize) -> String {
        match self.below(8) {
            3 => format!("ARGV[{}]", self.below(3) + 1),
            4 => format!("v[{}]", self.below(CALLS_MAX) + 1),
            5 => format!("{}", self.below(256).cast_signed() - 128),
            6 if depth < DEPTH_MAX => {
                format!("{{{}}}", (0..self.below(4)).map(|_| self.value(depth + 1) + ", ").collect::<String>())
            }
            7 if depth < DEPTH_MAX => format!("{{[{}] = {}}}", self.value(depth + 1), self.value(depth + 1)),
            _ => self.pick(VALUES).to_owned(),
        }
    }
}
