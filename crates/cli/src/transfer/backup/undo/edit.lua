-- Edits members of a hash, a set or a sorted set, each only if it still has the state that the undo has found.
--
-- ARGV has the key's type, its found and its wanted expiry, and then four words for each member: its name, its found and
-- its wanted value, and the option for the expiry of a field. A value is empty if the member is missing, and otherwise
-- begins with a sign that is dropped. The reply is 1 if all was as it was found.

local key, kind, found_expiry, wanted_expiry = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
if redis.call("TYPE", key).ok ~= kind then
  return 0
end

local function has(name, expected)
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

local function put(name, value, expiry)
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

local removal = { hash = "HDEL", set = "SREM", zset = "ZREM" }
local is_done = 1
for at = 4, #ARGV, 4 do
  local name, found, wanted, expiry = unpack(ARGV, at, at + 3)
  if not has(name, found) then
    is_done = 0
  elseif wanted == "" then
    redis.call(removal[kind], key, name)
  else
    put(name, wanted:sub(2), expiry)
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
