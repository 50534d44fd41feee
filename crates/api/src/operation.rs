//! The table of operations, and routing by it.

use crate::{Access, Error, ErrorCode, Right};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use schemars::{Schema, SchemaGenerator};

/// The start of every path of this version of the API.
pub const PREFIX: &str = "/api/v1";

/// The only path parameter. It is always the last segment.
pub(crate) const NAME: &str = "{name}";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// An operation of the API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// `GET /openapi.json`
    Describe,
    /// `GET /live`
    Live,
    /// `GET /ready`
    Ready,
    /// `GET /status`
    GetStatus,
    /// `GET /metrics`
    GetMetrics,
    /// `GET /namespaces`
    ListNamespaces,
    /// `POST /namespaces`
    CreateNamespace,
    /// `GET /namespaces/{name}`
    GetNamespace,
    /// `PATCH /namespaces/{name}`
    UpdateNamespace,
    /// `DELETE /namespaces/{name}`
    DeleteNamespace,
    /// `GET /restores`
    ListRestores,
    /// `POST /restores`
    BeginRestore,
    /// `DELETE /restores/{name}`
    CancelRestore,
    /// `POST /restores/renew/{name}`
    RenewRestore,
    /// `PUT /restores/parts/{name}`
    LoadRestorePart,
    /// `POST /restores/publish/{name}`
    PublishRestore,
    /// `GET /whoami`
    WhoAmI,
    /// `PUT /whoami/password`
    ChangePassword,
    /// `GET /users`
    ListUsers,
    /// `POST /users`
    CreateUser,
    /// `GET /users/{name}`
    GetUser,
    /// `PATCH /users/{name}`
    UpdateUser,
    /// `DELETE /users/{name}`
    DeleteUser,
    /// `GET /roles`
    ListRoles,
    /// `POST /roles`
    CreateRole,
    /// `GET /roles/{name}`
    GetRole,
    /// `PATCH /roles/{name}`
    UpdateRole,
    /// `DELETE /roles/{name}`
    DeleteRole,
    /// `GET /api-tokens`
    ListApiTokens,
    /// `POST /api-tokens`
    CreateApiToken,
    /// `DELETE /api-tokens/{name}`
    RevokeApiToken,
    /// `GET /revoked-certificates`
    ListRevokedCertificates,
    /// `POST /revoked-certificates`
    RevokeCertificate,
    /// `DELETE /revoked-certificates/{name}`
    RestoreCertificate,
    /// `GET /cluster/map`
    GetMap,
    /// `GET /cluster/plan`
    GetPlan,
    /// `POST /cluster/commands`
    RunCommand,
    /// `POST /cluster/tokens`
    CreateToken,
    /// `GET /join/ca`
    GetCa,
    /// `POST /join/certificate`
    IssueCertificate,
    /// `GET /encryption`
    GetEncryption,
    /// `POST /encryption/rotate`
    RotateKeys,
    /// `GET /doctor`
    GetFindings,
    /// `POST /cluster/check`
    StartCheck,
    /// `GET /audit`
    GetAuditPolicy,
    /// `PATCH /audit`
    UpdateAuditPolicy,
    /// `POST /audit/rules`
    AddAuditRule,
    /// `DELETE /audit/rules/{name}`
    RemoveAuditRule,
    /// `POST /audit/query`
    QueryAudit,
    /// `GET /audit/checkpoint`
    GetAuditCheckpoint,
    /// `GET /audit/key`
    GetAuditKey,
    /// `GET /backups`
    ListBackups,
    /// `POST /backups`
    StartBackup,
    /// `DELETE /backups/{name}`
    StopBackup,
    /// `GET /recovery/logs`
    GetLogs,
    /// `POST /recovery/force-leaders`
    ForceLeaders,
    /// `POST /recovery/probe-leader`
    ProbeLeader,
}

const VIEW: Access = Access::Cluster(Right::View);
const OPERATE: Access = Access::Cluster(Right::Operate);
const ADMIN: Access = Access::Cluster(Right::Admin);
const USERS: Access = Access::Guarded(Right::Admin);

