//! How AWS and compatible services are reached: endpoint, region and credentials.
//!
//! A URL's query overrides the standard `AWS_*` variables. A URL never holds a secret, because it is stored and logged.

use crate::http::{Http, block_on};
use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer};
use object_store::client::HttpRequestBody;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stdx::escape;
use ureq::http::{Request, Response};

const DEFAULT_REGION: &str = "us-east-1";
const OPTIONS: &str = "endpoint, region, credentials, profile, ca and auth";

/// The options in a URL's query.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Aws {
    /// The address of a compatible service, with its scheme.
    pub endpoint: Option<String>,
    /// The region.
    pub region: Option<String>,
    /// A shared credentials file.
    credentials: Option<PathBuf>,
    /// The section of that file.
    profile: Option<String>,
    /// The CAs to trust.
    ca: Option<PathBuf>,
    /// Whether the instance's role may be fetched from the metadata service.
    instance_role: bool,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

impl Aws {
    /// Reads a query without its `?`.
    ///
    /// # Errors
    /// An option is unknown or malformed.
    pub fn parse(query: &str) -> Result<Aws, String> {
        let mut aws = Aws::default();
        for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
            match &*name.to_ascii_lowercase() {
                "endpoint" if value.starts_with("http://") || value.starts_with("https://") => {
                    let url = url::Url::parse(&value).map_err(|error| format!("the endpoint is malformed: {error}"))?;
                    if url.password().is_some() {
                        return Err("the endpoint must not hold a password".into());
                    }
                    aws.endpoint = Some(url.as_str().trim_end_matches('/').to_owned());
                }
                "endpoint" => {
                    return Err(format!("the endpoint {} must start with https:// or http://", escape(&*value)));
                }
                "region" if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') => {
                    aws.region = Some(value.into());
                }
                "region" => return Err(format!("{} is not a region", escape(&*value))),
                "credentials" => aws.credentials = Some(PathBuf::from(&*value)),
                "profile" => aws.profile = Some(value.into()),
                "ca" => aws.ca = Some(PathBuf::from(&*value)),
                "auth" if value == "instance" => aws.instance_role = true,
                "auth" => return Err("the only value of auth is `instance`".into()),
                secret if secret.contains("secret") || secret.contains("key") || secret.contains("token") => {
                    return Err("a URL must not hold credentials; use credentials=FILE or the AWS_* variables".into());
                }
                other => return Err(format!("unknown option {}; the options are {OPTIONS}", escape(other))),
            }
        }
        Ok(aws)
    }

    /// The region that requests are signed for.
    #[must_use]
    pub fn signing_region(&self) -> String {
        let named = self.region.clone().or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION"));
        named.unwrap_or_else(|| DEFAULT_REGION.into())
    }

    /// A client that trusts the named CAs.
    ///
    /// # Errors
    /// Their file cannot be used.
    pub fn http(&self, timeout: Duration) -> Result<Http, String> {
        Http::new(self.ca.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from)).as_deref(), timeout)
    }

    /// An S3 builder that lacks only the bucket.
    pub(crate) fn builder(&self, http: &Http) -> Result<AmazonS3Builder, String> {
        let mut builder = AmazonS3Builder::from_env();
        let sources = [Key::AccessKeyId, Key::WebIdentityTokenFile];
        let containers = [Key::ContainerCredentialsRelativeUri, Key::ContainerCredentialsFullUri];
        let has_source = sources.iter().chain(&containers).any(|key| builder.get_config_value(key).is_some());
        let shared = || {
            let home = || variable("HOME").map(|home| Path::new(&home).join(".aws/credentials"));
            variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(|| home().filter(|path| path.exists()))
        };
        let file = self.credentials.clone().or_else(|| if has_source || self.instance_role { None } else { shared() });
        if let Some(path) = file {
            let profile = self.profile.clone().or_else(|| variable("AWS_PROFILE"));
            builder = read_credentials(&path, profile.as_deref().unwrap_or("default"))?;
            if let Some(endpoint) = variable("AWS_ENDPOINT_URL") {
                builder = builder.with_endpoint(endpoint);
            }
        } else if !has_source && !self.instance_role {
            return Err("no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                        or add credentials=FILE or auth=instance to the URL"
                .into());
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint).with_config(Key::S3Endpoint, endpoint);
        }
        Ok(builder.with_region(self.signing_region()).with_allow_http(true).with_http_connector(http.clone()))
    }

    /// Signs a request for `service`, such as `kms`, and sends it.
    ///
    /// # Errors
    /// There are no credentials, or there is no response.
    pub fn send(&self, http: &Http, service: &str, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        // The S3 client is the only public way to the library's chain of credentials.
        let client = self.builder(http)?.with_bucket_name("unused").build().map_err(|error| error.to_string())?;
        let credential = block_on(client.credentials().get_credential()).map_err(|error| error.to_string())?;
        let body = request.body().clone();
        let mut request = request.map(HttpRequestBody::from);
        let region = self.signing_region();
        let authorizer = AwsAuthorizer::new(&credential, service, &region);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        http.send(request.map(|_| body)).map_err(|error| error.to_string())
    }
}

