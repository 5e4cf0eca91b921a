-- Edits members of hashes, sets and sorted sets, each only if it still has the state that the undo has found.
--
-- For each key, ARGV has its type, its found and its wanted expiry, and the number of its edits. An edit is four words:
-- the member's name, its found and its wanted value, and the option for the expiry of a field. A value is empty if the
-- member is missing, and otherwise begins with a sign that is dropped. The reply has 1 for each key that was as found.

local REMOVALS = { hash = "HDEL", set = "SREM", zset = "ZREM" }

local function has(key, kind, name, expected)
  local value
  if kind == "hash" then
    value = redis.call("HGET", key, name)
  elseif kind == "set" then
    value = redis.call("SISMEMBER", key, name) == 1 and ""
  else
    value = redis.call("ZSCORE", key, name)
  end
  if not value or expected == "" then
    return not value and expected == ""
  end
  return value == expected:sub(2) or kind == "zset" and tonumber(value) == tonumber(expected:sub(2))
end

local function put(key, kind, name, value, expiry)
  if kind == "set" then
    redis.call("SADD", key, name)
  elseif kind == "zset" then
    redis.call("ZADD", key, value, name)
  elseif expiry == "" then
    redis.call("HSET", key, name, value)
  elseif expiry == "KEEPTTL" then
    redis.call("HSETEX", key, expiry, "FIELDS", 1, name, value)
  else
    redis.call("HSETEX", key, "PXAT", expiry, "FIELDS", 1, name, value)
  end
end

-- Applies the words of ARGV from `first` to `last` to one key. Returns 1 if all was as it was found.
local function edit(key, first, last)
  local kind, found_expiry, wanted_expiry = unpack(ARGV, first, first + 2)
  if redis.call("TYPE", key).ok ~= kind then
    return 0
  end

  local is_done = 1
  for at = first + 4, last, 4 do
    local name, found, wanted, expiry = unpack(ARGV, at, at + 3)
    if not has(key, kind, name, found) then
      is_done = 0
    elseif wanted == "" then
      redis.call(REMOVALS[kind], key, name)
    else
      put(key, kind, name, wanted:sub(2), expiry)
    end
  end

  if found_expiry == wanted_expiry then
    return is_done
  elseif redis.call("PEXPIRETIME", key) ~= tonumber(found_expiry) then
    return 0
  elseif wanted_expiry == "-1" then
    redis.call("PERSIST", key)
  else
    redis.call("PEXPIREAT", key, wanted_expiry)
  end
  return is_done
end

local results = {}
local first = 1
for index, key in ipairs(KEYS) do
  local last = first + 3 + 4 * ARGV[first + 3]
  results[index] = edit(key, first, last)
  first = last + 1
end
return results
