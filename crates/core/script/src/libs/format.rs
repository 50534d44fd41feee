//! `string.format`. The native one casts numbers to `int`, `long` and `unsigned long` unchecked, which is undefined outside
//! their range, even for the common `("%x"):format(-1)`. This one gives what Redis gives on x86-64, on every machine.

use super::number::{scientific, significant};
use super::{OUTPUT_BYTES_MAX, arguments};
use crate::convert::truncated;
use crate::failure::raise;
use crate::limits::Meter;
use memchr::memchr;
use mlua::{Lua, LuaString, MultiValue, Result, Table};
use std::sync::Arc;

const FLAGS: &[u8] = b"-+ #0";
/// Digits of a width or a precision, at most.
const DIGITS_MAX: usize = 2;
/// Length from which `%s` without a precision copies a string whole, NUL bytes included.
const VERBATIM_BYTES_MIN: usize = 100;
/// Decimals of `%e`, `%f` and `%g` without a precision.
const DECIMALS: usize = 6;

/// Puts `format` into `string`.
pub(super) fn install(lua: &Lua, meter: &Arc<Meter>) -> Result<()> {
    let (string, meter): (Table, _) = (lua.globals().raw_get("string")?, meter.clone());
    string.raw_set("format", lua.create_function(move |lua, args: MultiValue| format(lua, &args, &meter))?)
}

fn format(lua: &Lua, args: &MultiValue, meter: &Meter) -> Result<LuaString> {
    let template = arguments::text(lua, args, 0, "format")?;
    let template = template.as_bytes();
    let (mut rest, mut out, mut at) = (&template[..], Vec::new(), 0);
    loop {
        let before = out.len();
        let mark = memchr(b'%', rest);
        out.extend_from_slice(&rest[..mark.unwrap_or(rest.len())]);
        match mark.map(|mark| &rest[mark + 1..]) {
            None => {}
            Some([b'%', after @ ..]) => {
                out.push(b'%');
                rest = after;
            }
            Some(after) => {
                at += 1;
                if at >= args.len() {
                    return Err(raise(lua, &format!("bad argument #{} to 'format' (no value)", at + 1)));
                }
                rest = after;
                let conversion = Conversion::parse(&mut rest).map_err(|why| raise(lua, why))?;
                conversion.write(&mut out, lua, args, at)?;
            }
        }
        meter.work(1, out.len() - before)?;
        if out.len() > OUTPUT_BYTES_MAX {
            return Err(raise(lua, "resulting string too large"));
        }
        if mark.is_none() {
            return lua.create_string(out);
        }
    }
}

/// What follows a `%`.
struct Conversion<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    /// `None` at the end of the template.
    letter: Option<u8>,
}

impl<'a> Conversion<'a> {
    /// Takes one from the front of `text`.
    fn parse(text: &mut &'a [u8]) -> std::result::Result<Conversion<'a>, &'static str> {
        let flags = take(text, FLAGS.len() + 1, |byte| FLAGS.contains(byte));
        if flags.len() > FLAGS.len() {
            return Err("invalid format (repeated flags)");
        }
        let number = |text: &mut &[u8]| {
            take(text, DIGITS_MAX, u8::is_ascii_digit).iter().fold(0, |n, digit| n * 10 + usize::from(digit - b'0'))
        };
        let width = number(text);
        let precision = take(text, 1, |byte| *byte == b'.').first().map(|_| number(text));
        match take(text, 1, |_| true).first().copied() {
            Some(b'0'..=b'9') => Err("invalid format (width or precision too long)"),
            letter => Ok(Conversion { flags, width, precision, letter }),
        }
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }

