//! Root's password: the one that the user gives, else the one in the volume, else a new one.

use super::volume::Volume;
use crate::admin::Failure;
use crate::cert::write_failure;
use crate::connection::read_secret;
use api::{PASSWORD_CHARS_MAX, PASSWORD_CHARS_MIN};
use server::config::{password_in, read_password_file};
use std::path::Path;
use tls::issue::{Existing, write_file};

const VARIABLE: &str = "POLDER_PASSWORD";
const FILE_VARIABLE: &str = "POLDER_PASSWORD_FILE";
/// A generated password has this many random bytes, in hexadecimal so that no shell or URL needs quoting.
const RANDOM_BYTES: usize = 16;

/// The password that the environment gives. An empty variable counts as unset.
pub fn given() -> Result<Option<String>, Failure> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let (source, read) = match (variable(VARIABLE), variable(FILE_VARIABLE)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(Failure::usage(format!("set either {VARIABLE} or {FILE_VARIABLE}"))),
        (Some(text), None) => {
            (VARIABLE.to_owned(), text.to_str().ok_or_else(|| "is not text in UTF-8".to_owned()).and_then(password_in))
        }
        (None, Some(file)) => (format!("{FILE_VARIABLE}: {}", file.display()), read_password_file(Path::new(&file))),
    };
    read.and_then(check_length).map(Some).map_err(|why| Failure::usage(format!("{source} {why}")))
}

fn check_length(password: String) -> Result<String, String> {
    match password.chars().count() {
        PASSWORD_CHARS_MIN..=PASSWORD_CHARS_MAX => Ok(password),
        count => Err(format!("has {count} characters; a password has {PASSWORD_CHARS_MIN} to {PASSWORD_CHARS_MAX}")),
    }
}

/// Leaves the password in the volume. Returns it if it was generated now.
pub fn provide(volume: &Volume, given: Option<String>) -> Result<Option<String>, Failure> {
    let path = volume.password();
    let is_missing = volume.lacks(&path)?;
    match given {
        Some(password) if read_secret(&path).is_ok_and(|stored| stored == password) => Ok(None),
        Some(_) if volume.shares_secrets() => Err(Failure::usage(format!(
            "the given password is not the cluster's in {}\n    give it to `polder container prepare`",
            path.display()
        ))),
        Some(password) => store(&path, &password).map(|()| None),
        None if is_missing => {
            let password = generate()?;
            store(&path, &password).map(|()| Some(password))
        }
        None => read_secret(&path).map(|_| None),
    }
}

/// Writes a password that only this user can read.
pub fn store(path: &Path, password: &str) -> Result<(), Failure> {
    write_file(path, &format!("{password}\n"), 0o600, Existing::Replace).map_err(write_failure)
}

fn generate() -> Result<String, Failure> {
    let mut random = [0; RANDOM_BYTES];
    if !platform::fill_secret(&mut random) {
        return Err(Failure::failed("the system's random number generator failed"));
    }
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}