pub(crate) const OPERATIONS: &[Spec] = &[
    Spec::new(Operation::Describe, "GET", "/openapi.json", 200)
        .access(VIEW)
        .summary("This description.")
        .response(Body::Object),
    Spec::new(Operation::Live, "GET", "/live", 204).access(Access::Public).summary("Succeeds while the process runs."),
    Spec::new(Operation::Ready, "GET", "/ready", 204)
        .access(Access::Public)
        .summary("Succeeds if this node can serve."),
    Spec::new(Operation::GetStatus, "GET", "/status", 200)
        .access(VIEW)
        .summary("The cluster as this node sees it.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Status>)),
    Spec::new(Operation::GetMetrics, "GET", "/metrics", 200)
        .access(VIEW)
        .summary("This node's metrics, for Prometheus.")
        .response(Body::Text),
    Spec::new(Operation::ListNamespaces, "GET", "/namespaces", 200)
        .access(VIEW)
        .summary("Lists the namespaces.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NamespaceList>)),
    Spec::new(Operation::CreateNamespace, "POST", "/namespaces", 201)
        .access(OPERATE)
        .summary("Creates a namespace, and answers when every reachable node serves it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateNamespace>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[409]),
    Spec::new(Operation::GetNamespace, "GET", "/namespaces/{name}", 200)
        .access(VIEW)
        .summary("Describes a namespace.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[404]),
    Spec::new(Operation::UpdateNamespace, "PATCH", "/namespaces/{name}", 200)
        .access(OPERATE)
        .summary("Changes a namespace, and answers when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateNamespace>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteNamespace, "DELETE", "/namespaces/{name}", 204)
        .access(ADMIN)
        .summary("Deletes a namespace with its data, and answers when every reachable node has the change.")
        .errors(&[404, 409]),
    Spec::new(Operation::ListRestores, "GET", "/restores", 200)
        .access(VIEW)
        .summary("Lists the running restores.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RestoreList>)),
    Spec::new(Operation::BeginRestore, "POST", "/restores", 200)
        .summary("Creates the hidden shards of a restore, or only checks the request.")
        .request(SchemaGenerator::subschema_for::<crate::BeginRestore>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BegunRestore>))
        .errors(&[404, 409]),
    Spec::new(Operation::CancelRestore, "DELETE", "/restores/{name}", 204)
        .summary("Aborts the restore with this number, and deletes its hidden shards.")
        .errors(&[400, 404, 409]),
    Spec::new(Operation::RenewRestore, "POST", "/restores/renew/{name}", 200)
        .summary("Keeps the restore with this number from timing out.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Restore>))
        .errors(&[400, 404]),
    Spec::new(Operation::LoadRestorePart, "PUT", "/restores/parts/{name}", 200)
        .summary("Appends a binary part to the hidden shard with this number, if it is the next one.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LoadedPart>))
        .errors(&[400, 404, 408, 409, 413, 415]),
    Spec::new(Operation::PublishRestore, "POST", "/restores/publish/{name}", 200)
        .summary("Makes the namespaces of a restore visible, and answers when every reachable node serves them.")
        .request(SchemaGenerator::subschema_for::<crate::PublishRestore>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AccessChanges>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::WhoAmI, "GET", "/whoami", 200)
        .access(Access::Login)
        .summary("The caller, its roles and its rights.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::WhoAmI>)),
    Spec::new(Operation::ChangePassword, "PUT", "/whoami/password", 204)
        .access(Access::Login)
        .summary("Replaces the password of a caller that logged in with it.")
        .request(SchemaGenerator::subschema_for::<crate::ChangePassword>)
        .errors(&[409]),
    Spec::new(Operation::ListUsers, "GET", "/users", 200)
        .access(USERS)
        .summary("Lists the stored users.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UserList>)),
    Spec::new(Operation::CreateUser, "POST", "/users", 201)
        .access(USERS)
        .summary("Creates a user.")
        .request(SchemaGenerator::subschema_for::<crate::CreateUser>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404, 409]),
    Spec::new(Operation::GetUser, "GET", "/users/{name}", 200)
        .access(USERS)
        .summary("Describes a user.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404]),
    Spec::new(Operation::UpdateUser, "PATCH", "/users/{name}", 200)
        .access(USERS)
        .summary("Changes a user's roles or password, or enables or disables it.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateUser>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteUser, "DELETE", "/users/{name}", 204)
        .access(USERS)
        .summary("Deletes a user with its API tokens, and ends its connections.")
        .errors(&[404, 409]),
    Spec::new(Operation::ListRoles, "GET", "/roles", 200)
        .access(USERS)
        .summary("Lists the roles.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RoleList>)),
    Spec::new(Operation::CreateRole, "POST", "/roles", 201)
        .access(USERS)
        .summary("Creates a role.")
        .request(SchemaGenerator::subschema_for::<crate::CreateRole>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[409]),
    Spec::new(Operation::GetRole, "GET", "/roles/{name}", 200)
        .access(USERS)
        .summary("Describes a role.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[404]),
    Spec::new(Operation::UpdateRole, "PATCH", "/roles/{name}", 200)
        .access(USERS)
        .summary("Changes a role. Open connections follow.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateRole>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteRole, "DELETE", "/roles/{name}", 204)
        .access(USERS)
        .summary("Deletes a role, and takes it from its holders.")
        .errors(&[404, 409]),
    Spec::new(Operation::ListApiTokens, "GET", "/api-tokens", 200)
        .access(USERS)
        .summary("Lists the API tokens, without their secrets.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ApiTokenList>)),
    Spec::new(Operation::CreateApiToken, "POST", "/api-tokens", 201)
        .access(USERS)
        .summary("Creates an API token. Only this response contains it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateApiToken>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NewApiToken>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::RevokeApiToken, "DELETE", "/api-tokens/{name}", 204)
        .access(USERS)
        .summary("Revokes the API token with this identifier, and ends its connections.")
        .errors(&[400, 404, 409]),
    Spec::new(Operation::ListRevokedCertificates, "GET", "/revoked-certificates", 200)
        .access(USERS)
        .summary("Lists the revoked client certificates.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RevokedCertificates>)),
    Spec::new(Operation::RevokeCertificate, "POST", "/revoked-certificates", 204)
        .access(USERS)
        .summary("Revokes a client certificate, and ends its connections.")
        .request(SchemaGenerator::subschema_for::<crate::RevokeCertificate>)
        .errors(&[409]),
    Spec::new(Operation::RestoreCertificate, "DELETE", "/revoked-certificates/{name}", 204)
        .access(USERS)
        .summary("Accepts the certificate with this serial number again.")
        .errors(&[400, 404, 409]),
    Spec::new(Operation::GetMap, "GET", "/cluster/map", 200)
        .access(VIEW)
        .summary("This node's copy of the cluster map, in its stored format.")
        .response(Body::Object),
    Spec::new(Operation::GetPlan, "GET", "/cluster/plan", 200)
        .access(VIEW)
        .summary("Which replicas move, and why.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Plan>)),
    Spec::new(Operation::RunCommand, "POST", "/cluster/commands", 204)
        .access(OPERATE)
        .summary("Commits a change of the cluster map. Moves that follow from it continue in the background.")
        .request(SchemaGenerator::subschema_for::<crate::Command>)
        .errors(&[404, 409]),
    Spec::new(Operation::CreateToken, "POST", "/cluster/tokens", 201)
        .access(ADMIN)
        .summary("Creates a join token.")
        .request(SchemaGenerator::subschema_for::<crate::CreateToken>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::JoinToken>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::GetCa, "GET", "/join/ca", 200)
        .access(Access::Public)
        .summary("The cluster's CAs, for a joining node to compare with the pin in its join token.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CaBundle>))
        .errors(&[409, 500]),
    Spec::new(Operation::IssueCertificate, "POST", "/join/certificate", 201)
        .access(Access::Public)
        .summary("Signs the certificate of a joining node. The join token in the body is the credential.")
        .request(SchemaGenerator::subschema_for::<crate::CertificateRequest>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NodeCertificate>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetEncryption, "GET", "/encryption", 200)
        .access(VIEW)
        .summary("This node's keys for encryption at rest, and the bytes under each.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EncryptionStatus>)),
    Spec::new(Operation::RotateKeys, "POST", "/encryption/rotate", 200)
        .access(ADMIN)
        .summary("Rotates this node's master key, its data key, or both. Files are rewritten in the background.")
        .request(SchemaGenerator::subschema_for::<crate::RotateKeys>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EncryptionStatus>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetFindings, "GET", "/doctor", 200)
        .access(VIEW)
        .summary("What this node finds unsafe or unwise, in itself and in the cluster.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Findings>)),
    Spec::new(Operation::StartCheck, "POST", "/cluster/check", 202)
        .access(OPERATE)
        .summary("Starts comparing the replicas of every shard.")
        .errors(&[409]),
    Spec::new(Operation::GetAuditPolicy, "GET", "/audit", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("What the audit log records and keeps.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPolicy>)),
    Spec::new(Operation::UpdateAuditPolicy, "PATCH", "/audit", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("Turns the audit log on or off, or changes its retention.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateAuditPolicy>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPolicy>))
        .errors(&[409]),
    Spec::new(Operation::AddAuditRule, "POST", "/audit/rules", 201)
        .access(Access::Guarded(Right::Admin))
        .summary("Adds an audit rule and turns the log on. Answers when every reachable node applies it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateAuditRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditRule>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemoveAuditRule, "DELETE", "/audit/rules/{name}", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the audit rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::QueryAudit, "POST", "/audit/query", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("A page of the audit log.")
        .request(SchemaGenerator::subschema_for::<crate::AuditQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPage>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetAuditCheckpoint, "GET", "/audit/checkpoint", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("A signed checkpoint of the audit log, as of now.")
        .response(Body::Json(SchemaGenerator::subschema_for::<audit::Checkpoint>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetAuditKey, "GET", "/audit/key", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("The public key that verifies checkpoints.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditKey>))
        .errors(&[409, 500]),
    Spec::new(Operation::ListBackups, "GET", "/backups", 200)
        .access(VIEW)
        .summary("The running and the recently ended backup jobs.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BackupList>)),
    Spec::new(Operation::StartBackup, "POST", "/backups", 201)
        .access(Access::Guarded(Right::Admin))
        .summary("Starts a backup or a schedule, after checking its destination and key.")
        .request(SchemaGenerator::subschema_for::<crate::StartBackup>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BackupJob>))
        .errors(&[404, 409]),
    Spec::new(Operation::StopBackup, "DELETE", "/backups/{name}", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Stops the backup job with this ID. What it has written stays.")
        .errors(&[404, 409]),
    Spec::new(Operation::GetLogs, "GET", "/recovery/logs", 200)
        .access(VIEW)
        .summary("Where the logs of this node's replicas end.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ReplicaLogs>)),
    Spec::new(Operation::ForceLeaders, "POST", "/recovery/force-leaders", 202)
        .access(ADMIN)
        .summary("Makes this node's replicas the only voters of leaderless shards. Acknowledged writes may be lost.")
        .request(SchemaGenerator::subschema_for::<crate::ForceLeaders>)
        .errors(&[404]),
    Spec::new(Operation::ProbeLeader, "POST", "/recovery/probe-leader", 204)
        .access(OPERATE)
        .summary("Succeeds if a shard has a leader that a majority follows.")
        .request(SchemaGenerator::subschema_for::<crate::LeaderProbe>)
        .errors(&[404]),
];

impl Operation {
    /// Finds the operation of a request, and the decoded name in its path, which is empty if it takes none.
    ///
    /// # Errors
    /// `UnknownRoute` or `MethodNotAllowed`.
    pub fn route(method: &str, path: &str) -> Result<(Operation, String), Error> {
        let wanted = if method == "HEAD" { "GET" } else { method };
        let mut candidates = OPERATIONS.iter().filter(|spec| spec.method == wanted);
        if let Some((operation, name)) = candidates.find_map(|spec| Some((spec.operation, spec.name_in(path)?))) {
            return Ok((operation, percent_decode_str(name).decode_utf8_lossy().into_owned()));
        }
        Err(match Operation::allowed_methods(path).as_str() {
            "" => Error::new(ErrorCode::UnknownRoute, format!("there is no path {path:?}; see {PREFIX}/openapi.json")),
            allowed => Error::new(ErrorCode::MethodNotAllowed, format!("{path:?} takes {allowed}, not {method}")),
        })
    }

    /// The methods of a path, as in the `Allow` header.
    #[must_use]
    pub fn allowed_methods(path: &str) -> String {
        let matching = OPERATIONS.iter().filter(|spec| spec.name_in(path).is_some());
        matching.map(|spec| spec.method).collect::<Vec<_>>().join(", ")
    }

    /// Who may call it.
    #[must_use]
    pub fn access(self) -> Access {
        self.spec().access
    }

    /// Whether it changes nothing. Every other operation is recorded in the audit log.
    #[must_use]
    pub fn is_read(self) -> bool {
        self.spec().method == "GET" || matches!(self, Operation::ProbeLeader | Operation::QueryAudit)
    }

    /// Whether it only continues a restore. The audit log records the beginning and the end of that.
    #[must_use]
    pub fn continues_restore(self) -> bool {
        matches!(self, Operation::RenewRestore | Operation::LoadRestorePart)
    }

    /// The largest JSON body of a request, in bytes.
    #[must_use]
    pub fn body_bytes_max(self) -> usize {
        match self {
            Operation::BeginRestore | Operation::PublishRestore => crate::RESTORE_BODY_BYTES_MAX,
            _ => crate::BODY_BYTES_MAX,
        }
    }

    /// Its name in the audit log, such as `create-namespace`.
    #[must_use]
    pub fn action(self) -> String {
        let mut action = String::new();
        for letter in format!("{self:?}").chars() {
            action.extend((letter.is_uppercase() && !action.is_empty()).then_some('-'));
            action.push(letter.to_ascii_lowercase());
        }
        action
    }

    /// Whether a request needs a JSON body.
    #[must_use]
    pub fn takes_body(self) -> bool {
        self.spec().request.is_some()
    }

    /// The HTTP status of success.
    #[must_use]
    pub fn success_status(self) -> u16 {
        self.spec().status
    }

    pub(crate) fn spec(self) -> &'static Spec {
        OPERATIONS.iter().find(|spec| spec.operation == self).expect("every operation has a row")
    }
}

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The body of a successful response.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    Empty,
    Json(SchemaOf),
    /// A JSON object whose format is defined elsewhere.
    Object,
    Text,
}

/// A row of the table.
pub(crate) struct Spec {
    pub operation: Operation,
    pub method: &'static str,
    /// Without the prefix.
    pub path: &'static str,
    pub status: u16,
    /// Admins only, unless the row says otherwise.
    pub access: Access,
    pub summary: &'static str,
    pub request: Option<SchemaOf>,
    pub response: Body,
    /// Error statuses besides those that any request, or any request with a body, can get.
    pub errors: &'static [u16],
}

impl Spec {
    const fn new(operation: Operation, method: &'static str, path: &'static str, status: u16) -> Spec {
        Spec {
            operation,
            method,
            path,
            status,
            access: Access::Guarded(Right::Admin),
            summary: "",
            request: None,
            response: Body::Empty,
            errors: &[],
        }
    }

    const fn access(self, access: Access) -> Spec {
        Spec { access, ..self }
    }

    const fn summary(self, summary: &'static str) -> Spec {
        Spec { summary, ..self }
    }

    const fn request(self, schema: SchemaOf) -> Spec {
        Spec { request: Some(schema), ..self }
    }

    const fn response(self, response: Body) -> Spec {
        Spec { response, ..self }
    }

    const fn errors(self, errors: &'static [u16]) -> Spec {
        Spec { errors, ..self }
    }

    /// The full path of a request.
    pub fn path_with(&self, name: &str) -> String {
        PREFIX.to_owned() + &self.path.replace(NAME, &utf8_percent_encode(name, RESERVED).to_string())
    }

    /// The encoded name in `path`, if that is this row's path.
    fn name_in<'a>(&self, path: &'a str) -> Option<&'a str> {
        let path = path.strip_prefix(PREFIX)?;
        match self.path.strip_suffix(NAME) {
            Some(parent) => path.strip_prefix(parent).filter(|name| !name.contains('/')),
            None => (path == self.path).then_some(""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_that_the_client_builds_is_routed_back() {
        for spec in OPERATIONS {
            let name = if spec.path.ends_with(NAME) { "a/b ?#%\né" } else { "" };
            assert_eq!(Operation::route(spec.method, &spec.path_with(name)), Ok((spec.operation, name.to_owned())));
        }
    }
}
