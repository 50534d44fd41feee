//! Imports a running etcd through its JSON API: the keys at its oldest revision, then every later change, and at last its leases.

use super::client::{Client, Refusal};
use super::history::{self, History};
use super::{check_empty, count_keys, listing::Listing};
use crate::checkpoint::{Checkpoints, Place};
use crate::file::Position;
use crate::{Address, Control, Error, InvalidAddress, Options, Report};
use etcd::etcdserverpb::{
    AuthUserListRequest, AuthUserListResponse, LeaseGrantRequest, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse,
};
use etcd::mvccpb::event::EventType;
use etcd::mvccpb::{Event, KeyValue};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The port of etcd's API where none is named.
pub const PORT: u16 = 2379;
/// How often a source that is followed is asked for its revision.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads `etcd://[user:password@]host[:port]`, or `etcds://` for TLS. `None` for another scheme.
///
/// # Errors
/// The rest is no address.
pub fn parse_url(text: &str) -> Option<Result<Address, InvalidAddress>> {
    let (scheme, rest) = text.trim().split_once("://").filter(|(scheme, _)| ["etcd", "etcds"].contains(scheme))?;
    let (rest, server) = (rest.trim_end_matches('/'), rest.rsplit('@').next().unwrap_or(rest).trim_end_matches('/'));
    let port = if server.ends_with(']') || !server.contains(':') { format!(":{PORT}") } else { String::new() };
    let parsed = Address::parse(&format!("{}://{rest}{port}", if scheme == "etcd" { "redis" } else { "https" }));
    Some(
        parsed
            .ok()
            .filter(|_| !server.contains(['/', '?', '#']))
            .ok_or_else(|| InvalidAddress::Etcd(server.to_owned())),
    )
}

/// Runs an import.
///
/// # Errors
/// A server refuses the login or is unavailable for too long, the source has compacted what was still to be read, or the import was
/// interrupted. Repeating it starts from the beginning.
pub fn copy(address: &Address, options: &Options, control: &Control) -> Result<Report, Error> {
    control.note(|report| report.dry_run = options.dry_run);
    let mut source = Client::new(std::slice::from_ref(address), 0, control);
    note_users(&mut source, control)?;
    if options.dry_run {
        let keys = count_keys(&mut source)?;
        control.note(|report| report.keys = keys);
        return Ok(control.report());
    }
    let (mut target, checkpoints) =
        (Client::new(&options.target, 0, control), Checkpoints::new(format!("etcd://{address}"), options));
    history::is_served(&mut target)?
        .map_err(|why| target.failed(Refusal(format!("{why}; import a snapshot instead"))))?;
    if checkpoints.find()?.is_none() && !options.replace {
        check_empty(&mut target)?;
    }
    let oldest = oldest_revision(&mut source)?;
    checkpoints.save(Place::File(Position::default()), Report::default())?;

    let mut history = History::begin(&mut target, oldest, control)?;
    let mut listing = Listing::at(oldest);
    while let Some(kv) = listing.next(&mut source)? {
        control.begin("copying", 0);
        control.note(|report| report.keys += 1);
        history.push(Event { kv: Some(kv), ..Event::default() })?;
    }
    let reached = follow(&mut source, &mut history, oldest, options, control)?;
    let leases = compare(&mut source, &mut history, reached, options, control)?;
    let leases = read_leases(&mut source, leases)?;
    history.finish(reached, &leases)?;
    if source.revision()? > reached {
        control.omit(format!("what was written to the source after revision {reached}; stop its clients first"));
    }
    checkpoints.remove()?;
    Ok(control.report())
}

fn note_users(source: &mut Client<'_>, control: &Control) -> Result<(), Error> {
    let users = source.call::<AuthUserListResponse>("auth/user/list", &AuthUserListRequest {})?;
    if !users.is_ok_and(|listed| listed.users.is_empty()) {
        control.omit("users and roles, since a running etcd reveals no passwords; a snapshot has them".to_owned());
    }
    Ok(())
}

