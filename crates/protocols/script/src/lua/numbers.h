/*
 * LuaJIT has one type of number. It writes 4 / 2 as `2`, and cuts off a fraction where a function needs
 * an integer. `lua.h` includes this file (LUA_USER_H), which gives Lua 5.4 the same behaviour.
 *
 * Lua's own options do not fit: LUA_FLOORN2I cannot round towards zero, and also changes
 * `math.tointeger`; with LUA_NOCVTN2S, the string functions reject numbers.
 */

#if defined(lobject_c)

#include <string.h>

/* The file's only `strspn` decides whether the text of a float gets the suffix ".0". */
#undef strspn
#define strspn(text, digits) 0

/* The C library may write "-nan". */
#undef lua_number2str
#define lua_number2str(text, size, number) \
  ((number) != (number) ? snprintf(text, size, "nan") : snprintf(text, size, LUA_NUMBER_FMT, number))

#elif defined(lauxlib_c) || defined(loslib_c)

LUA_API lua_Number (lua_tonumberx)(lua_State *state, int index, int *is_valid);
LUA_API lua_Integer (lua_tointegerx)(lua_State *state, int index, int *is_valid);

/* Converts the integer arguments of all library functions, and the fields of a date. */
static inline lua_Integer truncate_to_integer(lua_State *state, int index, int *is_valid) {
  int is_converted;
  lua_Integer integer = lua_tointegerx(state, index, &is_converted);
  if (!is_converted) {
    lua_Number number = lua_tonumberx(state, index, &is_converted);
    is_converted = is_converted && lua_numbertointeger(number, &integer);
  }

  if (is_valid != NULL) {
    *is_valid = is_converted;
  }
  return integer;
}

#define lua_tointegerx(state, index, is_valid) truncate_to_integer(state, index, is_valid)

#endif
