//! Measures the inputs of the rules on master keys and client certificates.

use crate::clock;
use crate::node::Node;
use alerts::Credentials;
use cluster::Feature;
use stdx::WallMs;

impl Node {
    pub(super) fn credential_facts(&self) -> Credentials {
        // Earlier releases cannot read a ledger that has the alerts on these.
        if !self.shared.table().map.level.allows(Feature::Resilience) || !*self.knows_users.borrow() {
            return Credentials::default();
        }
        let known = self.gateway.users.get();
        // Checked at time 0, so that a certificate that has only expired stays in the alert.
        let users = self.transport.review_client_certificates(clock::wall(), |certificate| {
            known.check_certificate(certificate, WallMs(0)).is_ok()
        });
        Credentials { master_key_problem: self.keys.trial_problem(), users }
    }
}
