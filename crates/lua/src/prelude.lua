-- What a script finds in its global table, and what stands between it and the VM.
--
-- The table with the globals and those of the libraries are never in a script's hands: it gets an empty guard for each, which reads
-- from the table and refuses to be written. Errors of Rust functions are userdata until `visible` makes Lua values of them, which
-- happens wherever a script can see an error.

local native, call_script, contents = ...

local error, pcall, resume, type, rawget = error, pcall, coroutine.resume, type, rawget
local setmetatable, visible = setmetatable, native.visible

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

-- `next`, `rawget` and the like find a guard's table in `contents`.
local function guarded(content)
  local guard = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
  contents[guard] = content
  return guard
end

-- Lua makes these texts where no protected call would catch a lack of memory. They take none as long as they exist.
contents.texts = { "C stack overflow", "cannot resume non-suspended coroutine", "error in error handling" }

-- The iterator of `string.gmatch`. A closure of Rust would hold two of mlua's 8000 references until it is collected.
local next_match = native.next_match

local function matches(subject, pattern)
  local from = 0
  local function found(after, ...)
    from = after
    return ...
  end
  return function()
    return found(next_match(subject, pattern, from))
  end
end

string.gmatch = native.gmatch(matches)
string.gfind = string.gmatch

-- A panic of Rust goes on in `visible`, so no script catches one.
-- Where the error is a table with a text in `err`, as that of a command is, pcall returns the text.
local function caught(ok, ...)
  if ok then
    return true, ...
  end
  local value = visible((...))
  if type(value) == "table" then
    local text = rawget(value, "err")
    if type(text) == "string" or type(text) == "number" then
      value = text
    end
  end
  return false, value
end

local function resumed(ok, ...)
  if ok then
    return true, ...
  end
  return false, visible((...))
end

local function handled(handler, ok, ...)
  if ok then
    return true, ...
  end
  local _, value = pcall(handler, visible((...)))
  return false, visible(value)
end

local globals = {
  _VERSION = _VERSION,
  assert = assert,
  collectgarbage = native.collectgarbage,
  error = error,
  gcinfo = native.gcinfo,
  getmetatable = getmetatable,
  ipairs = ipairs,
  load = native.load,
  loadstring = native.loadstring,
  next = next,
  pairs = pairs,
  pcall = function(...)
    return caught(pcall(...))
  end,
  rawequal = rawequal,
  rawget = rawget,
  rawset = rawset,
  select = select,
  setmetatable = setmetatable,
  tonumber = tonumber,
  tostring = tostring,
  type = type,
  unpack = unpack,
  -- Lua calls the handler where the error is raised. If a hook has raised it, no hook would end that handler.
  xpcall = function(called, handler)
    return handled(handler, pcall(called))
  end,
  coroutine = guarded({
    create = coroutine.create,
    resume = function(...)
      return resumed(resume(...))
    end,
    running = coroutine.running,
    status = coroutine.status,
    wrap = coroutine.wrap,
    yield = coroutine.yield,
  }),
  math = guarded(math),
  string = guarded(string),
  table = guarded(table),
}

for name, library in pairs(native.libraries) do
  globals[name] = guarded(library)
end

local function missing(_, name)
  if type(name) ~= "string" and type(name) ~= "number" then
    error("Second argument to luaProtectedTableError must be a string or number", 2)
  end
  error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
end

local strict = { __index = missing, __metatable = guarded({ __index = missing }) }
setmetatable(globals, strict)

-- The guard of the globals has a metatable of its own, since the text of a library finds other globals behind it.
local access = { __index = globals, __newindex = refuse, __metatable = false }
local environment = setmetatable({}, access)
contents[environment] = globals
globals._G = environment

-- Functions have `redis` without what only serves old scripts and their debugger.
local of_scripts, of_functions = globals.redis, {}
for name, value in pairs(native.libraries.redis) do
  of_functions[name] = value
end
of_functions.breakpoint, of_functions.debug, of_functions.replicate_commands = nil, nil, nil
of_functions = guarded(of_functions)

local registration = { register_function = native.register_function }
for _, name in ipairs({ "log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM" }) do
  registration[name] = native.libraries.redis[name]
end
registration = guarded(setmetatable(registration, strict))
local library_globals = setmetatable({ redis = registration, server = registration }, strict)

-- Methods of strings come from the library itself, but a script that asks for their metatable gets a guard, too.
local methods = getmetatable("")
methods.__index = string
methods.__metatable = guarded({ __index = globals.string })

-- Each of these sets the globals that its run needs, since the run before may have been ended at any instruction.
-- `server` is Valkey's name for `redis`.
local function run_script(script, keys, arguments)
  access.__index, globals.redis, globals.server, globals.KEYS, globals.ARGV = globals, of_scripts, of_scripts, keys, arguments
  return call_script(script)
end

local function run_function(callback, keys, arguments)
  access.__index, globals.redis, globals.server, globals.KEYS, globals.ARGV = globals, of_functions, of_functions, nil, nil
  return call_script(callback, keys, arguments)
end

local function run_library(library)
  access.__index = library_globals
  return call_script(library)
end

return run_script, run_function, run_library, environment
