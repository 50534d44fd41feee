//! Promotes a standby: takes over from its follower, applies the rest of the archive, and publishes the restore.

use super::checkpoint::Checkpoint;
use super::epoch::{EpochWriter, loaded_shards};
use super::source::Source;
use crate::connection::Connection;
use crate::scope::Scope;
use crate::users::SystemRecords;
use crate::{Control, Error, Options, Report, Target, erasures, request};
use api::{Operation, PublishRestore, RestoredNamespace, StandbyCheckpoint, TakeOverStandby};
use backup::Archive;
use cluster::ClusterMap;
use shredding::LeftOut;
use std::time::Duration;
use stdx::show_time_ms;

/// Promotes the standby with all that the archive has, or without one as it is. It can be repeated until it succeeds.
///
/// # Errors
/// See [`Error`]. The standby keeps its data.
pub fn promote(
    archive: Option<&Archive>,
    client: &dyn Target,
    options: &Options,
    control: &Control,
) -> Result<Report, Error> {
    control.set_phase("Taking over");
    let target = client.map()?;
    let none = || Error::Usage("this cluster is not a standby; it may have been promoted already".to_owned());
    let previous = target.standby().ok_or_else(none)?.1.follower;
    archive.map(|archive| crate::history::choose(archive, client, options)).transpose()?;
    let source = archive.map(|archive| Source::open(archive, previous.source, options, control)).transpose()?;
    let (follower, epoch) = (options.request_id, previous.epoch + 1);
    let identity = TakeOverStandby { follower, epoch, source: previous.source, promotes: true };
    let connection = Connection::new(client, &target, options.timeout, control);
    let mut writer = EpochWriter::begin(&connection, options, identity)?;

    control.set_phase("Catching up");
    let prepared = prepare(&mut writer, archive.zip(source), &target);
    if prepared.is_err() && !is_final(&writer) {
        // Lets a follower resume. If this fails too, the promotion has to be repeated.
        let (_deferred, identity) = (control.defer_stop(), TakeOverStandby { promotes: false, ..identity });
        let _ = connection.post::<StandbyCheckpoint>(Operation::TakeOverStandby, None, &identity);
    }
    let (mut checkpoint, request, report) = prepared?;

    control.set_phase("Publishing");
    checkpoint.position.is_final = true;
    writer.save(checkpoint)?;
    let access = connection.call(None, |client| client.publish_restore(writer.restore, &request))?.access;
    Ok(Report { access: request.users.is_some().then_some(access), ..report })
}

fn is_final(writer: &EpochWriter<'_>) -> bool {
    writer.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.position.is_final)
}

/// Does everything that can be undone.
fn prepare(
    writer: &mut EpochWriter<'_>,
    source: Option<(&Archive, Source<'_>)>,
    target: &ClusterMap,
) -> Result<(Checkpoint, PublishRestore, Report), Error> {
    let (mut last_erasure_ms, mut damage) = (None, None);
    if let Some((archive, mut source)) = source {
        // Read once, so that a source that still writes cannot keep the promotion from ending.
        let timeline = archive.newest_schedule()?;
        while !is_final(writer) && !source.advance(writer, &timeline, Duration::ZERO)? {}
        last_erasure_ms = Some(archive.erasures()?.into_values().max().map_or(0, |time| time.0));
        damage = timeline.damage.map(|damage| format!("later restore points cannot be read: {damage}"));
    }
    let unusable = |why: &str| Error::Usage(format!("the standby {why}, and needs the archive to reach one"));
    let checkpoint = writer.checkpoint.clone().ok_or_else(|| unusable("holds no complete restore point"))?;
    if checkpoint.position.sent_ms > checkpoint.position.cursor.time_ms {
        return Err(unusable("is between two restore points"));
    }
    // The writer has not settled before, so this also records the final time and slots.
    writer.settle()?;
    let mut report = describe(writer, &checkpoint, target)?;
    report.notes.extend(damage.into_iter().chain(erasure_warning(&checkpoint, last_erasure_ms)));
    let plan = checkpoint.plan();
    let scope = Scope::new(&plan, &request::selections(&plan, writer.options)?, target, writer.options);
    let mut system = SystemRecords::new(scope.users);
    system.apply(checkpoint.system.records());
    let request = scope.publication(loaded_shards(&checkpoint.position.mirrors), system.into_users()?);
    report.notes.extend(scope.notes);
    Ok((checkpoint, request, report))
}

fn describe(writer: &EpochWriter<'_>, checkpoint: &Checkpoint, target: &ClusterMap) -> Result<Report, Error> {
    let (plan, restore) = (checkpoint.plan(), writer.describe()?);
    let request = request::begin(&plan, &request::selections(&plan, writer.options)?, target, writer.options);
    let namespaces = request.namespaces.into_iter().map(|namespace| RestoredNamespace {
        source: namespace.name.clone(),
        name: namespace.name,
        layout: namespace.layout,
        shards: namespace.first_slots.len(),
        replaced: false,
        time_ms: plan.time.0,
    });
    let mut notes = restore.notes;
    notes.extend(erasures::notes(LeftOut { incomplete_keys: checkpoint.position.incomplete_keys, erased: false }));
    if restore.standby.is_some_and(|standby| standby.purged_ms < checkpoint.position.erased_ms) {
        notes.push(
            "the source's latest erasure is applied; its purge from the files continues in the background".into(),
        );
    }
    Ok(Report { dry_run: false, time_ms: plan.time.0, bytes: 0, namespaces: namespaces.collect(), access: None, notes })
}

/// `last_erasure_ms` is `None` without the archive.
fn erasure_warning(Checkpoint { position, map, .. }: &Checkpoint, last_erasure_ms: Option<u64>) -> Option<String> {
    match last_erasure_ms {
        Some(time_ms) => (time_ms > position.erased_ms.max(position.cursor.time_ms)).then(|| {
            format!("the source has erased subjects since, last at {}; erase them again", show_time_ms(time_ms))
        }),
        None => (!map.privacy.rules.is_empty())
            .then(|| "if the source has erased subjects since that time, erase them again".to_owned()),
    }
}
