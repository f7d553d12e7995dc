-- Part of the prelude. Builds the `redis` library.
local internal, running, pack, is_string_or_number = ...

local error, select, tonumber, type = error, select, tonumber, type
local concat, modf = table.concat, math.modf

local major, minor, patch = string.match(internal.redis_version, '(%d+)%.(%d+)%.(%d+)')

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = internal.redis_version, REDIS_VERSION_NUM = (major * 256 + minor) * 256 + patch,
}

local function raise(message)
  error({ err = 'ERR ' .. message })
end

-- Up to this many arguments are passed directly, which is faster than building a table.
local MAX_DIRECT_WORDS = 16

local function command_runner(raises)
  return function(...)
    local n_words, reply, is_error = select('#', ...)
    if n_words > MAX_DIRECT_WORDS then
      reply, is_error = running.call_host(running.is_resp3, n_words, { ... })
    else
      reply, is_error = running.call_host(running.is_resp3, n_words, nil, ...)
    end
    if is_error and raises then
      error(reply)
    end
    return reply == true and { ok = 'OK' } or reply
  end
end
redis.call, redis.pcall = command_runner(true), command_runner(false)

local function reply_maker(make)
  return function(...)
    if select('#', ...) ~= 1 or type((...)) ~= 'string' then
      return { err = 'ERR wrong number or type of arguments' }
    end
    return make(...)
  end
end

redis.status_reply = reply_maker(function(text)
  return { ok = text }
end)

redis.error_reply = reply_maker(function(text)
  return { err = select(2, internal.error_text(text)) }
end)

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then
    raise('wrong number of arguments')
  end
  return select(2, internal.sha1hex(is_string_or_number(...) and ... or ''))
end

function redis.setresp(...)
  if select('#', ...) ~= 1 then
    raise('redis.setresp() requires one argument.')
  end
  local version = modf(tonumber(...) or 0)
  if version ~= 2 and version ~= 3 then
    raise('RESP version must be 2 or 3.')
  end
  running.is_resp3 = version == 3
end

local function is_from_0_to_3(number)
  return number > -1 and number < 4
end

function redis.log(...)
  local arguments, words = pack(...), {}
  if arguments.n < 2 then
    raise('redis.log() requires two arguments or more.')
  elseif not tonumber(arguments[1]) then
    raise('First argument must be a number (log level).')
  elseif not is_from_0_to_3(tonumber(arguments[1])) then
    raise('Invalid debug level.')
  end
  for index = 2, arguments.n do
    words[#words + 1] = is_string_or_number(arguments[index]) and arguments[index] or nil
  end
  internal.log(concat(words, ' '))
end

-- All writes are replicated, whatever the flags say.
function redis.set_repl(...)
  if select('#', ...) ~= 1 then
    raise('redis.set_repl() requires two arguments.')
  elseif not is_from_0_to_3(tonumber(...) or 0) then
    raise('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
  end
end

function redis.acl_check_cmd(...)
  local words = pack(...)
  if words.n == 0 then
    raise('Please specify at least one argument for this redis lib call')
  end
  for index = 1, words.n do
    if not is_string_or_number(words[index]) then
      raise('Lua redis lib command arguments must be strings or integers')
    end
  end
  local is_allowed = running.call_host(nil, words.n, words)
  if is_allowed == nil then
    raise('Invalid command passed to redis.acl_check_cmd()')
  end
  return is_allowed
end

function redis.replicate_commands()
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end

return redis