    /// Appends argument `at`.
    fn write(&self, out: &mut Vec<u8>, lua: &Lua, args: &MultiValue, at: usize) -> Result<()> {
        let number = || arguments::number(lua, args, at, "format");
        let text = || arguments::text(lua, args, at, "format");
        match self.letter {
            Some(b'c') => self.character(out, number()?),
            Some(b'd' | b'i') => {
                let n = truncated(number()?);
                self.integer(out, self.sign(n < 0), n.unsigned_abs().to_string());
            }
            Some(letter @ (b'o' | b'u' | b'x' | b'X')) => self.unsigned(out, letter, unsigned(number()?)),
            Some(letter @ (b'e' | b'E' | b'f' | b'g' | b'G')) => self.float(out, letter, number()?),
            Some(b'q') => quote(out, &text()?.as_bytes()),
            Some(b's') => self.string(out, &text()?.as_bytes()),
            other => {
                let letter = other.filter(|letter| *letter != 0).map(|letter| char::from(letter).to_string());
                return Err(raise(lua, &format!("invalid option '%{}' to 'format'", letter.unwrap_or_default())));
            }
        }
        Ok(())
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        match () {
            () if is_negative => "-",
            () if self.has(b'+') => "+",
            () if self.has(b' ') => " ",
            () => "",
        }
    }

    /// Appends `prefix` and `body`, padded to the width; with zeros between them if the flag `0` applies.
    fn pad(&self, out: &mut Vec<u8>, prefix: &str, body: &[u8], takes_zeros: bool) {
        let missing = self.width.saturating_sub(prefix.len() + body.len());
        let (left, zeros, right) = match () {
            () if self.has(b'-') => (0, 0, missing),
            () if takes_zeros && self.has(b'0') => (0, missing, 0),
            () => (missing, 0, 0),
        };
        out.resize(out.len() + left, b' ');
        out.extend_from_slice(prefix.as_bytes());
        out.resize(out.len() + zeros, b'0');
        out.extend_from_slice(body);
        out.resize(out.len() + right, b' ');
    }

    fn character(&self, out: &mut Vec<u8>, n: f64) {
        let (start, byte) = (out.len(), i32::try_from(truncated(n)).unwrap_or(0) as u8);
        self.pad(out, "", &[byte], false);
        // The result is a C string.
        if let Some(nul) = memchr(0, &out[start..]) {
            out.truncate(start + nul);
        }
    }

    fn integer(&self, out: &mut Vec<u8>, prefix: &str, digits: String) {
        let digits = match self.precision {
            None => digits,
            Some(least) => format!("{:0>least$}", digits.trim_start_matches('0')),
        };
        let lacks_zero = self.letter == Some(b'o') && self.has(b'#') && !digits.starts_with('0');
        self.pad(out, if lacks_zero { "0" } else { prefix }, digits.as_bytes(), self.precision.is_none());
    }

    fn unsigned(&self, out: &mut Vec<u8>, letter: u8, n: u64) {
        let (prefix, digits) = match letter {
            b'o' => ("", format!("{n:o}")),
            b'x' => ("0x", format!("{n:x}")),
            b'X' => ("0X", format!("{n:X}")),
            _ => ("", n.to_string()),
        };
        self.integer(out, if self.has(b'#') && n != 0 { prefix } else { "" }, digits);
    }

    fn float(&self, out: &mut Vec<u8>, letter: u8, n: f64) {
        let (magnitude, precision, is_alternate) = (n.abs(), self.precision.unwrap_or(DECIMALS), self.has(b'#'));
        let mut body = match letter.to_ascii_lowercase() {
            _ if n.is_nan() => "nan".to_owned(),
            _ if n.is_infinite() => "inf".to_owned(),
            b'e' => scientific(magnitude, precision, is_alternate),
            b'g' => significant(magnitude, precision, is_alternate),
            _ => format!("{magnitude:.precision$}") + if is_alternate && precision == 0 { "." } else { "" },
        };
        if letter.is_ascii_uppercase() {
            body.make_ascii_uppercase();
        }
        self.pad(out, self.sign(n.is_sign_negative()), body.as_bytes(), n.is_finite());
    }

    fn string(&self, out: &mut Vec<u8>, text: &[u8]) {
        if self.precision.is_none() && text.len() >= VERBATIM_BYTES_MIN {
            return out.extend_from_slice(text);
        }
        let text = &text[..self.precision.map_or(text.len(), |most| most.min(text.len()))];
        self.pad(out, "", &text[..memchr(0, text).unwrap_or(text.len())], false);
    }
}

