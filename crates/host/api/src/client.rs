//! The blocking client. It also steers nodes of releases without `/api/v1`, through their unversioned routes.

mod alerts;
mod audit;
mod cost;
mod privacy;
mod quotas;
mod restore;
mod services;
mod sessions;
mod users;

pub use self::audit::AuditClient;
pub use self::cost::CostClient;
pub use self::privacy::PrivacyClient;
pub use self::sessions::UserSessionClient;
pub use self::users::AccessClient;

use crate::http::{HttpError, Response, Transport};
use crate::{
    Command, CreateNamespace, CreateToken, Error, ErrorBody, ErrorCode, ForceLeaders, JoinToken, LeaderProbe,
    NAMESPACE_TIMEOUT, Namespace, NamespaceList, Operation, Plan, ReplicaLogs, Status, UpdateNamespace,
};
use cluster::recovery::Logs;
use cluster::{AdminCommand, ClusterMap};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A running node answers a read in milliseconds; the rest is for a slow network.
pub const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// A write waits for a leader if there is none.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node answered with an error.
    #[error(transparent)]
    Api(#[from] Error),
    /// There was no response. A change may have been made all the same.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The status is none that a node sends.
    #[error("status {}: {}", .0.code, .0.body.trim_end())]
    Status(Response),
    /// The body of a successful response is not what a node sends.
    #[error("{0}")]
    Body(String),
}

type Result<T> = std::result::Result<T, ClientError>;

/// A client of one node. Every call fails with a [`ClientError`].
#[derive(Clone, Debug)]
pub struct Client {
    address: String,
    transport: Transport,
    read_timeout: Duration,
    profile: Option<String>,
}

impl Client {
    /// A client of the node whose admin port is at `host:port`, over plain HTTP and without credentials.
    #[must_use]
    pub fn new(address: &str) -> Client {
        Client {
            address: address.to_owned(),
            transport: Transport::default(),
            read_timeout: READ_TIMEOUT,
            profile: None,
        }
    }

    /// Replaces the TLS configuration and the credentials.
    #[must_use]
    pub fn with_transport(self, transport: Transport) -> Client {
        Client { transport, ..self }
    }

    /// Names the profile that configured this client, for error messages.
    #[must_use]
    pub fn with_profile(self, profile: Option<String>) -> Client {
        Client { profile, ..self }
    }

    /// The name or path of that profile.
    #[must_use]
    pub fn profile(&self) -> Option<&str> {
        self.profile.as_deref()
    }

    /// A client of another node of the cluster, with the same TLS configuration and credentials.
    #[must_use]
    pub fn at(&self, address: &str) -> Client {
        Client { address: address.to_owned(), ..self.clone() }
    }

    /// The node's `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The TLS configuration and the credentials.
    #[must_use]
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Replaces [`READ_TIMEOUT`].
    #[must_use]
    pub fn with_read_timeout(self, read_timeout: Duration) -> Client {
        Client { read_timeout, ..self }
    }

