//! Reads a new password from a file, from standard input, or from the terminal without showing it.

use crate::admin::Failure;
use crate::cli::{EXIT_INTERRUPTED, PasswordArgs};
use api::Secret;
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex};
use server::config::{password_in, read_password_file};
use std::io::{self, IsTerminal, Read, Write};

/// Longer input is no password.
const INPUT_BYTES_MAX: u64 = 64 * 1024;
const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const CTRL_U: u8 = 21;

/// The new password; `None` with `--no-password`.
pub fn read(args: &PasswordArgs) -> Result<Option<Secret>, Failure> {
    let password = match &args.file {
        _ if args.no_password => return Ok(None),
        Some(file) => read_password_file(file).map_err(|why| format!("{} {why}", file.display())),
        None if io::stdin().is_terminal() => return ask_twice().map(Some),
        None if args.stdin => from_stdin().map_err(|why| format!("standard input {why}")),
        None => Err("there is no terminal to ask for the password; \
                     pass --password-file FILE, --password-stdin or --no-password"
            .to_owned()),
    };
    password.map(|password| Some(Secret(password))).map_err(Failure::usage)
}

fn from_stdin() -> Result<String, String> {
    let mut bytes = Vec::new();
    io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| format!("cannot be read: {error}"))?;
    password_in(str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0')).ok_or("is not text in UTF-8")?)
}

fn ask_twice() -> Result<Secret, Failure> {
    let first = ask("New password: ")?;
    if first != ask("Repeat it: ")? {
        return Err(Failure::usage("the passwords differ; nothing was changed"));
    }
    let text = String::from_utf8(first).map_err(|_| "is not text in UTF-8".to_owned());
    text.and_then(|text| password_in(&text)).map(Secret).map_err(|why| Failure::usage(format!("the password {why}")))
}

/// Signals are off while the echo is, so that Ctrl-C cannot leave the terminal without it.
fn ask(prompt: &str) -> Result<Vec<u8>, Failure> {
    let failed = |error: io::Error| Failure::failed(format!("the terminal cannot be read: {error}"));
    let set = |modes| termios::tcsetattr(io::stdin(), OptionalActions::Now, modes).map_err(|e| failed(e.into()));
    let before = termios::tcgetattr(io::stdin()).map_err(|error| failed(error.into()))?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VMIN] = 1;
    set(&hidden)?;
    let line = write!(io::stderr(), "{prompt}").and_then(|()| read_line(io::stdin().lock().bytes()));
    set(&before)?;
    eprintln!("");
    let interrupted = || Failure::failed("interrupted; nothing was changed").with_code(EXIT_INTERRUPTED);
    line.map_err(failed)?.ok_or_else(interrupted)
}

/// One line with its editing keys applied; `None` after Ctrl-C, Ctrl-D or the end of the input.
fn read_line(keys: impl Iterator<Item = io::Result<u8>>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    for key in keys {
        match key? {
            b'\n' | b'\r' => return Ok(Some(line)),
            CTRL_C | CTRL_D => break,
            CTRL_U => line.clear(),
            // Removes the continuation bytes of a character, and then its first byte.
            0x08 | 0x7f => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            byte => line.push(byte),
        }
    }
    Ok(None)
}
