-- Arguments that LuaJIT accepts and Lua 5.4 rejects. `numbers.h` converts the numbers themselves.

local type, math_type, match = type, math.type, string.match

-- Lua's errors call a function by the name of its field.
local raw = {
  difftime = os.difftime,
  random = math.random,
  randomseed = math.randomseed,
  tonumber = tonumber,
  tostring = tostring,
}

-- The argument may be a call without results.
function tostring(value)
  return raw.tostring(value)
end

-- The number in a text with a prefix such as `0x`.
local function prefixed(text, pattern, base)
  local digits = type(text) == "string" and match(text, pattern)
  return digits and raw.tonumber(digits, base) or nil
end

function tonumber(value, base)
  base = base and base // 1
  if base == nil or base == 10 then
    return raw.tonumber(value) or prefixed(value, "^%s*0[bB]([01]+)%s*$", 2)
  end

  local number = raw.tonumber(math_type(value) and value .. "" or value, base)
  return number or base == 16 and prefixed(value, "^%s*0[xX](%x+)%s*$", 16) or nil
end

function math.random(low, high)
  if high ~= nil then
    return raw.random(low, high)
  end
  return low and raw.random(low) or raw.random()
end

function math.randomseed(seed)
  raw.randomseed(seed or raw.random(0))
end

function os.difftime(later, earlier)
  return raw.difftime(later, earlier or 0)
end
