//! Shell commands: those that the user supplies, and those that are printed for pasting.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs a user's command with `sh` and waits for it. Values reach it only as variables, so none can become shell code.
/// Their names must not begin with `POLDER_`: a node that the command starts would take them for settings.
pub fn execute(command: &str, variables: &[(&str, String)], stdout: impl Into<Stdio>) -> Result<(), String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).envs(variables.iter().cloned()).stdin(Stdio::null()).stdout(stdout);
    match shell.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the command ended with {status}")),
        Err(error) => Err(format!("the command cannot be started: {error}")),
    }
}

/// This program as it was called, so that a line can be pasted where `polder` is not on the path.
pub fn program() -> String {
    std::env::args_os().next().map_or_else(|| "polder".to_owned(), quote)
}

/// The flags with which other clients log in as root. redis-cli, etcdctl and curl spell them alike.
pub struct ClientFiles(String);

impl ClientFiles {
    /// For the files in this folder.
    pub fn of_root(dir: &Path) -> ClientFiles {
        let tls::ClientOptions { ca, cert, key } = crate::cert::root_options(dir);
        let [ca, cert, key] = [ca, cert, key].map(|path| quote(path.unwrap_or_default()));
        ClientFiles(format!("--cacert {ca} --cert {cert} --key {key}"))
    }

    /// Connects to the Redis port at `host:port`.
    pub fn redis_cli(&self, address: &str) -> String {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        format!("redis-cli -h {} -p {port} --tls {}", host.trim_matches(['[', ']']), self.0)
    }

    /// Without a subcommand.
    pub fn etcdctl(&self, address: &str) -> String {
        format!("etcdctl --endpoints {} {}", quote(format!("https://{address}")), self.0)
    }

    /// Gets a path.
    pub fn curl(&self, address: &str, path: &str) -> String {
        format!("curl {} {}", self.0, quote(format!("https://{address}{path}")))
    }
}

/// One word of a POSIX shell, in quotes only if it needs them.
pub fn quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./:@,+=".contains(c)) {
        word.into_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_only_where_needed() {
        assert_eq!(["./a/b.crt", "my data", "it's", ""].map(quote), ["./a/b.crt", "'my data'", r"'it'\''s'", "''"]);
    }
}
