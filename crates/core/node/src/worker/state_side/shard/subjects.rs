//! A leader follows the privacy rules of the cluster map, and answers requests about data subjects.

use super::Shard;
use crate::space::Claim;
use cluster::Layout;
use command::SessionId;
use layer::session_keys;
use state::subjects::{Published, SessionKeys};
use state::{Env, Evaluated, Merged};
use stdx::Rng;
use storage::EngineError;

/// Existing keys to which one step applies the rules: a millisecond or two of the shard's time.
const RULES_STEP: usize = 500;

impl<R: Clone> Shard<R> {
    /// Takes one step of applying the rules. Returns whether more is due.
    pub(super) fn apply_privacy_rules(&mut self, env: Env, rng: &mut Rng) -> Result<bool, EngineError> {
        let has_policy =
            self.handle.privacy_version() > 0 && self.handle.layout != Layout::System && !self.handle.is_restoring();
        let Some(map) = has_policy.then(|| self.handle.map()).flatten() else { return Ok(false) };
        if self.lacks_space_for(|| Claim::Upkeep) {
            return Ok(false);
        }
        let published = Published {
            version: map.privacy.version,
            rules: map.privacy.rules_of(map.parent_of(self.handle.namespace)),
            is_coordination: self.handle.layout == Layout::Coordination,
        };
        self.build(rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.apply_privacy_rules(on, env, &published, RULES_STEP)
        })
    }

    pub(super) fn serve_subject(
        &mut self,
        request: &privacy::Request,
        env: Env,
        rng: &mut Rng,
    ) -> Result<Evaluated, EngineError> {
        self.build(rng, |builder, on| {
            let salt = state::coordination::value_of(&Merged::new(on.base, on.overlay), session_keys::SALT.as_bytes())?;
            let prefixes = salt.map(|salt| session_keys::prefixes_of_user(&salt, &request.subject));
            let sessions = prefixes.map(|[records, data]| SessionKeys { records, data });
            builder.on_behalf_of(SessionId::default());
            builder.serve_subject(on, env, request, sessions.as_ref())
        })
    }
}
