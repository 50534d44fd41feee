-- Runs before the sandbox is built, and replaces every native function with one that first checks its arguments against what
-- the C source of Lua 5.1.5 can take. `report` is told of each violation, so none depends on how the C compiler treats overflow.
local report = ...
local ipairs, pairs, select, tonumber, tostring, type = ipairs, pairs, select, tonumber, tostring, type

local INT_MIN, INT_MAX = -2 ^ 31, 2 ^ 31 - 1

local function within(value, low, high)
  local n = tonumber(value)
  return not n or (n >= low and n <= high)
end

local function int(value)
  return within(value, INT_MIN, INT_MAX)
end

local function length(t)
  return type(t) == "table" and #t or 0
end

-- For each function that takes integers: whether these arguments are safe.
local safe = {
  error = function(_, level) return int(level) end,
  select = int,
  tonumber = function(_, base) return int(base) end,
  collectgarbage = function(_, amount) return int(amount) end,
  loadstring = function(code) return type(code) ~= "string" or #code < 2 ^ 30 end,
  unpack = function(t, i, j)
    local first, last = i == nil and 1 or tonumber(i), j == nil and length(t) or tonumber(j)
    return int(i) and within(j, INT_MIN, INT_MAX - 1) and not (first and last and last - first + 1 > INT_MAX)
  end,
  ["ipairs iterator"] = function(_, i) return within(i, INT_MIN, INT_MAX - 1) end,
  ["math.ldexp"] = function(_, e) return int(e) end,
  ["string.byte"] = function(_, i, j) return int(i) and int(j) end,
  ["string.sub"] = function(_, i, j) return int(i) and int(j) end,
  ["string.rep"] = function(_, n) return within(n, INT_MIN + 1, INT_MAX) end,
  ["string.char"] = function(...)
    for at = 1, select("#", ...) do
      local code = select(at, ...)
      if not tonumber(code) then
        -- It stops here with an error.
        break
      elseif not int(code) then
        return false
      end
    end
    return true
  end,
  ["table.concat"] = function(t, _, i, j) return type(t) ~= "table" or int(i) and int(j) end,
  ["table.insert"] = function(_, ...) return select("#", ...) ~= 2 or within((...), INT_MIN + 1, INT_MAX) end,
  ["table.remove"] = function(_, at) return int(at) end,
  ["table.sort"] = function(t) return length(t) < 2 ^ 30 end,
}

-- Functions that convert no argument to an integer. One that is in neither list must not be reachable.
for name in ([[
  assert gcinfo getmetatable ipairs next pairs pcall rawequal rawget rawset setfenv setmetatable tostring type xpcall
  coroutine.create coroutine.resume coroutine.running coroutine.status coroutine.yield
  math.abs math.acos math.asin math.atan math.atan2 math.ceil math.cos math.cosh math.deg math.exp math.floor math.fmod
  math.frexp math.log math.log10 math.max math.min math.mod math.modf math.pow math.rad math.sin math.sinh math.sqrt
  math.tan math.tanh string.dump string.len string.lower string.reverse string.upper table.getn table.setn
]]):gmatch("%S+") do
  safe[name] = function() return true end
end

local function audited(name, native)
  return function(...)
    if not safe[name] then
      report(name .. " is reachable, and its C source was not audited")
    elseif not safe[name](...) then
      local shown = name .. " got"
      for at = 1, select("#", ...) do
        shown = shown .. " " .. tostring((select(at, ...)))
      end
      report(shown)
    else
      return native(...)
    end
  end
end

local iterator = audited("ipairs iterator", (ipairs {}))
for prefix, library in pairs { [""] = _G, ["coroutine."] = coroutine, ["math."] = math, ["string."] = string, ["table."] = table } do
  for name, value in pairs(library) do
    if type(value) == "function" then
      library[name] = audited(prefix .. name, value)
    end
  end
end
function _G.ipairs(t)
  return iterator, select(2, ipairs(t))
end