    /// The calls about users, roles, API tokens and revoked certificates.
    #[must_use]
    pub fn access(&self) -> AccessClient<'_> {
        AccessClient(self)
    }

    /// The calls about the audit log.
    #[must_use]
    pub fn audit(&self) -> AuditClient<'_> {
        AuditClient(self)
    }

    /// The calls about metering and cost.
    #[must_use]
    pub fn cost(&self) -> CostClient<'_> {
        CostClient(self)
    }

    /// The calls about personal data.
    #[must_use]
    pub fn privacy(&self) -> PrivacyClient<'_> {
        PrivacyClient(self)
    }

    /// The calls about the sessions of an application's users.
    #[must_use]
    pub fn user_sessions(&self) -> UserSessionClient<'_> {
        UserSessionClient(self)
    }

    /// The cluster as the node sees it. Fails if the node is waiting for its peers.
    pub fn status(&self) -> Result<Status> {
        decode(&self.call(Operation::GetStatus, None, "/status", None)?)
    }

    /// The status as the node sends it, with any fields of a later release. A node that is waiting for its peers has one too.
    pub fn status_json(&self) -> Result<String> {
        match self.call(Operation::GetStatus, None, "/status", None) {
            Err(ClientError::Api(error)) if error.code.status() == 503 => {
                let body = self.transport.get(&self.address, "/status", self.read_timeout)?.body;
                if Status::parse(&body).is_ok() { Ok(body) } else { Err(error.into()) }
            }
            other => other,
        }
    }

    /// The node's metrics page.
    pub fn metrics(&self) -> Result<String> {
        self.call(Operation::GetMetrics, None, "/metrics", None)
    }

    /// The size, keys and load of every shard.
    pub fn cluster_stats(&self) -> Result<crate::ClusterStats> {
        decode(&self.clone().with_read_timeout(WRITE_TIMEOUT).call_namespaces(Operation::GetClusterStats, "", None)?)
    }

    /// The busiest shards and keys of the cluster.
    pub fn hot(&self) -> Result<crate::Hot> {
        // The node may wait for others that have stopped answering.
        decode(&self.clone().with_read_timeout(WRITE_TIMEOUT).call_namespaces(Operation::GetHot, "", None)?)
    }

    /// The node's copy of the cluster map.
    pub fn map(&self) -> Result<ClusterMap> {
        ClusterMap::from_json(self.call(Operation::GetMap, None, "/cluster/map", None)?.as_bytes())
            .map_err(ClientError::Body)
    }

    /// The placement plan.
    pub fn plan(&self) -> Result<Plan> {
        decode(&self.call(Operation::GetPlan, None, "/cluster/plan", None)?)
    }

    /// Commits a change of the cluster map.
    pub fn run(&self, command: &Command) -> Result<()> {
        let order = encode(&AdminCommand::from(command.clone()));
        self.call(Operation::RunCommand, Some(&encode(command)), "/cluster/orders", Some(&order)).map(drop)
    }

    /// Creates a join token.
    pub fn create_token(&self, request: &CreateToken) -> Result<JoinToken> {
        let body = encode(request);
        decode(&self.call(Operation::CreateToken, Some(&body), "/cluster/tokens", Some(&body))?)
    }

    /// The node's CAs. This needs no credentials.
    pub fn ca_bundle(&self) -> Result<crate::CaBundle> {
        decode(&self.call_namespaces(Operation::GetCa, "", None)?)
    }

    /// Gets a joining node's certificate. The join token is the credential.
    pub fn request_certificate(&self, request: &crate::CertificateRequest) -> Result<crate::NodeCertificate> {
        decode(&self.call_namespaces(Operation::IssueCertificate, "", Some(&encode(request)))?)
    }

    /// The node's keys for encryption at rest.
    pub fn encryption(&self) -> Result<crate::EncryptionStatus> {
        decode(&self.call_namespaces(Operation::GetEncryption, "", None)?)
    }

    /// Rotates the node's keys.
    pub fn rotate_keys(&self, request: crate::RotateKeys) -> Result<crate::EncryptionStatus> {
        decode(&self.call_namespaces(Operation::RotateKeys, "", Some(&encode(&request)))?)
    }

    /// What the node finds unsafe or unwise.
    pub fn findings(&self) -> Result<crate::Findings> {
        decode(&self.call_namespaces(Operation::GetFindings, "", None)?)
    }

    /// Starts comparing the replicas of every shard.
    pub fn start_check(&self) -> Result<()> {
        self.call(Operation::StartCheck, Some(""), "/cluster/check", Some("")).map(drop)
    }

    /// The progress and result of the latest requested comparison.
    pub fn comparison(&self) -> Result<crate::Comparison> {
        decode(&self.call_namespaces(Operation::GetCheck, "", None)?)
    }

    /// Fails if a strong namespace holds data that sites cannot merge.
    pub fn check_conversion(&self, name: &str) -> Result<()> {
        self.call_namespaces(Operation::CheckConversion, name, Some("")).map(drop)
    }

    /// Where the logs of the node's intact replicas end.
    pub fn logs(&self) -> Result<Logs> {
        let body = self.call(Operation::GetLogs, None, "/recovery/logs", None)?;
        decode::<ReplicaLogs>(&body).map(Logs::from).or_else(|_| decode(&body))
    }

    /// Makes the node's replicas the only voters of these shards, unless they find a leader.
    pub fn force_leaders(&self, shards: &[u32]) -> Result<()> {
        let body = encode(&ForceLeaders { shards: shards.to_vec() });
        self.call(Operation::ForceLeaders, Some(&body), "/recovery/heir", Some(&encode(&shards))).map(drop)
    }

    /// Succeeds if the shard has a leader that a majority follows.
    pub fn probe_leader(&self, shard: u32) -> Result<()> {
        self.call(Operation::ProbeLeader, Some(&encode(&LeaderProbe { shard })), "/recovery/led", Some(&encode(&shard)))
            .map(drop)
    }

    /// All namespaces.
    pub fn namespaces(&self) -> Result<NamespaceList> {
        decode(&self.call_namespaces(Operation::ListNamespaces, "", None)?)
    }

    /// One namespace.
    pub fn namespace(&self, name: &str) -> Result<Namespace> {
        decode(&self.call_namespaces(Operation::GetNamespace, name, None)?)
    }

    /// Creates a namespace, and returns when every reachable node serves it.
    pub fn create_namespace(&self, request: &CreateNamespace) -> Result<Namespace> {
        decode(&self.call_namespaces(Operation::CreateNamespace, "", Some(&encode(request)))?)
    }

    /// Changes a namespace, and returns when every reachable node has the change.
    pub fn update_namespace(&self, name: &str, request: &UpdateNamespace) -> Result<Namespace> {
        decode(&self.call_namespaces(Operation::UpdateNamespace, name, Some(&encode(request)))?)
    }

    /// Deletes a namespace with its data, and returns when every reachable node has the change.
    pub fn delete_namespace(&self, name: &str) -> Result<()> {
        self.call_namespaces(Operation::DeleteNamespace, name, None).map(drop)
    }

    /// What deleting or replacing a namespace would remove.
    pub fn preview_namespace_loss(&self, name: &str) -> Result<crate::Reach> {
        let patient = self.clone().with_read_timeout(WRITE_TIMEOUT + NAMESPACE_TIMEOUT);
        decode(&patient.call_namespaces(Operation::PreviewNamespaceLoss, name, None)?)
    }

    /// The running and the recently ended backup jobs.
    pub fn backups(&self) -> Result<crate::BackupList> {
        decode(&self.call_namespaces(Operation::ListBackups, "", None)?)
    }

    /// Starts a backup or a schedule.
    pub fn start_backup(&self, request: &crate::StartBackup) -> Result<crate::BackupJob> {
        decode(&self.call_namespaces(Operation::StartBackup, "", Some(&encode(request)))?)
    }

    /// Pauses the backup schedule.
    pub fn pause_backups(&self) -> Result<()> {
        self.call_namespaces(Operation::PauseBackups, "", Some("")).map(drop)
    }

    /// Accepts the other histories at the cluster's backup destinations.
    pub fn dismiss_backup_forks(&self) -> Result<()> {
        self.call_namespaces(Operation::DismissBackupForks, "", Some("")).map(drop)
    }

    /// Stops a backup job.
    pub fn stop_backup(&self, id: u32) -> Result<()> {
        self.call_namespaces(Operation::StopBackup, &id.to_string(), None).map(drop)
    }

    /// The slow requests of all nodes.
    pub fn slow_requests(&self) -> Result<crate::SlowRequests> {
        decode(&self.clone().with_read_timeout(WRITE_TIMEOUT).call_namespaces(Operation::ListSlowRequests, "", None)?)
    }

    /// Calls an operation, or its unversioned route if the node has no `/api/v1`.
    fn call(&self, operation: Operation, body: Option<&str>, old_path: &str, old_body: Option<&str>) -> Result<String> {
        let spec = operation.spec();
        let timeout = if spec.method == "GET" { self.read_timeout } else { WRITE_TIMEOUT };
        let send =
            |path: &str, body| interpret(self.transport.request(&self.address, spec.method, path, body, timeout)?);
        match send(&spec.path_with(""), body) {
            Err(ClientError::Status(Response { code: 404, .. })) => {
                send(old_path, old_body).map_err(|error| match error {
                    // An earlier release rejects a field that it does not know.
                    ClientError::Status(Response { code: 422, .. }) => upgrade_required(),
                    other => other,
                })
            }
            other => other,
        }
    }

    fn call_namespaces(&self, operation: Operation, name: &str, body: Option<&str>) -> Result<String> {
        let spec = operation.spec();
        let timeout = if spec.method == "GET" { self.read_timeout } else { WRITE_TIMEOUT + NAMESPACE_TIMEOUT };
        match interpret(self.transport.request(&self.address, spec.method, &spec.path_with(name), body, timeout)?) {
            Err(ClientError::Status(Response { code: 404, .. })) if self.map().is_ok() => Err(upgrade_required()),
            other => other,
        }
    }
}

