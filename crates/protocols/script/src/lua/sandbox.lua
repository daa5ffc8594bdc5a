-- Removes all that reaches outside of the script, and bounds all that the time limit cannot interrupt.
--
-- The limit is checked between instructions. That excludes loops in C, the handlers of `xpcall` and
-- finalizers, and each further coroutine would count its instructions anew.

---@type table<string, any>, integer The functions of `library.rs`, and the seed of `math.random`.
local native, seed = ...
local error, rawget, select, type = error, rawget, select, type
local raw_pcall, tonumber, caught = pcall, tonumber, native.caught

-- The functions that are replaced below. Lua's errors call a function by the name of its field.
local raw = {
  date = os.date,
  insert = table.insert,
  move = table.move,
  remove = table.remove,
  rep = string.rep,
  setmetatable = setmetatable,
  sort = table.sort,
  time = os.time,
}

local MAX_ITEMS = 1 << 20

math.randomseed(seed)

-- Errors

local function pass_on(is_ok, ...)
  if is_ok then
    return true, ...
  end
  return false, caught((...))
end

local function protected_call(action, ...)
  return pass_on(raw_pcall(action, ...))
end
pcall = protected_call

local function handle_error(handler, is_ok, ...)
  if is_ok then
    return true, ...
  end
  return false, (select(2, protected_call(handler, ...)))
end

function xpcall(action, handler, ...)
  return handle_error(handler, protected_call(action, ...))
end

-- Metatables

local raw_getmetatable = getmetatable

-- All that a script can change, and so give a `__close` later.
local metatables = raw.setmetatable({}, { __mode = "k" })

function setmetatable(value, metatable)
  if type(metatable) == "table" then
    if rawget(metatable, "__gc") ~= nil then
      error("__gc is not supported by Evenkeel", 0)
    elseif rawget(metatable, "__close") ~= nil then
      error("__close is not supported by Evenkeel", 0)
    end
    metatables[metatable] = true
  end
  return raw.setmetatable(value, metatable)
end

function getmetatable(value)
  local metatable = raw_getmetatable(value)
  if type(metatable) == "table" then
    metatables[metatable] = true
  end
  return metatable
end

-- Strings

local next_match, memory_limit = native.next_match, native.memory_limit()

string.find, string.match, string.gsub, string.dump = native.find, native.match, native.gsub, nil

function string.gmatch(text, pattern, init)
  if text == nil or pattern == nil then
    error("bad argument to 'gmatch' (string expected, got nil)", 0)
  end

  local last_end
  local function advance(match_end, ...)
    if match_end == nil then
      return nil
    end
    last_end = match_end
    return ...
  end

  return function()
    return advance(next_match(text, pattern, init, last_end))
  end
end

function string.rep(text, count, separator)
  local length = #raw.rep(text, 1) + #raw.rep(separator or "", 1)
  if length == 0 then
    return ""
  elseif length * ((tonumber(count) or 0) + 0.0) > memory_limit then
    error("not enough memory for the result of 'rep'", 0)
  end
  return raw.rep(text, count, separator)
end

-- Tables. With holes or with `__len`, a small table can claim any length.

---@param count number
local function check_count(count)
  if count > MAX_ITEMS then
    error("the table has more than " .. MAX_ITEMS .. " items", 0)
  end
end

local rawlen = rawlen

-- The table to pass to a function in C, which must see the length that was checked.
---@param list table
local function with_checked_length(list)
  if raw_getmetatable(list) == nil then
    check_count(type(list) == "table" and rawlen(list) or 0)
    return list
  end

  local length = #list
  check_count(length + 0.0)
  return raw.setmetatable({}, { __index = list, __newindex = list, __len = function() return length end })
end

function table.insert(list, ...)
  return raw.insert(select("#", ...) > 1 and with_checked_length(list) or list, ...)
end

function table.remove(list, position)
  -- LuaJIT ignores a position outside of the list.
  local index = position and tonumber(position)
  if index and type(list) == "table" and (index < 1 or index - 1 >= #list) then
    return nil
  end
  return raw.remove(position and with_checked_length(list) or list, position)
end

function table.move(from, first, last, at, to)
  check_count(last + 0.0 - first)
  return raw.move(from, first, last, at, to)
end

-- The comparison is always a function in Lua, in which the time is checked.
function table.sort(list, is_less)
  return raw.sort(with_checked_length(list), function(a, b)
    if is_less then
      return is_less(a, b)
    end
    return a < b
  end)
end

local raw_collectgarbage = collectgarbage

-- A script cannot stop or tune the collector, on which the limit on memory depends.
function collectgarbage(option)
  if option == nil or option == "collect" then
    raw_collectgarbage()
    native.check_time()
  end
  return option == "count" and raw_collectgarbage("count") or 0
end

-- The system

-- Fails with a message for any function that it lacks.
---@param name string
---@param functions table<string, function>
local function restricted(name, functions)
  return raw.setmetatable(functions, {
    __index = function(_, key)
      return function()
        error(name .. "." .. tostring(key) .. "() is not available to scripts in Evenkeel", 0)
      end
    end,
  })
end

local function now()
  return native.unix_microseconds() // 1000000
end

os = restricted("os", {
  clock = native.cpu_seconds,
  difftime = os.difftime,
  getenv = native.getenv,
  date = function(format, time)
    return raw.date(format, time and time // 1 or now())
  end,
  time = function(date)
    return date and raw.time(date) or now()
  end,
})

io = restricted("io", {})
coroutine = restricted("coroutine", {})
debug = restricted("debug", {
  traceback = function(message)
    return message or ""
  end,
})

for _, name in ipairs({ "dofile", "load", "loadfile", "loadstring" }) do
  _G[name] = function()
    error(name .. "() is not available to scripts in Evenkeel; use require()", 0)
  end
end

function print(...)
  local words = table.pack(...)
  for index = 1, words.n do
    words[index] = tostring(words[index])
  end
  native.log(2, table.concat(words, "\t"))
end
warn = nil

-- Modules

-- Returns `nil` and the error instead of raising it.
---@param convert function
local function safely(convert)
  return function(input)
    local is_ok, result = protected_call(convert, input)
    if is_ok then
      return result
    end
    return nil, result
  end
end

local json = native.json
local LOADING = {}

-- `program.rs` lists the same modules.
local loaded = {
  bit = bit,
  cjson = json,
  ["cjson.safe"] = { null = json.null, encode = safely(json.encode), decode = safely(json.decode) },
  debug = debug,
  math = math,
  os = os,
  string = string,
  table = table,
  ["table.clear"] = function(list)
    for key in next, list do
      list[key] = nil
    end
  end,
  ["table.new"] = function()
    return {}
  end,
  utf8 = utf8,
}
package = { path = "", cpath = "", loaded = loaded }

---@param name string
function require(name)
  if loaded[name] == LOADING then
    error("loop or previous error loading module '" .. name .. "'", 0)
  elseif loaded[name] == nil then
    local chunk = native.load_module(name)
    loaded[name] = LOADING

    local module = chunk(name)
    if module ~= nil or loaded[name] == LOADING then
      loaded[name] = module == nil or module
    end
  end
  return loaded[name]
end

return metatables
