//! Configuration errors: where, what, and what to do about it.

use std::fmt;
use std::path::PathBuf;

/// Where a setting came from. Orders errors: files by line first, then variables, then flags.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A line of the configuration file, counted from 1.
    File(PathBuf, usize),
    /// An environment variable.
    Environment(String),
    /// An override on the command line.
    Flag(String),
    /// The built-in default: only relations between settings can be wrong here.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path, line) => write!(f, "{}:{line}", path.display()),
            Origin::Environment(name) => write!(f, "environment {name}"),
            Origin::Flag(key) => write!(f, "--set {key}"),
            Origin::Default => f.write_str("default"),
        }
    }
}

/// One mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Where it is.
    pub origin: Origin,
    /// What is wrong, naming the setting.
    pub what: String,
    /// What to do about it.
    pub remedy: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n    {}", printable(&format!("{}: {}", self.origin, self.what)), printable(&self.remedy))
    }
}

/// All mistakes of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Whether nothing is wrong.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The mistakes, in the order of the file.
    #[must_use]
    pub fn as_slice(&self) -> &[ConfigError] {
        &self.0
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for error in &self.0 {
            writeln!(f, "{error}")?;
        }
        let count = self.0.len();
        write!(f, "{count} configuration {}", if count == 1 { "error" } else { "errors" })
    }
}

impl std::error::Error for ConfigErrors {}

/// Collects the errors and warnings of one configuration.
#[derive(Default)]
pub(super) struct Report {
    errors: Vec<ConfigError>,
    warnings: Vec<String>,
    /// The data directory shows that this node has been a member of a cluster.
    pub node_has_run: bool,
}

impl Report {
    pub fn error(&mut self, origin: &Origin, what: impl Into<String>, remedy: impl Into<String>) {
        self.errors.push(ConfigError { origin: origin.clone(), what: what.into(), remedy: remedy.into() });
    }

    /// A mistake that a node can survive, for instance because its cluster knows better addresses than its file does.
    /// It stops a new node, but must not keep one that has been running from starting again after an upgrade.
    pub fn error_unless_running(&mut self, origin: &Origin, what: impl Into<String>, remedy: impl Into<String>) {
        self.refuse_if(true, origin, what, remedy);
    }

    /// [`Report::error_unless_running`] if the mistake is certain, and a warning otherwise.
    pub fn refuse_if(&mut self, is_certain: bool, origin: &Origin, what: impl Into<String>, remedy: impl Into<String>) {
        if is_certain && !self.node_has_run {
            self.error(origin, what, remedy);
        } else {
            self.warning(origin, what, remedy);
        }
    }

    pub fn warning(&mut self, origin: &Origin, what: impl Into<String>, remedy: impl Into<String>) {
        self.note(format!("{origin}: {}; {}", what.into(), remedy.into()));
    }

    /// A warning that has no single origin.
    pub fn note(&mut self, text: impl AsRef<str>) {
        self.warnings.push(printable(text.as_ref()));
    }

    /// The warnings, or the errors in the order of their origins if there are any.
    pub fn finish(mut self) -> Result<Vec<String>, ConfigErrors> {
        self.errors.sort_by(|a, b| a.origin.cmp(&b.origin));
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(ConfigErrors(self.errors)) }
    }
}

/// Text from a file or the environment with its control characters escaped, for a terminal or a log.
pub(super) fn printable(text: &str) -> String {
    stdx::escape_lines(text).replace('\n', "\\n")
}