/// The first revision that the source can still be read at.
fn oldest_revision(source: &mut Client<'_>) -> Result<i64, Error> {
    let (mut low, mut high) = (1, source.revision()?);
    while low < high {
        let revision = low.midpoint(high);
        match source
            .call::<RangeResponse>("kv/range", &RangeRequest { key: "\0".into(), revision, ..Default::default() })?
        {
            Ok(_) => high = revision,
            Err(refusal) if refusal.0 == etcd::Error::Compacted.text() => low = revision + 1,
            Err(refusal) => return Err(source.failed(refusal)),
        }
    }
    Ok(low)
}

/// Copies the changes after `reached`: up to the present, and with `--follow` until Ctrl-C. Returns the last revision.
fn follow(
    source: &mut Client<'_>,
    history: &mut History<'_, '_>,
    mut reached: i64,
    options: &Options,
    control: &Control,
) -> Result<i64, Error> {
    control.begin("catching up", 0);
    let mut is_last = !options.follow;
    loop {
        let (asked_at, present) = (Instant::now(), source.revision()?);
        if present < reached {
            return Err(source.failed(Refusal("its revision has gone back; was it restored?".to_owned())));
        }
        reached = source.watch(reached, present, |change| {
            control.note(|report| report.updates += 1);
            history.push(change)
        })?;
        history.flush()?;
        if is_last {
            return Ok(reached);
        }
        if !control.has_begun_to_follow() {
            control.follow();
        }
        control.has_followed(asked_at);
        control.sleep_until(asked_at + POLL_INTERVAL)?;
        is_last = !control.follows();
    }
}

/// Compares the source at `revision` with the target. Unless that had keys of its own, those that only it has are left from an
/// interrupted import, and are deleted. Returns the leases that the keys name.
fn compare(
    source: &mut Client<'_>,
    history: &mut History<'_, '_>,
    revision: i64,
    options: &Options,
    control: &Control,
) -> Result<BTreeSet<i64>, Error> {
    control.begin("comparing", 0);
    let (mut theirs, mut ours) = (Listing::at(revision), Listing::at(history.target().revision()?));
    let (mut their, mut our) = (theirs.next(source)?, ours.next(history.target())?);
    let (mut leases, mut keys, mut left_over) = (BTreeSet::new(), 0, Vec::new());
    while their.is_some() || our.is_some() {
        let order = match (&their, &our) {
            (Some(their), Some(our)) => their.key.cmp(&our.key),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if let Some(kv) = their.as_ref().filter(|_| order.is_le()) {
            leases.extend((kv.lease != 0).then_some(kv.lease));
            keys += 1;
            if their != our && !control.note(|report| report.has_refused(0, &kv.key)) {
                control.note(|report| report.different.add(0, &kv.key));
            }
            their = theirs.next(source)?;
        } else if !options.replace {
            left_over.extend(our.as_ref().map(|kv| bytes::Bytes::copy_from_slice(&kv.key)));
        }
        if order.is_ge() {
            our = ours.next(history.target())?;
        }
    }
    control.note(|report| (report.keys, report.compared) = (keys, keys));
    for key in left_over {
        let kv = KeyValue { key, mod_revision: 1, ..KeyValue::default() };
        history.push(Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: None })?;
    }
    Ok(leases)
}

/// The source's leases, and those in `ids`. One that has ended gets the shortest TTL, and takes its keys along.
fn read_leases(source: &mut Client<'_>, mut ids: BTreeSet<i64>) -> Result<Vec<LeaseGrantRequest>, Error> {
    let listed: LeaseLeasesResponse = source.ask("lease/leases", &LeaseLeasesRequest {})?;
    ids.extend(listed.leases.iter().map(|lease| lease.id));
    let read = |id| {
        let lease: LeaseTimeToLiveResponse =
            source.ask("lease/timetolive", &LeaseTimeToLiveRequest { id, keys: false })?;
        Ok(LeaseGrantRequest { id, ttl: lease.granted_ttl.max(1) })
    };
    ids.into_iter().map(read).collect()
}
