-- Part of the prelude. Replaces Lua's C functions that could run for a long time, because the hook
-- cannot interrupt C code. The remaining ones take time at most proportional to the memory in use.
local internal, pack, is_string_or_number, contents, READ_ONLY = ...

local assert, error, select, tonumber, type = assert, error, select, tonumber, type
local gcinfo, getmetatable, rawget, rawset, unpack = gcinfo, getmetatable, rawget, rawset, unpack
local byte, sub, concat, modf = string.byte, string.sub, table.concat, math.modf
local max_values = internal.max_values

-- Converts an argument to a C int. Returns nil if it is not a number.
local function to_int(value)
  local number = tonumber(value)
  if number and not (number >= -2 ^ 31 and number < 2 ^ 31) then
    internal.unsupported('an index beyond 32 bits')
  end
  return number and modf(number)
end

-- The built-in unpack writes past its stack if the number of results overflows.
function _G.unpack(...)
  local list, first, last = ...
  if (first or last) and type(list) == 'table' then
    if (to_int(last) or #list) - (to_int(first) or 1) >= internal.max_c_values then
      error('too many results to unpack')
    end
  end
  return unpack(...)
end

-- table.insert and table.remove shift elements. If the table has holes (nil elements), each move
-- can rehash it, and its length can be far greater than its memory suggests. The built-in C
-- functions are therefore used only if (elements to shift) * (KiB in use) is within this limit.
local MAX_C_SHIFT = 2 ^ 16

local function is_long_shift(list, position)
  return type(list) == 'table' and (#list - position) * gcinfo() > MAX_C_SHIFT
end

-- Sets list[index] = list[index + step] for each index from `first` to `last`.
local function shift(list, first, last, step)
  if getmetatable(list) == nil then
    for index = first, last, step do
      list[index] = list[index + step]
    end
  else
    for index = first, last, step do
      rawset(list, index, rawget(list, index + step))
    end
  end
end

local insert, remove, sort = table.insert, table.remove, table.sort
function table.insert(...)
  local list, position, value = ...
  if contents[list] then
    error(READ_ONLY, 0)
  end
  position = select('#', ...) == 3 and to_int(position)
  if not (position and is_long_shift(list, position)) then
    return insert(...)
  end
  shift(list, #list + 1, position + 1, -1)
  rawset(list, position, value)
end

function table.remove(...)
  local list, position = ...
  position = position and to_int(position)
  if not (position and position >= 1 and is_long_shift(list, position)) then
    return remove(...)
  end
  local value, length = rawget(list, position), #list
  shift(list, position, length - 1, 1)
  rawset(list, length, nil)
  return value
end

-- Wraps a callback in a Lua function, because the hook does not run if C calls C directly.
local function interruptible(callback)
  if type(callback) ~= 'function' then
    return callback
  end
  return function(a, b)
    return callback(a, b)
  end
end

local function is_less(a, b)
  return a < b
end

-- Within these limits, even the worst case of the built-in quicksort takes under a second.
local MAX_C_SORT_ELEMENTS, MAX_C_SORT_STRING_BYTES = 2 ^ 13, 2 ^ 6

-- Whether the elements are few, and either all numbers or all short strings.
local function is_quick_to_sort(list)
  local length, kind = #list, type(rawget(list, 1))
  if length > MAX_C_SORT_ELEMENTS or getmetatable(list) or kind ~= 'number' and kind ~= 'string' then
    return false
  end
  for index = 1, length do
    local value = list[index]
    if type(value) ~= kind or kind == 'string' and #value > MAX_C_SORT_STRING_BYTES then
      return false
    end
  end
  return true
end

function table.sort(...)
  local list, compare = ...
  if type(list) ~= 'table' or compare == nil and is_quick_to_sort(list) then
    return sort(...)
  end
  return sort(list, compare == nil and is_less or interruptible(compare))
end

for _, name in ipairs({ 'foreach', 'foreachi' }) do
  local foreach = table[name]
  table[name] = function(...)
    local list, callback = ...
    if select('#', ...) < 2 then
      return foreach(...)
    end
    return foreach(contents[list] or list, interruptible(callback))
  end
end

-- Limits the total argument size for functions that parse each argument as a number: thousands of
-- arguments can all refer to the same long string.
local function bounding_arguments(raw)
  return function(...)
    if select('#', ...) > 8 then
      local arguments, n_bytes = pack(...), 0
      for index = 1, arguments.n do
        n_bytes = n_bytes + (type(arguments[index]) == 'string' and #arguments[index] or 0)
      end
      if n_bytes > internal.max_memory_bytes then
        internal.abort_memory()
      end
    end
    return raw(...)
  end
end

math.max, math.min = bounding_arguments(math.max), bounding_arguments(math.min)
string.char, string.format = bounding_arguments(string.char), bounding_arguments(string.format)

local next_match = internal.next_match

function string.gmatch(...)
  if select('#', ...) > max_values then
    internal.abort_values()
  end
  local text, pattern = select(2, assert(internal.gmatch_arguments(...)))
  -- In gmatch, a leading `^` is a literal character and not an anchor.
  if byte(pattern) == 94 then
    pattern = '%' .. pattern
  end
  local from = 0
  local function advance(_, start, stop, ...)
    if start then
      from = stop > start and stop or stop + 1
    end
    return ...
  end
  return function()
    return advance(assert(next_match(text, pattern, from)))
  end
end
string.gfind = string.gmatch

function string.gsub(...)
  if select('#', ...) > max_values then
    internal.abort_values()
  end
  local _, _, replacement = ...
  local is_table = type(replacement) == 'table'
  if not is_table and type(replacement) ~= 'function' then
    return select(2, assert(internal.gsub(...)))
  end
  local text, pattern, max = select(2, assert(internal.gsub_arguments(...)))
  local pieces, n_matches, from, copied = {}, 0, 0, 0
  local function replace(_, start, stop, ...)
    if not start then
      return false
    end
    local value
    if is_table then
      value = replacement[(...)]
    else
      value = replacement(...)
    end
    if is_string_or_number(value) then
      pieces[#pieces + 1] = sub(text, copied + 1, start) .. value
      copied = stop
    elseif value then
      error('invalid replacement value (a ' .. type(value) .. ')')
    end
    from = stop > start and stop or stop + 1
    return true
  end
  while n_matches < max and replace(assert(next_match(text, pattern, from))) do
    n_matches = n_matches + 1
  end
  pieces[#pieces + 1] = sub(text, copied + 1)
  return concat(pieces), n_matches
end
