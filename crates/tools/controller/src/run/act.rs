//! Carries one action out.

use crate::decide::Action;
use crate::desired::Backup;
use crate::kubernetes::{Kind, Kubernetes};
use crate::observed::{Claim, Observed, Strategy};
use crate::records::{Records, owner};
use crate::size::Size;
use crate::translate::{BOOTSTRAPPED, GROW_TO, LEAVING, REJECTED_REVISION, update_strategy};
use crate::{Error, Release, Result};
use api::{
    BackupState, Client, ClientError, Command, CreateApiToken, CreateUser, ErrorCode, ScheduleSettings, StartBackup,
};
use serde_json::{Value, json};

/// The user as which Prometheus scrapes.
const METRICS_USER: &str = "prometheus";

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::Failed(error.to_string())
    }
}

pub fn act(records: &Records<'_>, observed: &Observed, client: Option<&Client>, action: &Action) -> Result<()> {
    let Records { kubernetes, set, .. } = *records;
    let patch_set = |spec: Value| {
        let patch = json!({ "metadata": { "resourceVersion": set.resource_version }, "spec": spec });
        kubernetes.patch(Kind::StatefulSet, &set.name, &patch).map(drop)
    };
    let hold_with_rejected = |revision: Option<&str>| {
        let metadata =
            json!({ "resourceVersion": set.resource_version, "annotations": { REJECTED_REVISION: revision } });
        let patch = json!({ "metadata": metadata, "spec": { "updateStrategy": update_strategy(Strategy::Hold) } });
        kubernetes.patch(Kind::StatefulSet, &set.name, &patch).map(drop)
    };
    let mark_claim = |ordinal: &u32, annotation: &str, value: Option<&str>| {
        let claim = &observed.claims[ordinal];
        let metadata = json!({ "uid": claim.uid, "annotations": { annotation: value } });
        kubernetes.patch(Kind::PersistentVolumeClaim, &claim.name, &json!({ "metadata": metadata })).map(drop)
    };
    let client = || client.ok_or_else(|| Error::Failed("no node answers".to_owned()));
    let submit = |command: Command| -> Result<()> { Ok(client()?.run(&command)?) };
    match action {
        Action::SetReplicas(replicas) => patch_set(json!({ "replicas": replicas })),
        Action::SetStrategy(strategy) => patch_set(json!({ "updateStrategy": update_strategy(*strategy) })),
        Action::DeletePod(ordinal) => {
            let pod = &observed.pods[ordinal];
            kubernetes.delete(Kind::Pod, &pod.name, &pod.uid)
        }
        Action::DeleteClaim(ordinal) => {
            let claim = &observed.claims[ordinal];
            kubernetes.delete(Kind::PersistentVolumeClaim, &claim.name, &claim.uid)
        }
        Action::MarkLeaving(ordinal, is_leaving) => mark_claim(ordinal, LEAVING, is_leaving.then_some("true")),
        Action::MarkBootstrapped(ordinal) => mark_claim(ordinal, BOOTSTRAPPED, Some("true")),
        Action::MarkGrowth(ordinal, size) => mark_claim(ordinal, GROW_TO, Some(&size.to_string())),
        Action::GrowClaim(ordinal, size) => grow_claim(kubernetes, &observed.claims[ordinal], *size),
        Action::RejectRevision => hold_with_rejected(Some(&set.update_revision)),
        Action::ClearRejection => hold_with_rejected(None),
        Action::RecordBootstrap => records.write("bootstrap", &json!({ "done": "true" })),
        Action::RecordHealthy => records.write("bootstrap", &json!({ "wasHealthy": "true" })),
        Action::Drain(ordinal) => submit(Command::Drain { node: Release::node_id(*ordinal) }),
        Action::Undrain(ordinal) => submit(Command::Undrain { node: Release::node_id(*ordinal) }),
        Action::RemoveNode(ordinal) => submit(Command::RemoveNode { node: Release::node_id(*ordinal) }),
        Action::SetReplicationFactor(namespace, replicas) => {
            submit(Command::SetReplicas { namespace: Some((*namespace).to_owned()), replicas: *replicas })
        }
        Action::RaiseVersion(version) => submit(Command::RaiseVersion { version: *version }),
        Action::SetBackup(backup) => {
            set_backup(client()?, backup.as_ref())?;
            records.write("status", &json!({ "backup": backup.as_ref().map(|backup| json!(backup).to_string()) }))
        }
        Action::CreateMetricsToken => create_metrics_token(records, client()?),
    }
}

/// Lets the nodes' disruption budget allow one eviction, or none.
pub fn set_budget(records: &Records<'_>, allows_eviction: bool) -> Result<()> {
    let (name, wanted) = (&records.release.name, u8::from(allows_eviction));
    match records.kubernetes.get(Kind::PodDisruptionBudget, name)? {
        Some(budget) if budget["spec"]["maxUnavailable"] != wanted => {
            let patch = json!({ "spec": { "maxUnavailable": wanted } });
            records.kubernetes.patch(Kind::PodDisruptionBudget, name, &patch).map(drop)
        }
        _ => Ok(()),
    }
}

/// The API server refuses this if the claim's StorageClass cannot expand volumes, or a quota is used up.
fn grow_claim(kubernetes: &Kubernetes, claim: &Claim, size: Size) -> Result<()> {
    let metadata = json!({ "uid": claim.uid, "annotations": { GROW_TO: null } });
    let patch =
        json!({ "metadata": metadata, "spec": { "resources": { "requests": { "storage": size.to_string() } } } });
    match kubernetes.patch(Kind::PersistentVolumeClaim, &claim.name, &patch) {
        Err(Error::Failed(why)) => {
            Err(Error::Failed(format!("{why}. `kubectl annotate pvc {} {GROW_TO}-` keeps its size", claim.name)))
        }
        patched => patched.map(drop),
    }
}

fn set_backup(client: &Client, backup: Option<&Backup>) -> Result<()> {
    let Some(backup) = backup else {
        let mut jobs = client.backups()?.jobs.into_iter();
        let running = jobs.find(|job| job.schedule.is_some() && job.state == BackupState::Running);
        return running.map_or(Ok(()), |job| Ok(client.stop_backup(job.id)?));
    };
    let [full_every_ms, keep_ms] =
        [backup.full_every_seconds, backup.keep_seconds].map(|seconds| Some(seconds.saturating_mul(1000)));
    client.start_backup(&StartBackup {
        destination: backup.destination.clone(),
        namespaces: Some(backup.namespaces.clone()),
        subject_keys: backup.subject_keys.clone(),
        schedule: Some(ScheduleSettings { full_every_ms, keep_ms, ..ScheduleSettings::default() }),
        ..StartBackup::default()
    })?;
    Ok(())
}

fn create_metrics_token(records: &Records<'_>, client: &Client) -> Result<()> {
    let user =
        CreateUser { name: METRICS_USER.to_owned(), password: None, roles: vec!["viewer".to_owned()], home: None };
    match client.access().create_user(&user) {
        Err(ClientError::Api(error)) if error.code == ErrorCode::NameTaken => {}
        created => drop(created?),
    }
    let token = client.access().create_api_token(&CreateApiToken {
        user: user.name,
        label: "service-monitor".to_owned(),
        ttl_ms: None,
    })?;
    let metadata = json!({ "name": records.release.object("metrics"), "ownerReferences": owner(records.set) });
    let secret = json!({ "metadata": metadata, "stringData": { "token": token.token } });
    records.kubernetes.create(Kind::Secret, secret).map(drop)
}
