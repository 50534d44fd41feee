//! The permissions and audit records of one request, under the logical name `sessions/USER`.

use super::failure;
use audit::Outcome;
use host::admin::admission::ERRORS;
use host::admission::{AuditRecords, KeyAccess, Permit};
use layer::Permissions;
use parking_lot::Mutex;
use sessions::{Access, Authorizer, Scope};

pub struct Guard {
    pub permit: Permit,
    permissions: Permissions,
    /// The accesses so far, and their records. Each is recorded once, however often the operation retries.
    audited: Mutex<(Vec<KeyAccess>, AuditRecords)>,
}

impl Guard {
    pub fn new(permit: Permit) -> Guard {
        Guard { permissions: permit.permissions(), permit, audited: Mutex::default() }
    }

    /// Records the selected accesses.
    pub fn finish(self, outcome: Outcome) {
        self.audited.into_inner().1.finish(outcome);
    }
}

impl Authorizer for Guard {
    fn authorize(&self, scope: Scope<'_>, access: Access) -> Result<(), sessions::Error> {
        let accesses = [KeyAccess::named(access == Access::Write, &scope.name(), scope == Scope::All)];
        let record_denial =
            |error: &sessions::Error| self.permit.audit_denial(&failure(error.clone()), &ERRORS, &accesses);
        self.permissions.authorize(scope, access).inspect_err(record_denial)?;
        let (seen, records) = &mut *self.audited.lock();
        if !seen.contains(&accesses[0]) {
            self.permit.audit(&accesses, records).map_err(|error| layer::Error::Unavailable(error.to_string()))?;
            seen.extend(accesses);
        }
        Ok(())
    }
}
