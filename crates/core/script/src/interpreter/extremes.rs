//! Every function that a script can reach, called with extreme arguments; and the scripts behind Redis' security advisories.

use super::testing::{check, run, run_in, shown};
use super::{Interpreter, Ran};
use crate::{Ended, Limits, sandbox};
use command::Reply;
use std::sync::{Arc, Mutex};
use stdx::Rng;

const SEED: u64 = 1;
/// Calls with random arguments for each function, besides the systematic ones.
const RANDOM_CALLS: usize = 100;
/// Calls in one script.
const CALLS_PER_SCRIPT: usize = 50;
/// Small, so that calls that fill the memory end soon.
const LIMITS: Limits = Limits { instructions: 2_000_000, memory_bytes: 256 << 10, time: None };

const NUMBERS: &str = "0 1 -1 0.5 256 8000 2^31-2 2^31-1 2^31 -2^31+1 -2^31 -2^31-1 2^32 2^32+1 2^53 -2^53 2^63 -2^63 2^64 \
                       1e308 5e-324 1/0 -1/0 0/0 '-2147483648' '0x7fffffff' '1e100' 'nan' '-inf'";
/// `gaps` seems to have 1,342,177,280 elements.
const OTHERS: &str = "nil true {} {1,2,3} {[2^31-1]=1,[-2^31]=1,[2^53]=1} gaps '' 'abc' '%d%c%x' '%99.99f' 'i4c0' '#' \
                      '(.-)()' '\\221\\255\\255\\255\\255' type nothing coroutine.create(nothing) cjson.null _G";
/// Arguments that get most functions as far as their first number.
const LEADS: [&str; 6] = ["", "{1,2,3},", "'abc',", "{'a'},'',", "'abc','b',", "'B','abc',"];

/// `call` also calls what a function returns, such as an iterator, with a table and the last argument. It keeps one result: with
/// twenty, `pcall` uses the stack's reserve, which is safe but trips the API checks of a debug build.
const PRELUDE: &str = "
    local function nothing() end
    local gaps, i = {1, 2, 3, 4}, 5
    for n = 1, 70 do gaps['k' .. n] = 1 end
    while i < 2^31 do gaps[i] = 1 i = i * 2 end
    local function call(f, ...)
      local _, result = pcall(function(...) return (f(...)) end, ...)
      if type(result) == 'function' then pcall(result, {}, (select(-1, nil, ...))) end
    end
";

