//! The environment variables from which credentials and endpoints are taken.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A copy of the variables. An empty one counts as not set. Not `Debug`, as it holds secrets.
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    /// That of this process.
    pub fn current() -> Environment {
        let as_text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Environment::of(std::env::vars_os().filter_map(as_text))
    }

    pub fn of(variables: impl IntoIterator<Item = (impl Into<String>, impl AsRef<str>)>) -> Environment {
        let trimmed = variables.into_iter().map(|(name, value)| (name.into(), value.as_ref().trim().to_owned()));
        Environment(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The value of the first of `names` that is set.
    pub fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The values of two variables that only work together. It is an error if one is missing.
    pub fn pair(&self, first: &str, second: &str) -> Result<Option<(&str, &str)>, String> {
        match (self.get(first), self.get(second)) {
            (Some(_), None) => Err(half_set(first, second)),
            (None, Some(_)) => Err(half_set(second, first)),
            (first, second) => Ok(first.zip(second)),
        }
    }

    /// The file that `variable` names, or else the one at `in_home` if it exists.
    pub fn file(&self, variable: &str, in_home: &str) -> Option<PathBuf> {
        let usual = || Some(Path::new(self.get("HOME")?).join(in_home)).filter(|path| path.exists());
        self.get(variable).map(PathBuf::from).or_else(usual)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// The error for a source of credentials that lacks a variable.
pub(crate) fn half_set(set: &str, missing: &str) -> String {
    format!("{set} is set, but {missing} is not; set both, or neither")
}
