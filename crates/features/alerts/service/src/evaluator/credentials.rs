//! Measures the inputs of the rules on master keys and client certificates.

use super::Alerts;
use alerts::{Credentials, UserCertificates};
use cluster::Feature;
use host::clock;
use stdx::WallMs;

impl Alerts {
    pub(super) fn credential_facts(&self) -> Credentials {
        // Earlier releases cannot read a ledger that has the alerts on these.
        if !self.node.shared.table().map.cluster_version.allows(Feature::CredentialAlerts)
            || !self.node.users.are_known()
        {
            return Credentials::default();
        }
        let known = self.node.gateway.users.get();
        // Checked at time 0, so that a certificate that has only expired stays in the alert.
        let users = self.node.transport.review_client_certificates(clock::wall(), |certificate| {
            known.check_certificate(certificate, WallMs(0)).is_ok()
        });
        let users = users.into_iter().map(|(user, (newest, connected))| (user, UserCertificates { newest, connected }));
        Credentials { master_key_problem: self.node.keys.trial_problem(), users: users.collect() }
    }
}
