//! Tries the master keys as the next start and the next backup would, and renews their Vault tokens.

use super::{NodeKeys, open_masters, random};
use config::EncryptionSettings;
use encryption::{KeyError, StoredRing};
use remote::master_key::{self, TokenLease};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// The result of one trial.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    /// The first thing that failed.
    pub problem: Option<String>,
    /// The time until the first token expires.
    pub token_left: Option<Duration>,
    /// The labels of the keys that wrap new data keys.
    labels: BTreeSet<String>,
}

impl NodeKeys {
    /// Tries the node's own keys and those at `backup_keys`. Blocks on the key services.
    pub fn try_master_keys(&self, backup_keys: &[String]) -> Trial {
        let (settings, ring) = {
            let state = self.state.read();
            (state.settings.clone(), state.ring.as_ref().map(|ring| ring.stored().clone()))
        };
        let (mut trial, mut problems) = (Trial::default(), Vec::new());
        let in_use: BTreeSet<&String> = settings.key.iter().chain(backup_keys).collect();
        for url in in_use.iter().copied().chain(&settings.previous_keys) {
            // A policy may forbid the lookup. Whether the token works shows below.
            let lease = master_key::renew_token(url).unwrap_or_default();
            trial.token_left = trial.token_left.into_iter().chain(lease.map(|lease| lease.left)).min();
            if in_use.contains(url) {
                trial.labels.extend(round_trip(url).map_err(|error| problems.push(error.to_string())));
                problems.extend(lease.and_then(TokenLease::expiry_warning));
            }
        }
        trial.problem = problems.into_iter().next().or_else(|| unlock_problem(&ring?, &settings));
        if std::mem::replace(&mut *self.last_trial.lock(), trial.clone()).labels.is_superset(&trial.labels) {
            return trial;
        }
        self.generation.fetch_add(1, SeqCst);
        trial
    }

    /// What failed in the latest trial.
    pub fn trial_problem(&self) -> Option<String> {
        self.last_trial.lock().problem.clone()
    }
}

/// Opens a key anew, wraps a secret and unwraps it. Returns the key's label.
fn round_trip(url: &str) -> Result<String, KeyError> {
    let (key, secret) = (master_key::open(url)?, random().map_err(|error| KeyError::Unavailable(error.to_string()))?);
    let wrapped = key.wrap(&secret)?;
    if key.unwrap(&wrapped)? != secret {
        return Err(KeyError::Unavailable(format!("{} does not decrypt what it encrypts", key.name())));
    }
    Ok(encryption::key_label(&key.name(), &wrapped))
}

fn unlock_problem(ring: &StoredRing, settings: &EncryptionSettings) -> Option<String> {
    let errors = match open_masters(settings) {
        Ok(masters) => masters.iter().map(|master| ring.unlock(&**master).err()).collect::<Option<Vec<_>>>()?,
        Err(error) => vec![error],
    };
    Some(format!("the data keys do not unwrap: {}", errors.first()?))
}
