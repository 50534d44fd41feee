//! Arguments of library functions, converted and refused as by Lua's own: a numeric string is a number, and a number a string.

use crate::failure::raise;
use mlua::{Error, Lua, LuaString, MultiValue, Result, Value};

/// Argument `at`, counted from 0, as a number.
pub(crate) fn number(lua: &Lua, args: &MultiValue, at: usize, function: &str) -> Result<f64> {
    let number = lua.coerce_number(args.get(at).cloned().unwrap_or(Value::Nil))?;
    number.ok_or_else(|| mismatch(lua, args, at, function, "number"))
}

/// As [`number`]; `None` when it is nil or missing.
pub(crate) fn optional_number(lua: &Lua, args: &MultiValue, at: usize, function: &str) -> Result<Option<f64>> {
    args.get(at).filter(|value| !value.is_nil()).map(|_| number(lua, args, at, function)).transpose()
}

/// Argument `at`, counted from 0, as a string.
pub(crate) fn text(lua: &Lua, args: &MultiValue, at: usize, function: &str) -> Result<LuaString> {
    let text = lua.coerce_string(args.get(at).cloned().unwrap_or(Value::Nil))?;
    text.ok_or_else(|| mismatch(lua, args, at, function, "string"))
}

fn mismatch(lua: &Lua, args: &MultiValue, at: usize, function: &str, expected: &str) -> Error {
    let got = args.get(at).map_or("no value", Value::type_name);
    raise(lua, &format!("bad argument #{} to '{function}' ({expected} expected, got {got})", at + 1))
}
