//! How AWS and compatible services are reached: endpoint, region and credentials.
//!
//! As in AWS' own tools, each setting is looked up by itself: in the URL, then in the `AWS_*` variables, then in the shared files.

mod identity;
mod profile;
#[cfg(test)]
mod tests;

use crate::environment::Environment;
use crate::http::{Http, block_on};
use crate::query::{self, Query};
use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, Checksum};
use object_store::client::HttpRequestBody;
use profile::Profile;
use std::path::Path;
use std::time::Duration;
use ureq::http::{Request, Response};

const DEFAULT_REGION: &str = "us-east-1";
/// The options in the URL of any of AWS' services.
pub(crate) const OPTIONS: &[&str] = &["endpoint", "region", "credentials", "profile", "ca", "auth"];

/// The settings for one service. Not `Debug`, as they hold secrets.
pub(crate) struct Aws {
    query: Query,
    environment: Environment,
    profile: Profile,
}

impl Aws {
    /// Reads the shared files.
    pub fn new(query: Query, environment: Environment) -> Result<Aws, String> {
        Ok(Aws { profile: Profile::read(&query, &environment)?, query, environment })
    }

    /// The region that requests are signed for.
    pub fn region(&self) -> Result<&str, String> {
        let named = self.query.region.as_deref().or(self.environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = named.or(self.profile.get("region")).unwrap_or(DEFAULT_REGION);
        query::is_label(region).then_some(region).ok_or_else(|| format!("{} is not a region", stdx::escape(region)))
    }

    /// The address of `service`, such as `s3`, unless it is AWS' own.
    pub fn endpoint(&self, service: &str) -> Result<Option<String>, String> {
        self.query.endpoint.clone().map_or_else(|| self.configured_endpoint(service), |named| Ok(Some(named)))
    }

    /// AWS' own address of `service`.
    pub fn own_endpoint(&self, service: &str) -> Result<String, String> {
        let region = self.region()?;
        Ok(format!("https://{service}.{region}.amazonaws.com{}", if is_in_china(region) { ".cn" } else { "" }))
    }

    fn configured_endpoint(&self, service: &str) -> Result<Option<String>, String> {
        let is_ignored =
            self.setting("ignore_configured_endpoint_urls").is_some_and(|v| v.eq_ignore_ascii_case("true"));
        let own = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        let legacy = || self.environment.get("AWS_ENDPOINT").filter(|_| service == "s3");
        let found = self.environment.first(&[&own, "AWS_ENDPOINT_URL"]).or_else(legacy);
        found.or(self.profile.endpoint(service)).filter(|_| !is_ignored).map(query::endpoint).transpose()
    }

    /// The variable `AWS_NAME`, or else the profile's `name`.
    fn setting(&self, name: &str) -> Option<&str> {
        self.environment.get(&format!("AWS_{}", name.to_ascii_uppercase())).or(self.profile.get(name))
    }

    /// A client for `service` that trusts the named CAs.
    pub fn http(&self, service: &str, timeout: Duration) -> Result<Http, String> {
        let (endpoint, bundle) = (self.endpoint(service)?, self.setting("ca_bundle").map(Path::new));
        Http::for_service(endpoint.as_deref(), self.query.ca.as_deref(), bundle, timeout)
    }

    /// An S3 builder that lacks only the bucket.
    pub fn s3(&self, http: &Http) -> Result<AmazonS3Builder, String> {
        let (mut builder, endpoint) = (self.builder(http)?, self.endpoint("s3")?);
        // Object Lock demands a checksum, which some compatible stores refuse.
        let is_declined =
            self.setting("request_checksum_calculation").is_some_and(|v| v.eq_ignore_ascii_case("when_required"));
        if self.query.checksum.unwrap_or(endpoint.is_none() && !is_declined) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        Ok(match endpoint {
            Some(endpoint) => builder.with_endpoint(endpoint),
            // The library knows only amazonaws.com, and puts the bucket into no other host's name.
            None if is_in_china(self.region()?) => {
                builder.with_endpoint(self.own_endpoint("s3")?).with_virtual_hosted_style_request(false)
            }
            None => builder,
        })
    }

    /// A builder with one source of credentials, and the library's other variables, such as those of server-side encryption.
    pub fn builder(&self, http: &Http) -> Result<AmazonS3Builder, String> {
        let variables = self.environment.iter().filter(|(name, _)| name.starts_with("AWS_"));
        let known = variables.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)));
        let is_passed = |key: &Key| {
            !identity::KEYS.contains(key) && ![Key::Endpoint, Key::S3Endpoint, Key::StsEndpoint].contains(key)
        };
        let sts = self.configured_endpoint("sts")?.map_or_else(|| self.own_endpoint("sts"), Ok)?;
        let settings = known
            .filter(|(key, _)| is_passed(key))
            .chain(identity::choose(&self.query, &self.environment, &self.profile)?)
            .chain([(Key::StsEndpoint, sts.as_str())]);
        let builder = settings.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value));
        Ok(builder.with_region(self.region()?).with_allow_http(true).with_http_connector(http.clone()))
    }

    /// Signs a request for `service`, such as `kms`, and sends it.
    pub fn send(&self, http: &Http, service: &str, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        // The S3 client is the only public way to the library's chain of credentials.
        let client = self.builder(http)?.with_bucket_name("unused").build().map_err(|error| error.to_string())?;
        let credential = block_on(client.credentials().get_credential()).map_err(|error| error.to_string())?;
        let body = request.body().clone();
        let mut request = request.map(HttpRequestBody::from);
        let authorizer = AwsAuthorizer::new(&credential, service, self.region()?);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        http.send(request.map(|_| body)).map_err(|error| error.to_string())
    }
}

fn is_in_china(region: &str) -> bool {
    region.starts_with("cn-")
}
