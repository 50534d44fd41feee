//! One profile of AWS' shared credentials and config files.

use crate::environment::Environment;
use crate::query::{Query, read_file};
use std::collections::BTreeMap;
use std::path::PathBuf;
use stdx::escape;

/// The values of a section by name. A nested one is called `parent.name`.
pub(super) type Section = BTreeMap<String, String>;

pub(super) struct Profile {
    name: String,
    /// The credentials file, or else the config file.
    file: Option<PathBuf>,
    values: Section,
    /// The config file's section that the profile names by `services`.
    services: Section,
}

impl Profile {
    pub fn read(query: &Query, environment: &Environment) -> Result<Profile, String> {
        let name = query.profile.as_deref().or(environment.get("AWS_PROFILE")).unwrap_or("default").to_owned();
        // A file that only a variable names may be missing, as for AWS' tools.
        let shared = |variable, in_home| environment.file(variable, in_home).filter(|path| path.exists());
        let credentials_file =
            query.credentials.clone().or_else(|| shared("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"));
        let config_file = shared("AWS_CONFIG_FILE", ".aws/config");
        let read = |kind, path: &Option<PathBuf>| path.as_ref().map_or(Ok(String::new()), |path| read_file(kind, path));
        let (credentials, config) = (read("credentials", &credentials_file)?, read("config", &config_file)?);
        let mut values = if name == "default" { section(&config, "default") } else { Section::new() };
        values.extend(section(&config, &format!("profile {name}")));
        let own = section(&credentials, &name);
        // Keys come from one file, never half from each.
        if query.credentials.is_some() || own.keys().any(|name| name.starts_with("aws_")) {
            values.retain(|name, _| !name.starts_with("aws_"));
        }
        if query.credentials.is_some() {
            values.retain(|name, _| !super::identity::UNSUPPORTED.contains(&name.as_str()));
        }
        values.extend(own);
        let services = values.get("services").map(|name| section(&config, &format!("services {name}")));
        Ok(Profile { name, file: credentials_file.or(config_file), values, services: services.unwrap_or_default() })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub fn endpoint(&self, service: &str) -> Option<&str> {
        self.services.get(&format!("{service}.endpoint_url")).map(String::as_str).or(self.get("endpoint_url"))
    }

    /// The value of a key, which must be there and fit into a header.
    pub fn key(&self, name: &str) -> Result<&str, String> {
        let missing = || match &self.file {
            Some(path) => {
                let shown = escape(path.as_os_str().as_encoded_bytes());
                format!("the credentials file {shown} has no valid {name} under [{}]", escape(&self.name))
            }
            None => format!(
                "there is no credentials file for the profile {}; add credentials=FILE to the URL",
                escape(&self.name)
            ),
        };
        self.get(name).filter(|value| value.bytes().all(|byte| byte.is_ascii_graphic())).ok_or_else(missing)
    }
}

/// One section of an INI file. Lines before the first header belong to `default`.
pub(super) fn section(text: &str, wanted: &str) -> Section {
    let (mut values, mut is_wanted, mut parent) = (Section::new(), wanted == "default", None);
    for line in text.split(['\n', '\r']) {
        let content = without_comment(line);
        if let Some(header) = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            (is_wanted, parent) = (header.split_whitespace().eq(wanted.split_whitespace()), None);
        }
        let Some((name, value)) = content.split_once('=').filter(|_| is_wanted) else { continue };
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().trim_matches(['"', '\'']));
        let indent = line.len() - line.trim_start().len();
        parent = parent.filter(|(_, parents_indent)| indent > *parents_indent);
        if value.is_empty() {
            parent = parent.or(Some((name, indent)));
        } else {
            let name = parent.as_ref().map_or_else(|| name.clone(), |(parent, _)| format!("{parent}.{name}"));
            values.entry(name).or_insert_with(|| value.to_owned());
        }
    }
    values
}

/// A comment begins with `#` or `;`, at the start of a line or after a blank.
fn without_comment(line: &str) -> &str {
    let begins_word = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    let end = line.match_indices(['#', ';']).map(|(at, _)| at).find(begins_word);
    line[..end.unwrap_or(line.len())].trim()
}
