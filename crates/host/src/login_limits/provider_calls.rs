//! Bounds the requests that browsers' logins cause to the OIDC provider. Anybody can begin such a login.

use crate::clock;
use oidc::Endpoints;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each request blocks a thread. A login beyond these fails, and can be tried again.
const IN_FLIGHT_MAX: usize = 8;
/// How long the discovery document is cached.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The limit on requests to the OIDC provider, and its cached endpoints.
pub struct ProviderCalls {
    endpoints: Mutex<Option<(Endpoints, Mono)>>,
    permits: Arc<Semaphore>,
}

impl Default for ProviderCalls {
    fn default() -> ProviderCalls {
        ProviderCalls { endpoints: Mutex::default(), permits: Arc::new(Semaphore::new(IN_FLIGHT_MAX)) }
    }
}

impl ProviderCalls {
    /// The permission for one request.
    pub fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    /// The provider's endpoints, if they were fetched recently.
    pub fn endpoints(&self) -> Option<Endpoints> {
        self.endpoints.lock().clone().filter(|(_, at)| clock::now().since(*at) < MAX_AGE).map(|(known, _)| known)
    }

    /// Caches the endpoints that were just fetched.
    pub(crate) fn remember(&self, endpoints: Endpoints) {
        *self.endpoints.lock() = Some((endpoints, clock::now()));
    }
}
