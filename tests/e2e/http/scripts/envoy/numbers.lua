-- Expressions that depend on LuaJIT having one type of number.

local numbers = {}

function numbers.base()
  return tonumber("0xff", 16), tonumber(" 0XF ", 16), tonumber("ff", 16), tonumber("0x", 16), tonumber("9", 8)
end

function numbers.base_of_number()
  return tonumber(11, 2), tonumber(4 / 2, 16), tonumber("11", 2.5)
end

function numbers.base_ten()
  return tonumber("1.5", 10), tonumber("0x10", 10), tonumber("1e2", 10), tonumber(nil, 10)
end

function numbers.tonumber()
  return tonumber("1.0") .. "", tonumber("1e3") .. "", tonumber(""), tonumber(nil), tonumber("0b11")
end

function numbers.concat()
  return "n" .. 2^10, 120 / 2 .. "s", 1 / 3 .. "", -2^2 .. 1e3 .. 1.50, "" .. 2^53
end

function numbers.concat_of_calls()
  return math.sqrt(4) .. math.max(1.0, 0) .. ({ 3.0 })[1] .. #"ab" / 1 .. "10" / 2
end

function numbers.join()
  return table.concat({ 2^3, "1.0", 0.5 }, ","), table.concat({ 1, 2, 3 }, "", 1.5, 2.5)
end

function numbers.sub()
  return ("abcde"):sub(1, 5 / 2), ("abcde"):sub(-2.5), string.sub(2^10, -2), ("abc"):sub("2")
end

function numbers.rep()
  return ("a"):rep(2.9), ("a"):rep(-0.5), string.rep(4 / 2, 2)
end

function numbers.bytes()
  return string.char(97.5, 98), ("abc"):byte(1.5, 2.5)
end

function numbers.text()
  return string.len(2^10), string.upper(1e3), string.lower(1e3), string.reverse(2^4)
end

function numbers.find()
  return ("abab"):find("a", 2.5), ("abab"):match(".", 2.5), ("aaa"):gsub("a", 4 / 2, 2.5)
end

function numbers.format()
  return ("%s %d %5.1f %x %g"):format(2^10, 7 / 2, 2, 255.5, 1e3), ("%d"):format("2.5")
end

function numbers.unpack()
  return unpack({ 1, 2, 3 }, 1.5, 2.5)
end

function numbers.select()
  return select(2.5, "a", "b", "c")
end

function numbers.remove()
  return table.remove({ 1, 2, 3 }, 1.5), table.remove({ 1 }, 5) == nil, table.maxn({ [7] = 1 })
end

function numbers.random()
  return math.random(1.0), math.random(2, 2.0), math.random(1.5) < 3, math.random(2, 2.5) < 4
end

function numbers.math()
  return math.pow(2, 3) .. "", math.log10(1e3), math.ldexp(1, 4), math.fmod(7, 2), math.floor(-0.5), math.atan2(0, 1)
end

function numbers.special()
  return 1 / 0, -1 / 0, 0 / 0, 1e15, 1e100, -7 % 2, 5.5 % 2
end

function numbers.time()
  return os.date("!%S", 1.9), os.difftime(5.5, 2) .. "", os.time({ year = 2000, month = 1, day = 1.5 }) > 0
end

function numbers.bit()
  return bit.tobit(2^32 + 1), bit.band(2.7, 7), bit.band(2.5, 7), bit.band(-0.2, 7), bit.tohex(255, 4 / 2)
end

function numbers.insert()
  local list = { "a", "b" }
  table.insert(list, 1.5, "c")
  return unpack(list)
end

return numbers
