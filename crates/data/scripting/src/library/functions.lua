-- Part of the prelude. Returns the functions that load a library of Redis functions, and that
-- compile long code.
local internal, running, offered, read_only, missing_global, refuse, protect, is_string_or_number =
  ...

local error, load, pairs, select, type = error, load, pairs, select, type
local find, lower, sub = string.find, string.lower, string.sub

-- Compilation can take quadratic time, so the clock is checked after each piece of this size.
local PIECE_BYTES = 1024

local function check(condition, message)
  if not condition then
    error({ err = 'ERR ' .. message })
  end
end

local function flag_bits(flags)
  local bits, index = 0, 1
  local is_set = {}
  while flags[index] ~= nil do
    local bit = type(flags[index]) == 'string' and internal.flag_bits[lower(flags[index])]
    check(bit, 'unknown flag given')
    bits = is_set[bit] and bits or bits + bit
    is_set[bit] = true
    index = index + 1
  end
  return bits
end

local function named_arguments(arguments)
  check(type(arguments) == 'table', 'calling redis.register_function with a single argument is '
    .. 'only applicable to Lua table (representing named arguments).')
  local name, callback, description, flags
  for key, value in pairs(arguments) do
    check(is_string_or_number(key),
      'named argument key given to redis.register_function is not a string')
    key = lower(key)
    local must_be = key .. ' argument given to redis.register_function must be a '
    if key == 'function_name' then
      check(is_string_or_number(value), must_be .. 'string')
      name = value
    elseif key == 'description' then
      check(is_string_or_number(value), must_be .. 'string')
      description = value .. ''
    elseif key == 'callback' then
      check(type(value) == 'function', must_be .. 'function')
      callback = value
    else
      check(key == 'flags', 'unknown argument given to redis.register_function')
      check(type(value) == 'table',
        'flags argument to redis.register_function must be a table representing function flags')
      flags = flag_bits(value)
    end
  end
  check(name, 'redis.register_function must get a function name argument')
  check(callback, 'redis.register_function must get a callback argument')
  return name, callback, description, flags
end

local function register_function(...)
  local registered = running.registered
  check(registered, 'redis.register_function can only be called on FUNCTION LOAD command')
  local name, callback, description, flags
  if select('#', ...) == 1 then
    name, callback, description, flags = named_arguments(...)
  else
    check(select('#', ...) == 2, 'wrong number of arguments to redis.register_function')
    name, callback = ...
    check(is_string_or_number(name), 'first argument to redis.register_function must be a string')
    check(type(callback) == 'function',
      'second argument to redis.register_function must be a function')
  end
  name = name .. ''
  check(name ~= '' and not find(name, '[^%w_]'), internal.invalid_name)
  check(not registered[lower(name)], 'Function already exists in the library')
  registered[lower(name)] = callback
  registered[#registered + 1] = { name = name, description = description, flags = flags or 0 }
end

-- While a library loads, it sees only this part of `redis`, also as `server`, and no other global.
local loading_redis = { register_function = register_function, log = offered.redis.log }
for name, value in offered.pairs(offered.redis) do
  if find(name, '^LOG_') or find(name, '^REDIS_VERSION') then
    loading_redis[name] = value
  end
end
local strict = { __index = missing_global }
local loading_globals = { redis = read_only(setmetatable(loading_redis, strict)) }
loading_globals.server = loading_globals.redis
setmetatable(loading_globals, strict)

-- Returns a chunk, or nil and the syntax error. The code must not be bytecode.
local function compile_in_pieces(code, name)
  local position = 0
  local chunk, message = load(function()
    internal.check_time()
    position = position + PIECE_BYTES
    return sub(code, position - PIECE_BYTES + 1, position)
  end, name)
  if type(message) == 'userdata' then
    error(message, 0)
  elseif message == 'not enough memory' then
    internal.abort_memory()
  end
  return chunk, message
end

-- Runs the code of a library, which starts with a newline and so cannot be bytecode. Returns a
-- table that lists the functions, and maps their names in lower case to their callbacks. On
-- failure, returns nil and either the syntax error or the error record.
local function load_library(code)
  local chunk, message = compile_in_pieces(code, internal.function_chunk_name)
  if not chunk then
    return nil, message
  end
  local environment = { __index = loading_globals, __newindex = refuse }
  setfenv(chunk, setmetatable({}, environment))
  local functions = {}
  running.registered, running.is_function, running.tail_call_line = functions, true, nil
  local is_done, result = protect(chunk)
  if not is_done then
    return nil, result
  end
  environment.__index = offered
  return functions
end

return load_library, compile_in_pieces
