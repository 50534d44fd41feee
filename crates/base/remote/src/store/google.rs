//! How Google Cloud Storage is reached.

use super::{REQUEST_TIMEOUT, Retention, Retries};
use crate::environment::Environment;
use crate::http::{Http, block_on};
use crate::query::{Query, read_file};
use bytes::Bytes;
use object_store::RetryConfig;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::Value;
use std::time::Duration;
use stdx::escape;
use ureq::http::Request;

const ENDPOINT: &str = "https://storage.googleapis.com";
/// Where `gcloud auth application-default login` leaves its file, within the home folder.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// Looks for credentials as Google's libraries do, but asks the metadata service only with `auth=instance`.
pub(super) fn connect(
    bucket: &str,
    query: &Query,
    environment: &Environment,
    retry: RetryConfig,
) -> Result<GoogleCloudStorage, String> {
    let http = Http::for_service(query.endpoint.as_deref(), query.ca.as_deref(), None, REQUEST_TIMEOUT)?;
    let mut builder =
        GoogleCloudStorageBuilder::new().with_bucket_name(bucket).with_retry(retry).with_http_connector(http);
    // Batches need the JSON API, which compatible stores may lack.
    builder = builder.with_disable_bulk_delete(true);
    if let Some(endpoint) = &query.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    let Some(path) =
        query.credentials.clone().or_else(|| environment.file("GOOGLE_APPLICATION_CREDENTIALS", GCLOUD_FILE))
    else {
        if query.instance_role {
            return builder.build().map_err(|error| error.to_string());
        }
        return Err("no Google credentials: set GOOGLE_APPLICATION_CREDENTIALS, or add credentials=FILE or auth=instance to the URL".into());
    };
    let text = read_file("credentials", &path)?;
    let unusable = |why: &str| format!("the credentials file {} {why}", escape(path.as_os_str().as_encoded_bytes()));
    builder = match serde_json::from_str::<Value>(&text).unwrap_or_default()["type"].as_str() {
        Some("service_account") => builder.with_service_account_key(text),
        Some("authorized_user") => builder.with_application_credentials(path.to_string_lossy()),
        _ => return Err(unusable("is not JSON of the type service_account or authorized_user")),
    };
    // The library's message may quote the file.
    builder.build().map_err(|_| unusable("is incomplete, or its private key is damaged"))
}

/// Reads the bucket's settings from the JSON API. Every object has a generation, so that tells nothing.
pub(super) fn retention(bucket: &str, query: &Query, environment: &Environment) -> Result<Retention, String> {
    let store = connect(bucket, query, environment, Retries::Brief.config())?;
    let credential = block_on(store.credentials().get_credential()).map_err(|error| error.to_string())?;
    let endpoint = query.endpoint.as_deref().unwrap_or(ENDPOINT);
    let request = Request::get(format!("{endpoint}/storage/v1/b/{bucket}?fields=versioning,softDeletePolicy"))
        .header("authorization", format!("Bearer {}", credential.bearer))
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    let response = Http::new(query.ca.as_deref(), REQUEST_TIMEOUT)?.send(request).map_err(|error| error.to_string())?;
    match response.status().as_u16() {
        200 => Ok(retention_of(&serde_json::from_slice(response.body()).map_err(|error| error.to_string())?)),
        403 => Ok(Retention::Hidden),
        status => Err(format!("the store answered {status}")),
    }
}

fn retention_of(bucket: &Value) -> Retention {
    // The API writes 64-bit numbers as strings.
    let seconds = bucket["softDeletePolicy"]["retentionDurationSeconds"].as_str().and_then(|text| text.parse().ok());
    match seconds {
        _ if bucket["versioning"]["enabled"] == true => Retention::Versions,
        Some(seconds @ 1..) => Retention::SoftDelete(Duration::from_secs(seconds)),
        _ => Retention::NoneShown,
    }
}