/// The body of a success. The unversioned routes report errors as text, with status 409 or 503.
fn interpret(response: Response) -> Result<String> {
    if (200..300).contains(&response.code) {
        return Ok(response.body);
    }
    Err(match (serde_json::from_str(&response.body), response.code) {
        (Ok(ErrorBody { error }), _) => error.into(),
        (_, 409) => Error::new(ErrorCode::Conflict, response.body.trim_end()).into(),
        (_, 503) if response.body.starts_with("UNKNOWNOUTCOME") => {
            Error::new(ErrorCode::OutcomeUnknown, response.body.trim_end()).into()
        }
        (_, 503) => Error::new(ErrorCode::Unavailable, response.body.trim_end()).into(),
        _ => ClientError::Status(response),
    })
}

fn upgrade_required() -> ClientError {
    Error::new(ErrorCode::UpgradeRequired, "this node's release does not support that; see `polder cluster upgrade`")
        .into()
}

fn encode(body: &impl Serialize) -> String {
    serde_json::to_string(body).expect("numbers, strings and lists always have a JSON form")
}

fn decode<T: DeserializeOwned>(body: &str) -> Result<T> {
    serde_json::from_str(body).map_err(|error| ClientError::Body(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::tests::serve;

    fn code<T: std::fmt::Debug>(result: Result<T>) -> ErrorCode {
        match result {
            Err(ClientError::Api(error)) => error.code,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_node_without_the_api_is_steered_through_its_unversioned_routes() {
        let client = Client::new(&serve(|head, body| {
            let (status, body) = match (head.split(' ').nth(1).unwrap(), body) {
                ("/cluster/orders", r#"{"order":"keep","node":4}"#)
                | ("/recovery/heir", "[2,3]")
                | ("/recovery/led", "2") => (200, "done"),
                ("/cluster/tokens", _) => (422, "unknown field `gateways`"),
                ("/cluster/orders", _) => (409, "there is no node 5"),
                ("/recovery/logs", _) => (200, r#"{"2":{"term":3,"index":4}}"#),
                ("/cluster/map", _) => (200, r#"{"version":1,"nodes":{},"namespaces":{},"shards":{}}"#),
                _ => (404, ""),
            };
            format!("HTTP/1.0 {status} X\r\n\r\n{body}")
        }));
        client.run(&Command::Undrain { node: 4 }).unwrap();
        client.force_leaders(&[2, 3]).unwrap();
        client.probe_leader(2).unwrap();
        assert_eq!(client.logs().unwrap()[&2].index, 4);
        assert_eq!(code(client.run(&Command::Undrain { node: 5 })), ErrorCode::Conflict);
        let for_gateways = CreateToken { ttl_ms: 1, node: None, gateways: true };
        assert_eq!(code(client.create_token(&for_gateways)), ErrorCode::UpgradeRequired);
        assert_eq!(code(client.namespaces()), ErrorCode::UpgradeRequired);
    }

    #[test]
    fn a_typed_404_is_final() {
        let client = Client::new(&serve(|head, _| {
            let body = encode(&ErrorBody { error: Error::new(ErrorCode::NodeNotFound, "") });
            format!("HTTP/1.0 {} X\r\n\r\n{body}", if head.contains("/api/v1/") { 404 } else { 200 })
        }));
        assert_eq!(code(client.run(&Command::Drain { node: 9 })), ErrorCode::NodeNotFound);
    }
}
