//! Restores a backup into a cluster, through its admin API.
//!
//! ```text
//!   Archive::replay ─▶ Loader: parts of 2 MiB ─▶ senders ═══▶ hidden shards ─▶ publish
//!          └─ the system shard's batches ─▶ users ───────────────────────────────┘
//! ```
//!
//! Invariants: memory does not grow with the data. Every call to the cluster can be repeated. Nothing is visible before all of the
//! backup has been read and checked, and a restore that fails is cancelled, or else times out on the cluster.
//!
//! Not here: the format of backups (`backup`), what the cluster does with the parts (`node`), and the command line (`polder`).

mod connection;
mod control;
mod drill;
mod erasures;
mod history;
mod load;
mod quota;
mod request;
mod scope;
mod standby;
mod target;
mod users;

pub use api::RestoredNamespace;
pub use control::{Control, Progress};
pub use drill::{Comparison, DrillReport, drill};
pub use erasures::check_subject_keys;
pub use quota::tolerated_bytes;
pub use standby::{FollowEnd, follow, promote};
pub use target::Target;

use api::{
    AccessChanges, BegunRestore, ClientError, ErrorCode, PublishRestore, PublishedRestore, Restore, RestoreUsers,
};
use backup::{Archive, Choice, HistoryId, Plan};
use connection::Connection;
use erasures::SourceErasures;
use load::Loader;
use serde::Serialize;
use shredding::LeftOut;
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use stdx::{ShardId, WallMs};
use users::SystemRecords;

/// What to restore, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The time to restore; `None` for the latest.
    pub at: Option<WallMs>,
    /// The history to read. By default the cluster's own, or else the only one.
    pub history: Option<HistoryId>,
    /// The namespaces; empty for all of them, and the cluster's policies.
    pub namespaces: Vec<Selection>,
    /// Whether namespaces that hold data are replaced.
    pub replace: bool,
    /// Whether it is a tenant's restore: of the cluster's present namespaces, into ones that keep their settings and limits.
    pub is_confined: bool,
    /// What becomes of the backup's users.
    pub users: UserMode,
    /// The store of the backup's subject keys.
    pub subject_keys: Option<Arc<dyn backup::Store>>,
    /// Only check, and report what would be done.
    pub dry_run: bool,
    /// How long the cluster may be unavailable, and how long it waits for this client.
    pub timeout: Duration,
    /// A random number that identifies this restore.
    pub request_id: u64,
}

/// A namespace of the backup, and the name that it gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    /// Its name in the backup.
    pub source: String,
    /// Its name in the cluster.
    pub target: String,
}

/// What becomes of the backup's users and roles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UserMode {
    /// They are left out.
    Skip,
    /// Those that the cluster lacks are added.
    Add,
    /// They also replace those of the same name.
    Replace,
}

/// What was restored, or would be.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// The time of the restored state, in milliseconds since the epoch.
    pub time_ms: u64,
    /// The size of what is read from the backup, before compression.
    pub bytes: u64,
    /// The namespaces.
    pub namespaces: Vec<RestoredNamespace>,
    /// Users and roles; `None` if they are left out.
    pub access: Option<AccessChanges>,
    /// The settings of the backup that do not fit the cluster, exceeded quotas, and what was left out because of erasures.
    pub notes: Vec<String>,
}

