//! The OIDC provider's public keys: fetched on demand at a bounded rate, and kept while the provider is down.

use crate::{clock, tasks};
use axum::http::{Request, header};
use bytes::Bytes;
use config::OidcSettings;
use oidc::KeySet;
use parking_lot::Mutex;
use remote::http::Http;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;
use tokio::sync::OwnedMutexGuard;

/// A login fetches keys of this age again, so that one which the provider has withdrawn stops working.
const MAX_AGE: Duration = Duration::from_secs(300);
/// The least time between fetches. Anybody can cause one, with a token that names an unknown key.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// For each of the two requests of a fetch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest discovery document or key set.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

type Fetched = (Arc<KeySet>, Mono);

/// The cached signing keys of the OIDC provider.
#[derive(Default)]
pub struct ProviderKeys {
    /// The latest keys, and when they arrived.
    keys: Arc<Mutex<Option<Fetched>>>,
    /// When the latest fetch ended, and whether it succeeded. Locked during a fetch.
    attempt: Arc<tokio::sync::Mutex<Option<(Mono, bool)>>>,
}

impl ProviderKeys {
    /// The known keys, which may be none. Old ones are fetched again first, unless another login is doing that.
    pub async fn get(&self, settings: &OidcSettings) -> Arc<KeySet> {
        let is_old = self.keys.lock().as_ref().is_some_and(|(_, at)| clock::now().since(*at) > MAX_AGE);
        if is_old && let Ok(attempt) = self.attempt.clone().try_lock_owned() {
            self.fetch_if_due(settings, attempt).await;
        }
        self.known()
    }

    /// The keys after a fetch, or after a recent one; `None` if that failed.
    pub async fn refresh(&self, settings: &OidcSettings) -> Option<Arc<KeySet>> {
        self.fetch_if_due(settings, self.attempt.clone().lock_owned().await).await.then(|| self.known())
    }

    fn known(&self) -> Arc<KeySet> {
        self.keys.lock().as_ref().map(|(keys, _)| keys.clone()).unwrap_or_default()
    }

    async fn fetch_if_due(&self, settings: &OidcSettings, mut attempt: OwnedMutexGuard<Option<(Mono, bool)>>) -> bool {
        if let Some((_, succeeded)) = attempt.filter(|(at, _)| clock::now().since(*at) < FETCH_INTERVAL) {
            return succeeded;
        }
        let (settings, known) = (settings.clone(), self.keys.clone());
        // The thread stores the result, so that it counts even if this client goes away.
        let work = move || {
            let fetched = fetch(&settings).map(|keys| *known.lock() = Some((Arc::new(keys), clock::now())));
            if let Err(error) = &fetched {
                tracing::warn!(error, "the OIDC provider's keys cannot be fetched; known ones stay valid");
            }
            *attempt = Some((clock::now(), fetched.is_ok()));
            fetched.is_ok()
        };
        tasks::blocking(work).await
    }
}

fn fetch(settings: &OidcSettings) -> Result<KeySet, String> {
    let http = Http::new(settings.ca.as_deref(), REQUEST_TIMEOUT)?.with_response_limit(DOCUMENT_BYTES_MAX);
    let read_token = |path| config::read_password_file(path).map_err(|why| format!("the token file {path:?} {why}"));
    let (issuer, token) = (&settings.policy.issuer, settings.token_file.as_deref().map(read_token).transpose()?);
    let token = token.as_deref();
    let keys_url = match &settings.keys_url {
        Some(url) => url.clone(),
        None => read(&http, token, &oidc::discovery_url(issuer), |document| oidc::keys_url(issuer, document))?,
    };
    read(&http, token, &keys_url, KeySet::parse)
}

fn read<T>(
    http: &Http,
    token: Option<&str>,
    url: &str,
    parse: impl FnOnce(&str) -> Result<T, oidc::InvalidDocument>,
) -> Result<T, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", stdx::escape(url));
    let request = token
        .into_iter()
        .fold(Request::get(url), |get, token| get.header(header::AUTHORIZATION, format!("Bearer {token}")));
    let request = request.body(Bytes::new()).map_err(|error| failed(&error))?;
    let response = http.send(request).map_err(|error| failed(&error))?;
    match response.status().as_u16() {
        200 => parse(&String::from_utf8_lossy(response.body())).map_err(|error| failed(&error)),
        code @ (401 | 403) => Err(failed(&format_args!("status {code}; check the issuer's token_file"))),
        code => Err(failed(&format_args!("status {code}"))),
    }
}