/// Takes up to `most` bytes of a kind from the front of `text`.
fn take<'a>(text: &mut &'a [u8], most: usize, is: impl Fn(&u8) -> bool) -> &'a [u8] {
    let (taken, rest) = text.split_at(text.iter().take(most).take_while(|byte| is(byte)).count());
    *text = rest;
    taken
}

/// A number as `unsigned long`: two's complement when negative, and 0 from 2^64 on.
fn unsigned(n: f64) -> u64 {
    const RANGE: f64 = 18_446_744_073_709_551_616.0;
    match n {
        RANGE.. => 0,
        0.0.. => n as u64,
        _ => truncated(n).cast_unsigned(),
    }
}

/// `%q`: a string literal that Lua reads back.
fn quote(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    for byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => out.extend_from_slice(&[b'\\', *byte]),
            b'\r' => out.extend_from_slice(b"\\r"),
            0 => out.extend_from_slice(b"\\000"),
            _ => out.push(*byte),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::install;
    use crate::interpreter::testing::check;
    use crate::limits::{Limits, Meter};
    use mlua::Lua;
    use std::sync::Arc;

    #[test]
    fn every_conversion_gives_what_the_native_function_gives() {
        let lua = Lua::new();
        lua.load("native = string.format").exec().unwrap();
        install(&lua, &Arc::new(Meter::new(&Limits::DEFAULT))).unwrap();
        let compare = r##"
            local floats = { 0, 0.5, 1.5, 2.5, 25, -1 / 3, 123456.789, 1e-5, 9.9999995, 1e15, 1e300, 5e-324, 1 / 0, -1 / 0 }
            local signed, unsigned = { 0, 7, -7, 255.9, "12", -2 ^ 63, 2 ^ 53 }, { 0, 8, 255.9, 2 ^ 63 }
            local texts = { "", "abc", 1.5, 'a\0b"\r\n\\', ("x\0"):rep(50) }
            local values = { c = { 0, 65, 321, -1 }, d = signed, i = signed, o = unsigned, u = unsigned, x = unsigned,
              X = unsigned, e = floats, E = floats, f = floats, g = floats, G = floats, q = texts, s = texts }
            local compared = 0
            for letter, list in pairs(values) do
              for _, flags in ipairs { "", "-", "+", " ", "#", "0", "+0", "#0", "-+ #0" } do
                for _, size in ipairs { "", "12", ".", ".1", "9.3", ".17", "99.99" } do
                  -- C leaves zero padding of text undefined.
                  for _, value in ipairs(flags:find("0") and letter:find("[cs]") and {} or list) do
                    local template = "<%%%" .. flags .. size .. letter .. ">"
                    local ours, theirs = string.format(template, value), native(template, value)
                    assert(ours == theirs, template .. " of " .. value .. ": " .. ours .. " instead of " .. theirs)
                    compared = compared + 1
                  end
                end
              end
            end
            return compared"##;
        assert!(lua.load(compare).eval::<u32>().unwrap() > 5_000);
    }

    #[test]
    fn numbers_outside_the_c_types_give_what_redis_gives_on_x86_64() {
        check("return ('%x %u %X'):format(-1, -2, 2^64)", "ffffffffffffffff 18446744073709551614 0");
        check("return ('%d %i'):format(2^63, 0/0)", "-9223372036854775808 -9223372036854775808");
        check("return ('[%c]'):format(2^32 + 65)", "[]");
    }

    #[test]
    fn mistakes_have_the_messages_of_lua() {
        for (arguments, message) in [
            ("'%d'", "bad argument #2 to 'format' (no value)"),
            ("'%d', 'x'", "bad argument #2 to 'format' (number expected, got string)"),
            ("'%s', {}", "bad argument #2 to 'format' (string expected, got table)"),
            ("'%y', 1", "invalid option '%y' to 'format'"),
            ("'%', 1", "invalid option '%' to 'format'"),
            ("'%------d', 1", "invalid format (repeated flags)"),
            ("'%100d', 1", "invalid format (width or precision too long)"),
        ] {
            let expected = format!("-ERR user_script:1: {message} script: SHA, on @user_script:1.");
            check(&format!("return string.format({arguments})"), &expected);
        }
    }
}
