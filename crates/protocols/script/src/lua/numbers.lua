-- LuaJIT has one type of number. It writes 4 / 2 as `2`, and cuts off a fraction where it needs an
-- integer. This file runs after `sandbox.lua`, and gives Lua 5.4's functions the same behaviour.

local error, select, type, raw_tonumber, raw_tostring = error, select, type, tonumber, tostring
local math_type, modf, tointeger = math.type, math.modf, math.tointeger
local find, format, gmatch, match = string.find, string.format, string.gmatch, string.match
local concat, pack, raw_unpack = table.concat, table.pack, table.unpack

-- The text of a float. Any other value stays as it is.
local function written(value)
  if math_type(value) ~= "float" then
    return value
  end
  return value == value and format("%.14g", value) or "nan"
end

-- The integer part of a number, which may be written as a string. Any other value stays as it is.
local function truncated(value)
  if value == nil or math_type(value) == "integer" then
    return value
  end

  local number = raw_tonumber(value)
  return number and tointeger((modf(number))) or value
end

-- Conversions

function tostring(value)
  return raw_tostring(written(value))
end

-- `source/concatenation.rs` passes the operands of `..` through this function.
---@param name string The variable, which Lua's own message cannot name here.
function __evenkeel_operand(value, name)
  if math_type(value) == "float" then
    return written(value)
  elseif value == nil and name ~= "" then
    error("attempt to concatenate a nil value (" .. name .. ")", 2)
  end
  return value
end

function tonumber(value, base)
  base = truncated(base)
  if base == nil or base == 10 then
    local number = raw_tonumber(value)
    local bits = not number and type(value) == "string" and match(value, "^%s*0[bB]([01]+)%s*$")
    return bits and raw_tonumber(bits, 2) or number
  end

  local text = math_type(value) and raw_tostring(written(value)) or value
  local number = raw_tonumber(text, base)
  local digits = not number and base == 16 and match(text, "^%s*0[xX](%x+)%s*$")
  return digits and raw_tonumber(digits, 16) or number
end

-- Strings

for _, name in ipairs({ "byte", "sub" }) do
  local original = string[name]
  string[name] = function(text, first, last)
    -- Parsers call these for each byte, so the usual arguments are checked without a call in Lua.
    if (first or 1) % 1 == 0 and (last or 1) % 1 == 0 and not math_type(text) then
      return original(text, first, last)
    end
    return original(written(text), truncated(first), truncated(last))
  end
end

for _, name in ipairs({ "len", "lower", "reverse", "upper" }) do
  local original = string[name]
  string[name] = function(text)
    return original(written(text))
  end
end

local char, rep = string.char, string.rep

function string.rep(text, count, separator)
  return rep(written(text), truncated(count), written(separator))
end

function string.char(...)
  if select("#", ...) == 1 then
    return char(truncated(...))
  end

  local codes = pack(...)
  for index = 1, codes.n do
    codes[index] = truncated(codes[index])
  end
  return char(raw_unpack(codes, 1, codes.n))
end

local CONVERSIONS = { s = written }
for _, letter in ipairs({ "c", "d", "i", "o", "u", "x", "X" }) do
  CONVERSIONS[letter] = truncated
end

function string.format(template, ...)
  local values, index, has_float = pack(...), 0, false
  for at = 1, values.n do
    has_float = has_float or math_type(raw_tonumber(values[at])) == "float"
  end
  if not has_float then
    return format(template, ...)
  end

  for letter in gmatch(template, "%%[^%a%%]*([%a%%])") do
    index = index + (letter == "%" and 0 or 1)
    if CONVERSIONS[letter] then
      values[index] = CONVERSIONS[letter](values[index])
    end
  end
  return format(template, raw_unpack(values, 1, values.n))
end

-- Tables

local insert, remove = table.insert, table.remove

function table.concat(list, separator, first, last)
  separator, first, last = written(separator), truncated(first), truncated(last)
  local text = concat(list, separator, first, last)
  if not find(text, ".0", 1, true) then
    return text
  end

  local items = {}
  for index = first or 1, last or #list do
    items[#items + 1] = written(list[index])
  end
  return concat(items, separator)
end

function table.insert(list, ...)
  local count, first, second = select("#", ...), ...
  if count == 1 and list then
    list[#list + 1] = first
  elseif count == 2 then
    insert(list, truncated(first), second)
  else
    insert(list, ...)
  end
end

function table.remove(list, position)
  position = truncated(position)
  if math_type(position) and (position < 1 or position > #list) then
    return nil
  end
  return remove(list, position)
end

function table.unpack(list, first, last)
  return raw_unpack(list, truncated(first), truncated(last))
end
unpack = table.unpack

function _G.select(index, ...)
  return select(truncated(index), ...)
end

-- Random numbers and times

local random, randomseed, difftime, time = math.random, math.randomseed, os.difftime, os.time

function math.random(low, high)
  if high ~= nil then
    return random(truncated(low), truncated(high))
  end
  return low and random(truncated(low)) or random()
end

function math.randomseed(seed)
  randomseed(truncated(seed or random(0)))
end

function os.difftime(later, earlier)
  return difftime(truncated(later), truncated(earlier or 0))
end

local DATE_FIELDS = { "year", "month", "day", "hour", "min", "sec" }

function os.time(date)
  for index = 1, date and #DATE_FIELDS or 0 do
    date[DATE_FIELDS[index]] = truncated(date[DATE_FIELDS[index]])
  end
  return time(date)
end