/// A builder with the keys of one section of a shared credentials file.
fn read_credentials(path: &Path, profile: &str) -> Result<AmazonS3Builder, String> {
    let shown = escape(path.as_os_str().as_encoded_bytes());
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read the credentials file {shown}: {error}"))?;
    let text = std::str::from_utf8(&bytes).map_err(|_| format!("the credentials file {shown} is not UTF-8"))?;
    let value = |name: &str| {
        let missing = || format!("the credentials file {shown} has no valid {name} under [{}]", escape(profile));
        setting(text, profile, name).ok_or_else(missing)
    };
    let (id, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    let builder = AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret);
    Ok(match value("aws_session_token") {
        Ok(token) => builder.with_token(token),
        Err(_) => builder,
    })
}

/// A value of an INI file. Lines before the first section belong to `default`.
fn setting<'a>(text: &'a str, section: &str, name: &str) -> Option<&'a str> {
    let mut current = "default";
    text.trim_start_matches('\u{feff}').split(['\n', '\r']).map(without_comment).find_map(|line| {
        if let Some(header) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            current = header.trim();
        }
        let (key, value) = line.split_once('=')?;
        let value = value.trim().trim_matches(['"', '\'']);
        let is_usable = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
        (current == section && key.trim().eq_ignore_ascii_case(name) && is_usable).then_some(value)
    })
}

/// A comment begins with `#` or `;`, at the start of a line or after a blank.
fn without_comment(line: &str) -> &str {
    let begins_word = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    let end = line.match_indices(['#', ';']).map(|(at, _)| at).find(begins_word);
    line[..end.unwrap_or(line.len())].trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_names_options_and_no_secret() {
        let aws = Aws::parse("endpoint=http://127.0.0.1:9000/&region=eu-west-1").unwrap();
        assert_eq!(aws.endpoint.as_deref(), Some("http://127.0.0.1:9000"));
        assert_eq!(aws.signing_region(), "eu-west-1");
        assert!(Aws::parse("endpoint=minio:9000").unwrap_err().contains("https://"));
        assert!(Aws::parse("regoin=x").unwrap_err().contains("unknown option regoin"));
        let error = Aws::parse("AWS_SECRET_ACCESS_KEY=hunter2").unwrap_err();
        assert!(error.contains("credentials=FILE") && !error.contains("hunter2"));
    }

    #[test]
    fn a_credentials_file_is_read_as_people_save_it() {
        let text = "\u{feff}[default]\r\naws_access_key_id=A \r\n# aws_access_key_id=C\r\n[ ops ]\r\n AWS_ACCESS_KEY_ID = \"B\"";
        assert_eq!(setting(text, "default", "aws_access_key_id"), Some("A"));
        assert_eq!(setting(text, "ops", "aws_access_key_id"), Some("B"));
        assert_eq!(setting(text, "other", "aws_access_key_id"), None);
        assert_eq!(setting("[ops] ; ours\nkey = a#b;c  # checked", "ops", "key"), Some("a#b;c"));
    }
}
