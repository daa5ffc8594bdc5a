-- The libraries that Lua 5.4 lacks: our own, and those that scripts for Envoy's LuaJIT expect.

---@type table<string, any> The functions of `library.rs`.
local native = ...
local error, select, setmetatable, tonumber = error, select, setmetatable, tonumber
local floor, format, math_type = math.floor, string.format, math.type

evenkeel = { json = native.json, secret = native.secret() }
for name, codec in pairs(native.codecs) do
  evenkeel[name] = codec
end

-- A signature with the secret `nil` must not be possible.
setmetatable(evenkeel, {
  __index = function(_, name)
    if name == "secret" then
      error("evenkeel.secret needs `secret` in the script's table of the configuration", 0)
    end
  end,
})

unpack = table.unpack

function table.getn(list)
  return #list
end

function table.maxn(list)
  local highest = 0
  for key in next, list do
    if type(key) == "number" and key > highest then
      highest = key
    end
  end
  return highest
end

-- LuaJIT's `bit` works on signed numbers of 32 bits.
---@return integer
local function unsigned(number)
  if math_type(number) ~= "integer" then
    -- A float of this size has no fraction, so the sum is rounded to the nearest even, as in LuaJIT.
    number = floor(tonumber(number) + (2^52 + 2^51))
  end
  return number & 0xffffffff
end

---@param bits integer
local function signed(bits)
  return ((bits & 0xffffffff) ~ 0x80000000) - 0x80000000
end

---@param combine fun(a: integer, b: integer): integer
local function variadic(combine)
  return function(first, ...)
    local bits = unsigned(first)
    for index = 1, select("#", ...) do
      bits = combine(bits, unsigned((select(index, ...))))
    end
    return signed(bits)
  end
end

---@param shift fun(bits: integer, count: integer): integer
local function shifting(shift)
  return function(number, count)
    return signed(shift(unsigned(number), unsigned(count) & 31))
  end
end

bit = {
  band = variadic(function(a, b) return a & b end),
  bor = variadic(function(a, b) return a | b end),
  bxor = variadic(function(a, b) return a ~ b end),
  lshift = shifting(function(bits, count) return bits << count end),
  rshift = shifting(function(bits, count) return bits >> count end),
  arshift = shifting(function(bits, count) return signed(bits) // (1 << count) end),
  rol = shifting(function(bits, count) return bits << count | bits >> (32 - count) end),
  ror = shifting(function(bits, count) return bits >> count | bits << (32 - count) end),
}

function bit.tobit(number)
  return signed(unsigned(number))
end

function bit.bnot(number)
  return signed(~unsigned(number))
end

function bit.bswap(number)
  local bits = unsigned(number)
  return signed(bits << 24 | (bits & 0xff00) << 8 | (bits >> 8) & 0xff00 | bits >> 24)
end

---@param digits integer? Negative for upper case.
function bit.tohex(number, digits)
  digits = digits or 8
  local text = format(digits < 0 and "%08X" or "%08x", unsigned(number))
  return text:sub(9 - math.min(math.abs(digits), 8))
end