/// Why a restore failed. Nothing was restored, unless the outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The backup cannot be read, or lacks what was asked for.
    #[error(transparent)]
    Backup(#[from] backup::Error),
    /// The cluster refused, or was unavailable for too long.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The temporary store in which erased subjects are left out has failed.
    #[error("in the temporary folder (TMPDIR): {0}")]
    Scratch(#[from] storage::EngineError),
    /// The options do not fit the backup.
    #[error("{0}")]
    Usage(String),
    /// The restore cannot go on, for this reason.
    #[error("{0}")]
    Failed(String),
    /// [`Control::stop`] was called.
    #[error("interrupted")]
    Interrupted,
    /// The cluster did not confirm the last step. It has published everything or nothing.
    #[error("the cluster did not confirm the last step, so either everything or nothing was restored: {0}")]
    OutcomeUnknown(Box<Error>),
}

/// Refuses a backup with records that a node of an earlier release could not read, if the target may have such a node.
fn check_formats(source: &cluster::ClusterMap, target: &cluster::ClusterMap) -> Result<(), Error> {
    let (needed, found) = (source.cluster_version, target.cluster_version);
    let gates = [cluster::Feature::ExtendedFormats, cluster::Feature::DetachedStrings];
    if gates.into_iter().any(|gate| needed.allows(gate) && !found.allows(gate)) {
        let why =
            format!("the backup has cluster version {needed}, and this cluster {found}; finalize its upgrade first");
        return Err(Error::Usage(why));
    }
    Ok(())
}

/// Runs a restore to its end.
///
/// # Errors
/// See [`Error`].
pub fn run(archive: &Archive, client: &dyn Target, options: &Options, control: &Control) -> Result<Report, Error> {
    control.set_phase("Reading the catalog");
    let (plan, Choice { note, .. }) = plan_restore(archive, client, options)?;
    control.set_plan(plan.time, plan.total_bytes());
    let erasures = SourceErasures::open(archive, &plan, options)?;
    let selections = request::selections(&plan, options)?;
    let target = client.map()?;
    check_formats(&plan.map, &target)?;
    // A standby does not release its namespaces, so waiting for them is futile.
    if target.standby().is_some() && selections.iter().any(|selection| selection.source == selection.target) {
        let why = "this cluster is a standby; promote it with `polder backup restore --promote --from URL`";
        return Err(Error::Usage(why.to_owned()));
    }
    if options.is_confined {
        selections.iter().try_for_each(|selection| request::check_confined(&plan, selection, &target))?;
    }
    let scope = scope::Scope::new(&plan, &selections, &target, options);
    let warnings = erasures.warning(&plan, &target).into_iter().chain(scope.notes.clone()).chain(note);
    let mut request = request::begin(&plan, &selections, &target, options);
    let connection = Connection::new(client, &target, options.timeout, control);

    let (begun, (PublishedRestore { access, notes }, left_out)) = if options.dry_run {
        request.users = read_users(archive, &plan, scope.users, control)?;
        let begun = client.begin_restore(&request)?;
        let sources = selections.iter().map(|selection| plan.size_of(&selection.source));
        let predict = |(size, namespace)| quota::prediction(size, namespace, &target, options.is_confined);
        let notes = sources.zip(&request.namespaces).filter_map(predict).collect();
        let expected = PublishedRestore { access: begun.access.clone(), notes };
        (begun, (expected, LeftOut::default()))
    } else {
        control.set_phase("Creating shards");
        let begun = connection.begin(&request)?;
        let job =
            Job { archive, plan: &plan, selections: &selections, scope: &scope, connection: &connection, erasures };
        let done = job.run(&begun.restore, control)?;
        (begun, done)
    };
    let BegunRestore { restore, replaces, .. } = begun;
    let describe = |(selection, wanted): (Selection, api::RestoreNamespace)| RestoredNamespace {
        replaced: replaces.contains(&selection.target),
        time_ms: plan.part_of(&selection.source).time.0,
        name: selection.target,
        source: selection.source,
        layout: wanted.layout,
        shards: wanted.first_slots.len(),
    };
    Ok(Report {
        dry_run: options.dry_run,
        time_ms: plan.time.0,
        bytes: plan.total_bytes(),
        namespaces: selections.into_iter().zip(request.namespaces).map(describe).collect(),
        access: (scope.users != UserMode::Skip).then_some(access),
        notes: restore.notes.into_iter().chain(notes).chain(erasures::notes(left_out)).chain(warnings).collect(),
    })
}

/// Plans within the chosen history. If that lacks what is asked for, the error names the others.
fn plan_restore(archive: &Archive, client: &dyn Target, options: &Options) -> Result<(Plan, Choice), Error> {
    let choice = history::choose_confirmed(archive, client, options)?;
    let sources: Vec<String> = options.namespaces.iter().map(|selection| selection.source.clone()).collect();
    let plan = archive.plan_each(options.at, &sources).map_err(|error| match (error, &choice.note) {
        (backup::Error::NotRestorable(why), Some(note)) => backup::Error::NotRestorable(format!("{why}; {note}")),
        (error, _) => error,
    })?;
    Ok((plan, choice))
}

/// Reads only the system shard, for its users.
fn read_users(
    archive: &Archive,
    plan: &Plan,
    mode: UserMode,
    control: &Control,
) -> Result<Option<RestoreUsers>, Error> {
    let mut system = SystemRecords::new(mode);
    if mode != UserMode::Skip {
        archive.replay(&plan.only(ShardId::SYSTEM), &mut |_, batch, _| {
            system.apply(batch);
            control.check()
        })?;
    }
    system.into_users()
}

/// A restore that has begun.
struct Job<'a> {
    archive: &'a Archive,
    plan: &'a Plan,
    selections: &'a [Selection],
    scope: &'a scope::Scope,
    connection: &'a Connection<'a>,
    erasures: SourceErasures,
}

impl Job<'_> {
    /// Loads and publishes the restore while another thread renews it, or cancels it.
    fn run(&self, restore: &Restore, control: &Control) -> Result<(PublishedRestore, LeftOut), Error> {
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            let connection = self.connection;
            scope.spawn(move || connection.keep_alive(restore.id, &ended));
            let loaded = connection.await_shards(restore).and_then(|restore| self.load(&restore, control));
            // After an interruption, the error of a part is only its consequence.
            let (request, left_out) = control.check().and(loaded).inspect_err(|_| _ = connection.cancel(restore.id))?;
            control.set_phase("Publishing");
            Ok((self.publish(restore.id, &request)?, left_out))
        })
    }

    fn load(&self, restore: &Restore, control: &Control) -> Result<(PublishRestore, LeftOut), Error> {
        control.set_phase("Loading");
        let targets: BTreeMap<ShardId, u32> = request::targets(self.plan, self.selections, restore)?;
        let mut system = SystemRecords::new(self.scope.users);
        let mut left_out = LeftOut::default();
        let shards = Loader::run(self.connection, targets.values().copied(), |loader| {
            let apply = &mut |source, batch, done| {
                control.set_done(done);
                match targets.get(&source) {
                    Some(shard) => loader.add(*shard, batch)?,
                    None => system.apply(batch),
                }
                control.check()
            };
            left_out = self.erasures.replay(self.archive, self.plan, self.selections, self.connection, apply)?;
            Ok(())
        })?;
        Ok((self.scope.publication(shards, system.into_users()?), left_out))
    }

    fn publish(&self, id: u32, request: &PublishRestore) -> Result<PublishedRestore, Error> {
        let error = match self.connection.call(None, |client| client.publish_restore(id, request)) {
            Ok(published) => return Ok(published),
            Err(error) => error,
        };
        // These answers are final. After any other, only a cancellation proves that no attempt has published the restore.
        let is_refused = matches!(&error, Error::Cluster(ClientError::Api(error))
            if matches!(error.code, ErrorCode::NamespaceNotEmpty | ErrorCode::RestoreNotFound));
        Err(if self.connection.cancel(id) || is_refused { error } else { Error::OutcomeUnknown(Box::new(error)) })
    }
}