/// Expressions for all functions in the tables that the globals and the metatables lead to.
const REACHABLE: &str = "
    local found, seen, queue = {}, {}, {{_G, '_G'}, {getmetatable(''), [[getmetatable('')]]}}
    for _, entry in ipairs(queue) do
      local value, path = entry[1], entry[2]
      if type(value) == 'function' and not seen[value] then
        found[#found + 1] = path
      elseif type(value) == 'table' and not seen[value] then
        for name, inner in pairs(value) do queue[#queue + 1] = {inner, path .. '.' .. name} end
        queue[#queue + 1] = {getmetatable(value), 'getmetatable(' .. path .. ')'}
      end
      seen[value or false] = true
    end
    table.sort(found)
    return table.concat(found, ' ')
";

type Violations = Arc<Mutex<Vec<String>>>;

/// An interpreter whose native functions report the arguments that they cannot take.
fn audited(violations: &Violations) -> Interpreter {
    let (lua, violations) = (sandbox::standard().unwrap(), violations.clone());
    let report = lua.create_function(move |_, text: String| {
        violations.lock().unwrap().push(text);
        Ok(())
    });
    lua.load(include_str!("extremes/audit.lua")).call::<()>(report.unwrap()).unwrap();
    Interpreter::on(lua, LIMITS).unwrap()
}

/// Argument lists: every number behind every lead, alone and behind another number; then random ones.
fn argument_lists(rng: &mut Rng) -> Vec<String> {
    let (numbers, others): (Vec<_>, Vec<_>) = (NUMBERS.split(' ').collect(), OTHERS.split(' ').collect());
    let mut lists: Vec<String> = others.iter().map(|other| (*other).to_owned()).collect();
    for number in &numbers {
        lists.extend(LEADS.iter().map(|lead| format!("{lead}{number}")));
        lists.extend(["{1,2,3},1,", "'abc',1,", "1,"].iter().map(|lead| format!("{lead}{number}")));
        lists.push(format!("{{1,2,3}},{number},1"));
    }
    for _ in 0..RANDOM_CALLS {
        let count = rng.range(1, 5);
        let argument = |at| {
            let pool = if rng.one_in(4) == (at == 0) { &numbers } else { &others };
            pool[rng.below(pool.len() as u64) as usize]
        };
        lists.push((0..count).map(argument).collect::<Vec<_>>().join(","));
    }
    lists
}

#[test]
fn no_reachable_function_is_harmed_by_extreme_arguments() {
    let (violations, mut rng) = (Violations::default(), Rng::new(SEED));
    let mut interpreter = audited(&violations);
    // One table has both names, and the walk finds either first.
    let functions = shown(run_in(&mut interpreter, REACHABLE, &[])).replace("_G.server.", "_G.redis.");
    let functions: Vec<&str> = functions.split(' ').collect();
    for known in ["_G.unpack", "_G.string.format", "_G.cjson.encode", "_G.redis.call", "_G.coroutine.wrap"] {
        assert!(functions.contains(&known), "{known} is not among {functions:?}");
    }
    for function in functions {
        let calls: Vec<String> =
            argument_lists(&mut rng).iter().map(|list| format!("call({function},{list})")).collect();
        let mut batches: Vec<&[String]> = calls.chunks(CALLS_PER_SCRIPT).collect();
        while let Some(batch) = batches.pop() {
            let calls = batch.join("\n");
            match run_in(&mut interpreter, &format!("{PRELUDE}{calls} return 'served'"), &[]) {
                Ran::Ended(_) => {
                    interpreter = audited(&violations);
                    // The calls behind the one that reached a limit have not run.
                    batches.extend(batch.chunks(batch.len().div_ceil(2)).filter(|_| batch.len() > 1));
                }
                ran => assert_eq!(shown(ran), "served", "{calls}"),
            }
            assert_eq!(*violations.lock().unwrap(), [""; 0], "in calls of {function}");
        }
    }
}

fn check_error(body: &str, message: &str) {
    check(&format!("local ok, e = pcall(function() {body} end) return (e:gsub('^user_script:1: ', ''))"), message);
}

/// CVE-2025-46817.
#[test]
fn unpack_refuses_ranges_that_overflow() {
    for range in ["-2147483648", "'-2147483648'", "-2, 2147483647", "0, 2147483647", "-2147483648, -2", "nil, 1/0"] {
        check_error(&format!("return unpack({{1, 2, 3}}, {range})"), "too many results to unpack");
    }
    check_error("return unpack({}, 0/0)", "bad argument #2 to 'unpack' (number out of range)");
    check_error("return unpack({}, 2^31-2, 2^31-1)", "bad argument #3 to 'unpack' (number out of range)");
    check_error("return unpack({}, 'x')", "bad argument #2 to 'unpack' (number expected, got string)");
    check("return select('#', unpack({1, 2, 3}, -1, -2)) .. table.concat({unpack({1, 2, 3}, '2')})", "023");
    check("local t = {1, [-2^31] = 'x'} return t[-2^31]", "x");
}

#[test]
fn guarded_functions_keep_their_ordinary_results() {
    check("return ('hello'):sub(2, 1/0) .. ('hello'):sub(-2^63, '2') .. ('hello'):sub(-3)", "ellohello");
    check("return string.char(('hi'):byte(1, 2^53)) .. string.char('33') .. ('a'):byte()", "hi!97");
    check("return select(-1, 'a', 'b') .. select('2', 'a', 'b') .. select('#', select(2^40, 'a'))", "bb0");
    check("return tonumber('ff', 16) .. tonumber('1e1') .. tostring(tonumber('z'))", "25510nil");
    check("return math.ldexp(1, 3) .. math.ldexp(1, 2^40) .. ('x'):rep(-2^31)", "8inf");
    check_error("return tonumber('1', 2^32 + 10)", "bad argument #2 to 'tonumber' (base out of range)");
    check_error("return string.char(65, 2^32 + 65)", "bad argument #2 to 'char' (invalid value)");
    check_error("return ipairs(1)", "bad argument #1 to 'ipairs' (table expected, got number)");
    let inherits = "setmetatable(t, {__index = {1, 2, 3, 4}})";
    check(&format!("local t, s = {{'a', false}}, '' for i in ipairs(t) do {inherits} s = s .. i end return s"), "12");
    check("for _ in ipairs(_G) do return 'some' end return 'none'", "none");
}

#[test]
fn error_keeps_values_and_positions() {
    check("return error('x')", "-ERR user_script:1: x script: SHA, on @user_script:1.");
    check("local function f() error('x', 2) end\nreturn select(2, pcall(function()\nf() end))", "user_script:3: x");
    check("return select(2, pcall(error, 'x', 2^40)) .. select(2, pcall(error, '\\255', 0)):byte()", "x255");
    check("local t = {} return tostring(select(2, pcall(error, t)) == t)", "true");
    check(
        "local t = {} return tostring(select(2, coroutine.resume(coroutine.create(function() error(t) end))) == t)",
        "true",
    );
}

#[test]
fn numeric_strings_are_numbers_in_our_libraries() {
    check("return ('abab'):find('a', '2') .. ('aaa'):gsub('a', 'b', '2')", "3bba");
    check("return struct.unpack('B', 'ab', '2') .. select(2, cmsgpack.unpack_one('\\1\\2', '1'))", "982");
    check_error("return struct.unpack('B', 'ab', 0/0)", "bad argument #3 to 'unpack' (offset must be 1 or greater)");
}

#[test]
fn scripts_behind_other_advisories_do_no_harm() {
    // CVE-2025-49844: a collection while the parser reads.
    let reader = "local n = 0 local function read() collectgarbage() n = n + 1 return n == 1 and 'error(1)' or nil end";
    check(&format!("{reader} return select(2, pcall(load(read, '=' .. ('n'):rep(3))))"), "nnn:1: 1");
    // CVE-2025-46819: long brackets.
    check("local level = ('='):rep(1e5) return loadstring('return [' .. level .. '[x]' .. level .. ']')()", "x");
    // CVE-2025-46818: metatables of basic types.
    for value in ["nil", "1", "true", "type", "cjson.null", "coroutine.create(function() end)"] {
        check(
            &format!("return tostring(getmetatable({value})) .. tostring((pcall(setmetatable, {value}, {{}})))"),
            "nilfalse",
        );
    }
    // CVE-2024-31449.
    check("return bit.tohex(65535, -2147483648)", "0000FFFF");
    // CVE-2015-8080, CVE-2020-14147.
    check_error("return struct.pack('>I2147483648', '10')", "integral size overflow");
    // CVE-2014-5461: a vararg function with many parameters and few arguments.
    let parameters: Vec<String> = (0..150).map(|n| format!("p{n}")).collect();
    check(&format!("return coroutine.wrap(function({}, ...) return 'x' end)()", parameters.join(",")), "x");
}

/// Each string or table that a Rust function holds takes a slot of a stack with room for 8,000.
#[test]
fn as_many_values_as_the_stack_holds_give_a_result_or_an_error() {
    let mut interpreter = Interpreter::new(Limits::DEFAULT).unwrap();
    for call in [
        "redis.call(unpack(texts, 1, n))",
        "string.format(('%s'):rep(n), unpack(texts, 1, n))",
        "string.find('abc', '(a)(b)(c)', 1, false, unpack(texts, 1, n))",
        "cmsgpack.pack({{{{'x'}}}}, unpack(texts, 1, n))",
        "cmsgpack.unpack(('\\160'):rep(7899) .. ('\\145'):rep(n - 7800) .. '\\160')",
        "error('x', 1, unpack(texts, 1, n))",
    ] {
        let body = format!(
            "local texts = {{}} for i = 1, 8000 do texts[i] = 'x' end \
             for n = 7900, 8000, 4 do pcall(function() return ({call}) end) end return 'served'"
        );
        assert_eq!(shown(run_in(&mut interpreter, &body, &[])), "served", "{call}");
    }
}

/// At one depth of nested C calls, the coroutine fails with "error in error handling", which Lua allocates unprotected.
#[test]
fn a_coroutine_that_fails_while_memory_is_full_ends_the_script_only() {
    let body = "
        local depth, slots, hoard, start = tonumber(ARGV[1]), {}, nil, function() end
        -- With more than half of the memory in use, no collection starts before it is full.
        for i = 1, 300 do hoard = {hoard, ('x'):rep(5000) .. i} collectgarbage() end
        for i = 1, 100 do slots[i] = false end
        collectgarbage()
        local deep = setmetatable({}, {__index = function(t, n) if n == 0 then return start() end return t[n - 1] end})
        local function descend() return deep[depth] end
        local function tables() while true do hoard = {hoard} end end
        local function strings() for i = 1, 100 do slots[i] = tostring(i + 0.5) end end
        local co = coroutine.create(function() local _ = deep[60] coroutine.yield() return deep[60] end)
        local function resume() coroutine.resume(co) end
        -- The stacks grow while there is memory.
        resume() pcall(descend)
        start = resume
        pcall(tables) pcall(strings) pcall(descend)
        return 1";
    for depth in 193..=197 {
        let mut interpreter = Interpreter::new(Limits { memory_bytes: 2 << 20, ..Limits::DEFAULT }).unwrap();
        let ran = run_in(&mut interpreter, body, &[&depth.to_string()]);
        assert!(matches!(ran, Ran::Reply(Reply::Integer(1)) | Ran::Ended(Ended::Memory)), "{depth}: {ran:?}");
    }
}

#[test]
fn long_sets_separators_and_formatted_texts_count_towards_the_time() {
    for step in ["('b'):find('[' .. s .. ']')", "table.concat({1, 2}, s)", "('%s'):format(s)"] {
        let body = format!("local s, _ = ('x'):rep(1e5) for i = 1, 1e4 do _ = {step} end return 'done'");
        assert_eq!(run(&body, &[]), Ran::Ended(Ended::Time), "{step}");
    }
}
