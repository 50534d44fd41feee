-- Guards for the functions of Lua 5.1.5 that convert an argument to a C integer. They convert without a range check, and
-- some then add or subtract in that type: both are undefined behaviour in C, and `unpack` overruns its stack by it.
local error, ipairs, rawget, select, setmetatable, tonumber, type, unpack =
  error, ipairs, rawget, select, setmetatable, tonumber, type, unpack
local byte, char, sub, ldexp = string.byte, string.char, string.sub, math.ldexp

-- The largest magnitude of a C `int` argument: one less than INT_MAX, so that a loop may step past it.
local INT_MAX = 2147483646
-- Values that `unpack` returns at most: the size of a C function's stack.
local UNPACKED_MAX = 8000

-- Common arguments. Looking one up here is several times as fast as asking for its type.
local small = {}
for n = 1, 256 do
  small[n], small[1 - n] = true, true
end

-- Raises an error if argument `at` of function `name` is a number, or a numeric string, outside the range of `int`. Other
-- types are left to the native function, which has its own message for them.
local function check(value, at, name)
  local n = tonumber(value)
  if n and not (n >= -INT_MAX and n <= INT_MAX) then
    error("bad argument #" .. at .. " to '" .. name .. "' (number out of range)", 3)
  end
  return n
end

-- For arguments where every number beyond `int` means the same as its bound, such as a position in a string. NaN becomes 0.
local function clamp(value)
  local n = tonumber(value)
  if not n or (n >= -INT_MAX and n <= INT_MAX) then
    return value
  end
  return n > 0 and INT_MAX or n < 0 and -INT_MAX or 0
end

local guards = { check = check, clamp = clamp }

function guards.unpack(t, i, j)
  if i == nil and j == nil or type(t) ~= "table" then
    -- Arguments take stack space from the results.
    return unpack(t)
  end
  local first, last = i == nil and 1 or tonumber(i), j == nil and #t or tonumber(j)
  if first and last and last - first >= UNPACKED_MAX then
    error("too many results to unpack", 2)
  end
  check(i, 2, "unpack")
  check(j, 3, "unpack")
  return unpack(t, i, j)
end

function guards.select(n, ...)
  if n ~= "#" and not small[n] then
    n = clamp(n)
  end
  return select(n, ...)
end

function guards.tonumber(value, base)
  if base == nil then
    return tonumber(value)
  end
  return tonumber(value, clamp(base))
end

-- Scripts can call the iterator of `ipairs` with any index, so it is written in Lua. It reads raw, which plain indexing does
-- faster for the tables that never had a metatable; `with_metatable` has all others.
local with_metatable = setmetatable({}, { __mode = "k" })
guards.with_metatable = with_metatable

local function step(t, i)
  i = i + 1
  local value
  if with_metatable[t] then
    value = rawget(t, i)
  else
    value = t[i]
  end
  if value ~= nil then
    return i, value
  end
end

function guards.ipairs(t)
  -- It checks the type.
  ipairs(t)
  return step, t, 0
end

function guards.sub(s, i, j)
  if not (small[i] or type(i) == "number" and i >= -INT_MAX and i <= INT_MAX) then
    i = clamp(i)
  end
  if not (j == nil or small[j] or type(j) == "number" and j >= -INT_MAX and j <= INT_MAX) then
    j = clamp(j)
  end
  return sub(s, i, j)
end

function guards.byte(s, i, j)
  if not (i == nil or small[i] or type(i) == "number" and i >= -INT_MAX and i <= INT_MAX) then
    i = clamp(i)
  end
  return byte(s, i, j and clamp(j))
end

function guards.char(...)
  local first, second = ...
  if small[first] and second == nil then
    return char(...)
  end
  local codes = { ... }
  for at = 1, select("#", ...) do
    if not small[codes[at]] and clamp(codes[at]) ~= codes[at] then
      error("bad argument #" .. at .. " to 'char' (invalid value)", 2)
    end
  end
  return char(...)
end

function guards.ldexp(m, e)
  return ldexp(m, clamp(e))
end

return guards
