//! A standby: a restore that keeps following the archive, and is published when it is promoted.
//!
//! ```text
//!   Archive::step ─▶ new shards: arrange, load ─▶ save "sent up to T" ─▶ send entries ─▶ save "at T" ─▶ drop old shards
//! ```
//!
//! Each shard of the source has a hidden shard as its mirror. Entries are blind writes, so a follower that resumes from the
//! checkpoint may send some twice.
//!
//! Invariant: a standby is promoted only when all mirrors are at one restore point, and no earlier follower can write to them.

mod checkpoint;
mod epoch;
mod promote;
mod source;

pub use promote::promote;

use crate::connection::Connection;
use crate::erasures::SourceErasures;
use crate::{Control, Error, Options, Target, request};
use api::{BeginRestore, ClientError, ErrorCode, TakeOverStandby};
use backup::Archive;
use cluster::ClusterMap;
use epoch::EpochWriter;
use source::Source;
use std::time::{Duration, Instant};
use stdx::WallMs;

/// The pause between two looks at the archive.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure that is unlikely to pass by itself, beyond the time that the attempt took.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// A running schedule archives a restore point within this time.
const ERASURE_WAIT: Duration = Duration::from_secs(60);

/// Why a follower has ended without a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FollowEnd {
    /// [`Control::stop`] was called. The standby keeps its data.
    Stopped,
    /// Another follower or a promotion has taken over.
    TakenOver,
    /// The standby was promoted or cancelled.
    Ended,
}

/// Makes an empty cluster a standby, or resumes one, and keeps it up to date. Once it has begun, it outlasts outages of both sides.
///
/// # Errors
/// The cluster, the archive or the keys do not fit.
pub fn follow(
    archive: &Archive,
    client: &dyn Target,
    options: &Options,
    control: &Control,
) -> Result<FollowEnd, Error> {
    control.set_phase("Reading the catalog");
    crate::history::choose(archive, client, options)?;
    let target = client.map()?;
    let (source, epoch) = match target.standby() {
        Some((_, standby)) => (standby.follower.source, standby.follower.epoch + 1),
        None => (check_new(archive, client, &target, options)?, 1),
    };
    let identity = TakeOverStandby { follower: options.request_id, epoch, source, promotes: false };
    let source = Source::open(archive, source, options, control)?;
    let connection = Connection::new(client, &target, options.timeout, control);
    let writer = EpochWriter::begin(&connection, options, identity)?;
    match (Follower { archive, control, source, writer, is_writer_valid: true, has_failed: false }).run() {
        Err(_) if control.check().is_err() => Ok(FollowEnd::Stopped),
        ended => ended,
    }
}

/// Checks that a restore would be accepted, so that a refusal leaves no standby behind. Returns the number of the source.
fn check_new(archive: &Archive, client: &dyn Target, target: &ClusterMap, options: &Options) -> Result<u64, Error> {
    let plan = archive.plan_end(&archive.newest_schedule()?)?;
    if request::is_own_backup(&plan, target) {
        return Err(Error::Usage("this cluster wrote these backups; a standby is a second, empty cluster".to_owned()));
    }
    crate::check_formats(&plan.map, target)?;
    SourceErasures::open(archive, &plan, options)?;
    let request = request::begin(&plan, &request::selections(&plan, options)?, target, options);
    let used = client.begin_restore(&BeginRestore { dry_run: true, replace: true, ..request })?.replaces;
    if used.is_empty() {
        return Ok(plan.map.backups.source);
    }
    Err(Error::Usage(format!("a standby begins empty, and these namespaces hold data: {}", used.join(", "))))
}

struct Follower<'a> {
    archive: &'a Archive,
    control: &'a Control,
    source: Source<'a>,
    writer: EpochWriter<'a>,
    is_writer_valid: bool,
    /// Whether the cluster has failed a call since the standby was last up to date.
    has_failed: bool,
}

impl Follower<'_> {
    fn run(&mut self) -> Result<FollowEnd, Error> {
        loop {
            let began = Instant::now();
            let pause = match self.poll() {
                Ok(Some(end)) => return Ok(end),
                Ok(None) => {
                    self.control.set_waiting_for(None);
                    POLL_INTERVAL
                }
                Err(error) if needs_other_options(&error) => return Err(error),
                Err(error) => {
                    self.control.set_waiting_for(Some(error.to_string()));
                    self.pause_after(&error, began.elapsed())
                }
            };
            self.control.sleep(pause)?;
        }
    }

    fn pause_after(&mut self, error: &Error, attempt: Duration) -> Duration {
        match error {
            Error::Backup(error) if error.is_transient() => POLL_INTERVAL,
            Error::Backup(_) | Error::Scratch(_) => RETRY_PAUSE + attempt,
            _ => {
                self.is_writer_valid = false;
                if std::mem::replace(&mut self.has_failed, true) { RETRY_PAUSE } else { Duration::ZERO }
            }
        }
    }

    /// Applies all that the archive has.
    fn poll(&mut self) -> Result<Option<FollowEnd>, Error> {
        if !self.is_writer_valid
            && let Some(end) = self.renew_writer()?
        {
            return Ok(Some(end));
        }
        self.writer.describe()?;
        let timeline = self.archive.newest_schedule()?;
        loop {
            self.writer.settle()?;
            if let Some(checkpoint) = &self.writer.checkpoint {
                self.control.set_following(WallMs(checkpoint.position.cursor.time_ms));
            }
            if self.source.advance(&mut self.writer, &timeline, ERASURE_WAIT)? {
                self.has_failed = false;
                return Ok(None);
            }
        }
    }

    /// Begins again from the stored checkpoint, unless the standby is no longer this follower's.
    fn renew_writer(&mut self) -> Result<Option<FollowEnd>, Error> {
        let EpochWriter { connection, options, identity, restore, .. } = self.writer;
        let map = connection.call(None, |client| client.map())?;
        let Some((_, standby)) = map.standby().filter(|(id, _)| *id == restore) else {
            return Ok(Some(FollowEnd::Ended));
        };
        if standby.follower.id != identity.follower {
            return Ok(Some(FollowEnd::TakenOver));
        }
        let epoch = standby.follower.epoch.max(identity.epoch) + 1;
        self.writer = EpochWriter::begin(connection, options, TakeOverStandby { epoch, ..identity })?;
        self.is_writer_valid = true;
        Ok(None)
    }
}

/// Whether only a follower with other keys, credentials or options can go on.
fn needs_other_options(error: &Error) -> bool {
    match error {
        Error::Usage(_)
        | Error::Backup(backup::Error::SubjectKeys(_) | backup::Error::NewerFormat(_) | backup::Error::Forked(_)) => {
            true
        }
        Error::Backup(error @ backup::Error::Key(_)) => !error.is_transient(),
        Error::Cluster(ClientError::Api(error)) => {
            matches!(error.code.status(), 401 | 403) || error.code == ErrorCode::NamespaceNotEmpty
        }
        _ => false,
    }
}
