//! How Google Cloud Storage is reached.

use super::REQUEST_TIMEOUT;
use crate::environment::Environment;
use crate::http::Http;
use crate::query::{Query, read_file};
use object_store::RetryConfig;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::Value;
use stdx::escape;

/// Where `gcloud auth application-default login` leaves its file, within the home folder.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// Looks for credentials as Google's libraries do, but asks the metadata service only with `auth=instance`.
pub(super) fn connect(
    bucket: &str,
    query: &Query,
    environment: &Environment,
    retry: RetryConfig,
) -> Result<GoogleCloudStorage, String> {
    let http = Http::new(query.ca.as_deref(), REQUEST_TIMEOUT)?;
    let mut builder =
        GoogleCloudStorageBuilder::new().with_bucket_name(bucket).with_retry(retry).with_http_connector(http);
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
