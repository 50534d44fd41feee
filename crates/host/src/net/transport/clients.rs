//! Each user's newest certificate. Certificates are issued outside the cluster, so handshakes are its only record of them.

use super::Transport;
use access::ClientCertificate;
use std::collections::BTreeMap;
use stdx::WallMs;

/// Beyond this, the user whose certificate lasts longest is dropped.
const USERS_MAX: usize = 1000;
/// How long an expired certificate stays on record.
const EXPIRED_KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// By user: a serial number, and its expiry in milliseconds since the Unix epoch.
pub type Newest = BTreeMap<String, (String, u64)>;

pub(super) fn note(newest: &mut Newest, ClientCertificate { common_name, serial, expires }: &ClientCertificate) {
    if common_name == tls::NODE_NAME || newest.get(common_name).is_some_and(|(_, known)| *known >= expires.0) {
        return;
    }
    newest.insert(common_name.clone(), (serial.clone(), expires.0));
    if newest.len() > USERS_MAX
        && let Some(last) = newest.iter().max_by_key(|(_, (_, expires))| *expires).map(|(user, _)| user.clone())
    {
        newest.remove(&last);
    }
}

impl Transport {
    /// The record, for metrics and for saving.
    pub fn client_certificates(&self) -> Newest {
        self.secure.as_ref().map(|secure| secure.clients.lock().clone()).unwrap_or_default()
    }

    /// Adds the record of an earlier process.
    pub fn restore_client_certificates(&self, saved: Newest) {
        let Some(secure) = &self.secure else { return };
        for (common_name, (serial, expires)) in saved {
            note(&mut secure.clients.lock(), &ClientCertificate { common_name, serial, expires: WallMs(expires) });
        }
    }

    /// Drops the certificates that fail `logs_in` or expired long ago, and returns the seconds that the others have
    /// left: each user's newest, and the least among its open connections.
    pub fn review_client_certificates(
        &self,
        now: WallMs,
        logs_in: impl Fn(&ClientCertificate) -> bool,
    ) -> BTreeMap<String, (u64, Option<u64>)> {
        let Some(secure) = &self.secure else { return BTreeMap::new() };
        let (open, mut newest) = (secure.watchlist.certificates(), secure.clients.lock());
        newest.retain(|user, (serial, expires)| {
            let known =
                ClientCertificate { common_name: user.clone(), serial: serial.clone(), expires: WallMs(*expires) };
            now.0 < expires.saturating_add(EXPIRED_KEPT_MS) && logs_in(&known)
        });
        let left = |expires_ms: u64| expires_ms.saturating_sub(now.0) / 1000;
        let mut connected: BTreeMap<&String, u64> = BTreeMap::new();
        for certificate in open.iter().filter(|certificate| logs_in(certificate)) {
            note(&mut newest, certificate);
            let least = connected.entry(&certificate.common_name).or_insert(u64::MAX);
            *least = left(certificate.expires.0).min(*least);
        }
        let users =
            newest.iter().map(|(user, (_, expires))| (user.clone(), (left(*expires), connected.get(user).copied())));
        users.collect()
    }
}
