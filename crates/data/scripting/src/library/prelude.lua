-- Builds the script environment from Lua's globals and the Rust functions (see library.rs). Returns
-- the script globals, the functions that run a script, load a library and compile long code, and
-- the metatable of the GC sentinel.
--
-- A function that scripts call must not tail-call another Lua function that can raise an error:
-- errors.rs needs its frame to find the caller.
local libraries, internal, bound_functions, make_redis, make_loader = ...

local assert, error, select, tonumber, type = assert, error, select, tonumber, type
local getmetatable, setmetatable, unpack, xpcall = getmetatable, setmetatable, unpack, xpcall
local byte, match, concat, modf = string.byte, string.match, table.concat, math.modf
local max_values, unsupported = internal.max_values, internal.unsupported
local null = libraries.cjson.null

-- The globals visible to scripts.
local offered = {
  assert = assert, error = error, gcinfo = gcinfo, ipairs = ipairs, rawequal = rawequal,
  select = select, tonumber = tonumber, tostring = tostring, type = type, _VERSION = _VERSION,
}
-- The state of the running script: call_host, is_resp3, is_function and tail_call_line. While a
-- library loads, `registered` holds its functions.
local running = {}
-- Lua 5.1 has no read-only tables, so scripts get empty proxies. This maps each to its contents.
local contents = {}
local READ_ONLY = 'Attempt to modify a readonly table'

local function pack(...)
  return { n = select('#', ...), ... }
end

local function is_string_or_number(value)
  return type(value) == 'string' or type(value) == 'number'
end

local function unsupported_function(name)
  return function()
    unsupported(name)
  end
end

---------------------------------------------------------------------------------------------------
-- Functions in Rust

local function wrap(native)
  return function(...)
    if select('#', ...) > max_values then
      internal.abort_values()
    end
    return select(2, assert(native(...)))
  end
end

for library_name, natives in pairs(libraries) do
  local library = rawget(_G, library_name) or {}
  for name, value in pairs(natives) do
    library[name] = type(value) == 'function' and wrap(value) or value
  end
  libraries[library_name] = library
end
libraries.table = table
bound_functions(internal, pack, is_string_or_number, contents, READ_ONLY)
offered.unpack = _G.unpack

libraries.cjson.new = unsupported_function('cjson.new')
string.dump = unsupported_function('string.dump')
libraries.coroutine = {}
for name in pairs(coroutine) do
  libraries.coroutine[name] = unsupported_function('coroutine.' .. name)
end

---------------------------------------------------------------------------------------------------
-- Garbage collection

-- The sentinel is an unreferenced object. Each collection finalizes and replaces it.
local prototype = newproxy(true)
local sentinel = setmetatable({}, { __mode = 'v' })

-- Creates the sentinel if it is missing. An error can interrupt the finalizer before it does so.
local function ensure_sentinel()
  sentinel[1] = sentinel[1] or newproxy(prototype)
end

getmetatable(prototype).__gc = function()
  internal.after_collection()
  ensure_sentinel()
end

-- Scripts can trigger a collection, but cannot stop or tune the collector.
local tuning = { setpause = 200, setstepmul = 200 }
function offered.collectgarbage(...)
  local option, value = ...
  -- Lua reads the option as a C string.
  option = type(option) == 'string' and match(option, '^%Z*') or option
  if option == 'stop' or option == 'restart' then
    return 0
  elseif tuning[option] then
    local previous = tuning[option]
    tuning[option] = modf(tonumber(value) or 0)
    return previous
  end
  return collectgarbage(...)
end

---------------------------------------------------------------------------------------------------
-- Errors

-- Maps each library function to its name.
local names = {}

local function on_error(thrown)
  if type(thrown) == 'userdata' and thrown ~= null then
    return thrown
  end
  return internal.record_error(thrown, names, running.tail_call_line, running.is_function)
end

-- The only place that catches errors. Returns true and the result of `body`, or false and the error
-- record. An abort, which is a userdata, is rethrown.
local function protect(body)
  local is_done, result = xpcall(body, on_error)
  if is_done then
    return true, result
  elseif type(result) == 'table' then
    ensure_sentinel()
    return false, result
  elseif type(result) == 'userdata' then
    error(result, 0)
  elseif result == 'not enough memory' then
    -- Lua bypasses the handler for this error, so a script cannot fake it.
    internal.abort_memory()
  end
  internal.abort_stack()
end

local function spread(values)
  if values.n > internal.max_c_values - 3 then
    internal.abort_values()
  end
  return unpack(values, 1, values.n)
end

local function identity(value)
  return value
end

-- The results are returned in a table, because the built-in xpcall has room for only a few.
-- `identity` keeps the name of the local variable out of error messages.
local function protect_call(callee, ...)
  local arguments = pack(...)
  return protect(function()
    return pack(identity(callee)(spread(arguments)))
  end)
end

function offered.pcall(...)
  local is_done, result = protect_call(...)
  if is_done then
    return true, spread(result)
  elseif type(result.value) ~= 'table' then
    return false, result.value
  end
  -- For an error table, Redis returns its `err` field if that is a string or a number. Otherwise it
  -- returns both the table and the field.
  local message = result.value.err
  if is_string_or_number(message) then
    return false, message
  end
  return false, result.value, message
