//! The part of `polder backup verify` that checks the subject keys.

use crate::admin::Failure;
use ::backup::{Archive, Error, StoreError, Timeline};
use remote::{Destination, Retries};
use stdx::escape;

/// Where the subject keys are. The URL in a backup is never opened, because anybody who can write to the store can change it.
pub enum SubjectKeys {
    /// On the command line.
    Named(String),
    /// As the cluster reaches them, which this machine may be unable to.
    OfCluster(String),
}

/// What is known of the subject keys.
pub enum Verdict {
    NotNeeded,
    Intact,
    /// Why no restore would work with them.
    Unusable(String),
    /// A line that says why not.
    Unchecked(String),
}

impl Verdict {
    /// Its name in JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Verdict::NotNeeded => "not-needed",
            Verdict::Intact => "intact",
            Verdict::Unusable(_) => "unusable",
            Verdict::Unchecked(_) => "not-checked",
        }
    }
}

/// Reads the keys as a restore of one of these timelines would.
pub fn check(archive: &Archive, timelines: &[&Timeline], keys: Option<&SubjectKeys>) -> Result<Verdict, Failure> {
    let Some(recorded) = timelines.iter().rev().find_map(|timeline| timeline.summary.subject_keys.as_ref()) else {
        return Ok(Verdict::NotNeeded);
    };
    let unchecked =
        |why: &str| Ok(Verdict::Unchecked(format!("Restores need the subject keys, which were not checked: {why}")));
    let Some(keys @ (SubjectKeys::Named(url) | SubjectKeys::OfCluster(url))) = keys else {
        return unchecked(&format!("they were at {}; name them with --subject-keys URL", escape(recorded)));
    };
    let place = Destination::parse(url).map_err(|why| Failure::usage(format!("--subject-keys: {why}")))?;
    let Some(plan) = timelines.iter().rev().find_map(|timeline| archive.plan_end(timeline).ok()) else {
        return unchecked("no backup can be read");
    };
    let store = place.open(Retries::Long).map_err(|error| Error::Store(error).into());
    match store.and_then(|store| ::restore::check_subject_keys(archive, &plan, store)) {
        Ok(()) => Ok(Verdict::Intact),
        Err(::restore::Error::Backup(Error::Store(
            error @ (StoreError::Refused(_) | StoreError::Credentials(_) | StoreError::Unavailable(_)),
        ))) if matches!(keys, SubjectKeys::OfCluster(_)) => unchecked(&error.to_string()),
        Err(error) => Ok(Verdict::Unusable(format!("the subject keys cannot be used: {error}"))),
    }
}
