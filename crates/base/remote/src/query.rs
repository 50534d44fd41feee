//! The options in the query of a service's URL. A URL never holds a secret, because it is stored and logged.

use std::path::{Path, PathBuf};
use stdx::escape;

/// The options of all services. Each takes some of them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Query {
    /// The address of a compatible service, with its scheme.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// Azure's storage account.
    pub account: Option<String>,
    pub credentials: Option<PathBuf>,
    /// A section of AWS' shared files.
    pub profile: Option<String>,
    /// The CAs to trust.
    pub ca: Option<PathBuf>,
    /// Whether the machine's identity may be fetched from the metadata service.
    pub instance_role: bool,
    /// Whether uploads carry a checksum, if the URL says so.
    pub checksum: Option<bool>,
    pub lacks_conditional_writes: bool,
}

impl Query {
    /// Reads a query without its `?`, which may have the options in `known`.
    pub fn parse(text: &str, known: &[&str]) -> Result<Query, String> {
        let mut query = Query::default();
        for (name, value) in url::form_urlencoded::parse(text.as_bytes()) {
            let name = name.to_ascii_lowercase();
            if !known.contains(&name.as_str()) {
                return Err(unknown(&name, known));
            }
            query.set(&name, &value)?;
        }
        Ok(query)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match (name, value) {
            ("endpoint", _) => self.endpoint = Some(endpoint(value)?),
            ("region", _) if is_label(value) => self.region = Some(value.into()),
            ("region", _) => return Err(format!("{} is not a region", escape(value))),
            ("account", _) if is_label(value) => self.account = Some(value.into()),
            ("account", _) => return Err("account is the name of a storage account".into()),
            ("credentials", _) => self.credentials = Some(value.into()),
            ("profile", _) => self.profile = Some(value.into()),
            ("ca", _) => self.ca = Some(value.into()),
            ("auth", "instance") => self.instance_role = true,
            ("auth", _) => return Err("the only value of auth is `instance`".into()),
            ("checksum", "true" | "false") => self.checksum = Some(value == "true"),
            ("conditional_writes", "true" | "false") => self.lacks_conditional_writes = value == "false",
            _ => return Err(format!("{name} is true or false")),
        }
        Ok(())
    }
}

/// Whether a text can be a part of a host name.
pub(crate) fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

/// The address of a service, without a slash at its end.
pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    if !text.starts_with("http://") && !text.starts_with("https://") {
        return Err(format!("the endpoint {} must start with https:// or http://", escape(text)));
    }
    let url = url::Url::parse(text).map_err(|error| format!("the endpoint is malformed: {error}"))?;
    if url.password().is_some() || url.query().is_some() {
        return Err("the endpoint must not hold a password or a query".into());
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

fn unknown(name: &str, known: &[&str]) -> String {
    if ["secret", "key", "token", "sig", "sas"].iter().any(|word| name.contains(word)) {
        return "a URL must not hold credentials; use credentials=FILE or the provider's variables".into();
    }
    format!("unknown option {}; the options are {}", escape(name), known.join(", "))
}

/// The text of a small file with credentials or settings. `kind` names it in errors.
pub(crate) fn read_file(kind: &str, path: &Path) -> Result<String, String> {
    const BYTES_MAX: u64 = 4 << 20;
    let (shown, mut bytes) = (escape(path.as_os_str().as_encoded_bytes()), Vec::new());
    std::fs::File::open(path)
        .and_then(|file| std::io::Read::read_to_end(&mut std::io::Read::take(file, BYTES_MAX), &mut bytes))
        .map_err(|error| format!("cannot read the {kind} file {shown}: {error}"))?;
    let text = String::from_utf8(bytes).map_err(|_| format!("the {kind} file {shown} is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