end

-- Unlike in Lua, the script's handler runs only after the stack has unwound. If it ran at the point
-- of the error, it could be inside the instruction hook, where the time limit is not enforced.
function offered.xpcall(...)
  local callee, handler = ...
  if select('#', ...) < 2 then
    error("bad argument #2 to 'xpcall' (value expected)")
  end
  local is_done, result = protect_call(callee)
  if is_done then
    return true, spread(result)
  elseif type(handler) ~= 'function' then
    return false, 'error in error handling'
  end
  is_done, result = protect_call(handler, result.value)
  if not is_done then
    unsupported('an error in the handler of xpcall')
  end
  return false, result[1]
end

---------------------------------------------------------------------------------------------------
-- Read-only tables

-- Maps a proxy to the value that getmetatable returns for it.
local metatables = {}

local function refuse()
  error(READ_ONLY)
end

local function read_only(content)
  local metatable = { __index = content, __newindex = refuse, [internal.read_only_mark] = true }
  local proxy = setmetatable({}, metatable)
  contents[proxy] = content
  return proxy
end

-- Wrappers for the functions that bypass metatables.
local function reading(raw)
  return function(...)
    local content = contents[(...)]
    if content then
      return raw(content, select(2, ...))
    end
    return raw(...)
  end
end

local function writing(raw)
  return function(...)
    if contents[(...)] then
      error(READ_ONLY, 0)
    end
    return raw(...)
  end
end

offered.next, offered.rawget = reading(next), reading(rawget)
offered.rawset, offered.setmetatable = writing(rawset), writing(setmetatable)

local pairs = pairs
function offered.pairs(...)
  if contents[(...)] then
    return offered.next, (...), nil
  end
  return pairs(...)
end

function offered.getmetatable(...)
  if contents[(...)] then
    return metatables[(...)]
  end
  return getmetatable(...)
end

---------------------------------------------------------------------------------------------------
-- Loading code

local function compile(text, name)
  if #text > internal.max_text_bytes then
    internal.abort_text_size()
  end
  internal.check_time()
  -- Bytecode could escape the sandbox. A leading space makes it a syntax error, as in Redis.
  local chunk, message = loadstring(byte(text) == 27 and ' ' .. text or text, name)
  if chunk then
    return chunk
  elseif message == 'not enough memory' then
    internal.abort_memory()
  end
  return nil, message
end

function offered.loadstring(...)
  local text, name = ...
  if type(text) ~= 'string' or not (name == nil or is_string_or_number(name)) then
    -- Either the arguments are invalid or the text is a number. Neither can load bytecode.
    return loadstring(...)
  end
  return compile(text, name or text)
end

function offered.load(...)
  local read, name = ...
  if type(read) ~= 'function' or not (name == nil or is_string_or_number(name)) then
    return load(...)
  end
  local pieces = {}
  while true do
    local is_done, result = protect_call(read)
    if not is_done then
      return nil, result.value
    elseif result[1] == nil or result[1] == '' then
      return compile(concat(pieces), name or '=(load)')
    elseif not is_string_or_number(result[1]) then
      return nil, 'reader function must return a string'
    end
    pieces[#pieces + 1] = result[1]
  end
end

---------------------------------------------------------------------------------------------------
-- The globals

libraries.redis = make_redis(internal, running, pack, is_string_or_number)
libraries._G = offered
for _, library in pairs(libraries) do
  for name, value in pairs(library) do
    names[value] = name
  end
end
names[string.gmatch] = 'gmatch'
for name, library in pairs(libraries) do
  offered[name] = read_only(library)
end
offered.server = offered.redis

local function missing_global(_, name)
  if not is_string_or_number(name) then
    error('Second argument to luaProtectedTableError must be a string or number')
  end
  error("Script attempted to access nonexistent global variable '" .. name .. "'")
end
setmetatable(offered, { __index = missing_global })
metatables[offered._G] = read_only({ __index = missing_global })
getmetatable('').__metatable = read_only({ __index = offered.string })

-- Shared with `run`, which would otherwise allocate a closure and its upvalues for every script.
local script, keys, arguments

local function call_script()
  return (script())
end

local function call_function()
  return (script(keys, arguments))
end

local function run(new_script, line, host, new_keys, new_arguments, is_function)
  script, keys, arguments = new_script, new_keys, new_arguments
  running.call_host, running.is_resp3, running.tail_call_line = host, false, line
  running.is_function, running.registered = is_function, nil
  offered.KEYS, offered.ARGV = not is_function and keys or nil, not is_function and arguments or nil
  ensure_sentinel()
  local is_done, result = protect(is_function and call_function or call_script)
  script, keys, arguments = nil, nil, nil
  offered.KEYS, offered.ARGV = nil, nil
  return result, not is_done and result or nil, running.is_resp3
end

local load_library, compile_in_pieces = make_loader(
  internal, running, offered, read_only, missing_global, refuse, protect, is_string_or_number)

return offered._G, run, load_library, compile_in_pieces, getmetatable(prototype)
