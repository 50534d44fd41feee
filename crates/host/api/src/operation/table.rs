//! The table of operations: method, path, access and bodies of each.

use super::{Body, Operation, Spec};
use crate::{Access, Right};
use schemars::{JsonSchema as _, SchemaGenerator};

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
    Spec::new(Operation::QueryHistory, "POST", "/history/query", 200)
        .access(VIEW)
        .read_only()
        .summary("The load, latency, memory and disk use of every node, for up to a day.")
        .request(SchemaGenerator::subschema_for::<crate::HistoryQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::History>)),
    Spec::new(Operation::GetHot, "GET", "/hot", 200)
        .access(VIEW)
        .summary("The busiest shards and keys of the last seconds.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Hot>)),
    Spec::new(Operation::GetClusterStats, "GET", "/cluster/stats", 200)
        .access(VIEW)
        .summary("The size, keys and load of every shard, and the replicas of every node.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ClusterStats>)),
    Spec::new(Operation::ListQuotas, "GET", "/quotas", 200)
        .access(VIEW)
        .summary("Lists the quotas and their use.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>)),
    Spec::new(Operation::UpdateNamespaceQuota, "PATCH", "/quotas/namespaces/{name}", 200)
        .access(OPERATE)
        .summary("Changes a namespace's quota, and answers with it when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateQuota>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[404, 409]),
    Spec::new(Operation::UpdateUserQuota, "PATCH", "/quotas/users/{name}", 200)
        .access(OPERATE)
        .summary("Changes a user's quota, and answers with it when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateQuota>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[404, 409]),
    Spec::new(Operation::SetFairShares, "PUT", "/quotas/fair-shares", 200)
        .access(OPERATE)
        .summary("Turns fair shares on or off.")
        .request(SchemaGenerator::subschema_for::<crate::SetFairShares>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[409]),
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
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Creates the hidden shards of a restore, or only checks the request.")
        .request(SchemaGenerator::subschema_for::<crate::BeginRestore>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BegunRestore>))
        .errors(&[404, 409]),
    Spec::new(Operation::CancelRestore, "DELETE", "/restores/{name}", 204)
        .summary("Aborts the restore with this number, and deletes its hidden shards.")
        .errors(&[400, 404, 409]),
    Spec::new(Operation::FindErased, "POST", "/restores/erased", 200)
        .read_only()
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Tells when data subjects were last erased, so that a restore can leave them out.")
        .request(SchemaGenerator::subschema_for::<crate::FindErased>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::FoundErased>))
        .errors(&[409]),
    Spec::new(Operation::RenewRestore, "POST", "/restores/renew/{name}", 200)
        .summary("Keeps the restore with this number from timing out.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Restore>))
        .errors(&[400, 404]),
    Spec::new(Operation::LoadRestorePart, "PUT", "/restores/parts/{name}", 200)
        .summary("Appends a binary part to the hidden shard with this number, if it is the next one.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LoadedPart>))
        .errors(&[400, 404, 408, 409, 413, 415]),
    Spec::new(Operation::PublishRestore, "POST", "/restores/publish/{name}", 200)
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Makes the namespaces of a restore visible, and answers when every reachable node serves them.")
        .request(SchemaGenerator::subschema_for::<crate::PublishRestore>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AccessChanges>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::TakeOverStandby, "POST", "/standby", 200)
        .summary("Makes the caller the standby's only follower, and returns the checkpoint.")
        .request(SchemaGenerator::subschema_for::<crate::TakeOverStandby>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::StandbyCheckpoint>))
        .errors(&[409, 500]),
    Spec::new(Operation::ArrangeStandby, "POST", "/standby/arrange/{name}", 200)
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Adds and removes hidden shards and namespaces of the standby with this number.")
        .request(SchemaGenerator::subschema_for::<crate::ArrangeStandby>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BegunRestore>))
        .errors(&[404, 409]),
    Spec::new(Operation::ClaimStandbyShard, "POST", "/standby/claim/{name}", 200)
        .summary("Makes a shard of the standby refuse the parts of earlier followers.")
        .request(SchemaGenerator::subschema_for::<crate::ClaimStandbyShard>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LoadedPart>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::SaveStandby, "POST", "/standby/checkpoint/{name}", 204)
        .body_bytes_max(crate::CHECKPOINT_BYTES_MAX)
        .summary("Stores how far the standby has come.")
        .request(SchemaGenerator::subschema_for::<crate::SaveStandby>)
        .errors(&[404, 409]),
    Spec::new(Operation::BeginDrill, "POST", "/drills", 200)
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Begins a restore that is never published or backed up.")
        .request(SchemaGenerator::subschema_for::<crate::BeginRestore>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BegunRestore>))
        .errors(&[404, 409]),
    Spec::new(Operation::CompareDrill, "POST", "/drills/compare/{name}", 200)
        .body_bytes_max(crate::RESTORE_BODY_BYTES_MAX)
        .summary("Compares a page of a drill's shard with the shard that was backed up.")
        .request(SchemaGenerator::subschema_for::<crate::CompareDrill>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ComparedPage>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::InspectBackup, "POST", "/backups/inspect", 200)
        .read_only()
        .summary("The times and namespaces that the destination of a backup job can restore.")
        .request(SchemaGenerator::subschema_for::<crate::InspectBackup>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BackupContents>))
        .errors(&[404, 409]),
    Spec::new(Operation::ListRestoreJobs, "GET", "/restore-jobs", 200)
        .summary("The running and recent restore jobs of this node.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RestoreJobList>)),
    Spec::new(Operation::PreviewRestoreJob, "POST", "/restore-jobs/preview", 200)
        .read_only()
        .summary("What a restore job would create and replace. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::StartRestoreJob>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RestoreEffect>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::StartRestoreJob, "POST", "/restore-jobs", 202)
        .summary("Makes this node restore namespaces from one of the cluster's own backups.")
        .request(SchemaGenerator::subschema_for::<crate::StartRestoreJob>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RestoreJob>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::CancelRestoreJob, "DELETE", "/restore-jobs/{name}", 202)
        .summary("Asks this node's restore job with this ID to stop.")
        .errors(&[404]),
    Spec::new(Operation::WhoAmI, "GET", "/whoami", 200)
        .access(Access::Login)
        .summary("The caller, its roles and its rights.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::WhoAmI>)),
    Spec::new(Operation::ChangePassword, "PUT", "/whoami/password", 204)
        .access(Access::Login)
        .summary("Replaces the password of a caller that logged in with it.")
        .request(SchemaGenerator::subschema_for::<crate::ChangePassword>)
        .errors(&[409]),
    Spec::new(Operation::GetSession, "GET", "/session", 200)
        .access(Access::Public)
        .summary("Who the caller is, and how a browser can log in.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Session>)),
    Spec::new(Operation::CreateSession, "POST", "/session", 201)
        .audits_itself()
        .access(Access::Public)
        .summary("Logs a browser in on this node.")
        .request(SchemaGenerator::subschema_for::<crate::CreateSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NewSession>))
        .errors(&[401, 409, 429, 500]),
    Spec::new(Operation::DeleteSession, "DELETE", "/session", 204)
        .audits_itself()
        .access(Access::Public)
        .summary("Ends the caller's session."),
    Spec::new(Operation::BeginOidcLogin, "POST", "/session/oidc", 200)
        .read_only()
        .access(Access::Public)
        .summary("Begins a browser's login through the OIDC provider.")
        .request(SchemaGenerator::subschema_for::<crate::BeginOidcLogin>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::OidcRedirect>))
        .errors(&[409, 500]),
    Spec::new(Operation::ListDataNamespaces, "GET", "/data/namespaces", 200)
        .access(Access::Login)
        .summary("The namespaces whose data the caller may use.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::DataNamespaceList>)),
    Spec::new(Operation::RunRedisCommands, "POST", "/data/redis", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Runs Redis commands as the caller.")
        .request(SchemaGenerator::subschema_for::<crate::RedisRequest>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RedisResponse>))
        .errors(&[404, 409, 410, 422, 500]),
    Spec::new(Operation::ReadEtcdKeys, "POST", "/data/etcd/range", 200)
        .read_only()
        .access(Access::Login)
        .summary("Reads an etcd key, or a page of keys, as the caller.")
        .request(SchemaGenerator::subschema_for::<crate::EtcdRange>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EtcdPage>))
        .errors(&[404, 409]),
    Spec::new(Operation::PutEtcdKey, "POST", "/data/etcd/put", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Writes an etcd key as the caller.")
        .request(SchemaGenerator::subschema_for::<crate::EtcdPut>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EtcdRevision>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteEtcdKey, "POST", "/data/etcd/delete", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Deletes an etcd key as the caller.")
        .request(SchemaGenerator::subschema_for::<crate::EtcdDelete>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EtcdRevision>))
        .errors(&[404, 409]),
    Spec::new(Operation::CreateUserSession, "POST", "/sessions", 201)
        .audits_itself()
        .access(Access::Login)
        .summary("Creates a session for a user of an application.")
        .request(SchemaGenerator::subschema_for::<crate::CreateUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::IssuedUserSession>))
        .errors(&[404, 409]),
    Spec::new(Operation::ReadUserSession, "POST", "/sessions/read", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Reads a session by its id, and by default touches it.")
        .request(SchemaGenerator::subschema_for::<crate::ReadUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UserSessionWithData>))
        .errors(&[404, 409]),
    Spec::new(Operation::TouchUserSession, "POST", "/sessions/touch", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Restarts a session's idle timeout.")
        .request(SchemaGenerator::subschema_for::<crate::TouchUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ChangedUserSession>))
        .errors(&[404, 409]),
    Spec::new(Operation::UpdateUserSession, "POST", "/sessions/update", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Replaces a session's data, optionally by compare-and-set.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ChangedUserSession>))
        .errors(&[404, 409]),
    Spec::new(Operation::RotateUserSession, "POST", "/sessions/rotate", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Replaces a session's id, and optionally its user.")
        .request(SchemaGenerator::subschema_for::<crate::RotateUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::IssuedUserSession>))
        .errors(&[404, 409]),
    Spec::new(Operation::InspectUserSession, "POST", "/sessions/inspect", 200)
        .read_only()
        .access(Access::Login)
        .summary("Reads a session by its handle.")
        .request(SchemaGenerator::subschema_for::<crate::InspectUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UserSessionWithData>))
        .errors(&[404, 409]),
    Spec::new(Operation::ListUserSessions, "POST", "/sessions/query", 200)
        .read_only()
        .access(Access::Login)
        .summary("A page of the sessions of one user, or of all.")
        .request(SchemaGenerator::subschema_for::<crate::UserSessionQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UserSessionPage>))
        .errors(&[404, 409]),
    Spec::new(Operation::RevokeUserSession, "POST", "/sessions/revoke", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Revokes a session by its id or handle.")
        .request(SchemaGenerator::subschema_for::<crate::RevokeUserSession>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RevokedUserSessions>))
        .errors(&[404, 409]),
    Spec::new(Operation::RevokeAllUserSessions, "POST", "/sessions/revoke-all", 200)
        .audits_itself()
        .access(Access::Login)
        .summary("Revokes all sessions of a user at once.")
        .request(SchemaGenerator::subschema_for::<crate::RevokeAllUserSessions>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RevokedUserSessions>))
        .errors(&[404, 409]),
    Spec::new(Operation::ListRegistries, "GET", "/registries", 200)
        .access(Access::Login)
        .summary("The namespaces of the service registry that the caller may use.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::DataNamespaceList>)),
    Spec::new(Operation::ListServices, "GET", "/services", 200)
        .access(Access::Login)
        .summary("A page of the services that the caller may read, with their instances counted by health.")
        .query(crate::ServiceQuery::json_schema)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ServiceList>))
        .errors(&[400, 404, 409]),
    Spec::new(Operation::GetService, "GET", "/services/{name}", 200)
        .access(Access::Login)
        .summary("A page of a service's instances, with their checks.")
        .query(crate::InstanceQuery::json_schema)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ServiceDetail>))
        .errors(&[400, 404, 409]),
    Spec::new(Operation::RegisterInstance, "POST", "/services", 200)
        .access(Access::Login)
        .summary("Registers an instance, or replaces the one with the same node and ID.")
        .request(SchemaGenerator::subschema_for::<crate::RegisterInstance>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ChangedInstance>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::DeregisterInstance, "POST", "/services/instances/deregister", 200)
        .access(Access::Login)
        .summary("Removes an instance with its checks.")
        .request(SchemaGenerator::subschema_for::<crate::DeregisterInstance>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ChangedInstance>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::SetMaintenance, "POST", "/services/instances/maintenance", 200)
        .access(Access::Login)
        .summary("Begins or ends the maintenance of an instance, or of a whole node.")
        .request(SchemaGenerator::subschema_for::<crate::SetMaintenance>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ChangedInstance>))
        .errors(&[404, 409, 500]),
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
    Spec::new(Operation::PreviewCommand, "POST", "/cluster/preview", 200)
        .read_only()
        .access(OPERATE)
        .summary("Which replicas an admin command would move. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::Command>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Preview>))
        .errors(&[404, 409, 500]),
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
    Spec::new(Operation::ListSlowRequests, "GET", "/slow-requests", 200)
        .access(VIEW)
        .summary("The slow requests of all nodes, with their stages.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SlowRequests>)),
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
        .summary("Security and reliability findings about this node and the cluster.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Findings>)),
    Spec::new(Operation::StartCheck, "POST", "/cluster/check", 202)
        .access(OPERATE)
        .summary("Starts comparing the replicas of every shard.")
        .errors(&[409]),
    Spec::new(Operation::GetCheck, "GET", "/cluster/check", 200)
        .access(VIEW)
        .summary("The progress and result of the latest requested comparison.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Comparison>)),
    Spec::new(Operation::GetPrivacyPolicy, "GET", "/privacy", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("The privacy rules, retention rules and legal holds.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>)),
    Spec::new(Operation::GetPrivacyReport, "GET", "/privacy/report", 200)
        .access(Access::Guarded(Right::Audit))
        .summary("Which personal data is where, and for how long.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyReport>))
        .errors(&[409]),
    Spec::new(Operation::AddPrivacyRule, "POST", "/privacy/rules", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("Adds a rule that maps keys to data subjects.")
        .request(SchemaGenerator::subschema_for::<crate::AddPrivacyRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemovePrivacyRule, "DELETE", "/privacy/rules/{name}", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the privacy rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::SetRetention, "POST", "/privacy/retention", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("Limits the life of the keys that match a pattern.")
        .request(SchemaGenerator::subschema_for::<crate::SetRetention>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemoveRetention, "DELETE", "/privacy/retention/{name}", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the retention rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::AddLegalHold, "POST", "/privacy/holds", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("Blocks the erasure of a data subject.")
        .request(SchemaGenerator::subschema_for::<crate::AddLegalHold>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
        .errors(&[409]),
    Spec::new(Operation::RemoveLegalHold, "DELETE", "/privacy/holds/{name}", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the legal hold with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::TagKey, "POST", "/privacy/tags", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("Assigns a key to a data subject, or takes that back.")
        .request(SchemaGenerator::subschema_for::<crate::TagKey>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::TagResult>))
        .errors(&[404, 409]),
    Spec::new(Operation::FindSubject, "POST", "/privacy/find", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("A page of a data subject's keys and sessions without their values, and its legal holds.")
        .request(SchemaGenerator::subschema_for::<crate::ExportSubject>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SubjectListing>))
        .errors(&[409]),
    Spec::new(Operation::ExportSubject, "POST", "/privacy/export", 200)
        .access(Access::Guarded(Right::Admin))
        .summary("A page of a data subject's keys and sessions.")
        .request(SchemaGenerator::subschema_for::<crate::ExportSubject>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SubjectPage>))
        .errors(&[409]),
    Spec::new(Operation::EraseSubjects, "POST", "/privacy/erasures", 201)
        .access(Access::Guarded(Right::Admin))
        .summary("Begins to erase data subjects.")
        .request(SchemaGenerator::subschema_for::<crate::EraseSubjects>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ErasureList>))
        .errors(&[409]),
    Spec::new(Operation::QueryErasures, "POST", "/privacy/erasures/query", 200)
        .read_only()
        .access(Access::Guarded(Right::Audit))
        .summary("Lists erasures, with their progress or their certificates.")
        .request(SchemaGenerator::subschema_for::<crate::ErasureQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ErasureList>))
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
        .read_only()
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
    Spec::new(Operation::ListAlerts, "GET", "/alerts", 200)
        .access(VIEW)
        .summary("The pending and firing alerts, with the rules, silences and receivers.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertList>)),
    Spec::new(Operation::UpdateAlertRule, "PATCH", "/alerts/rules/{name}", 200)
        .access(OPERATE)
        .summary("Changes the threshold or the duration of an alert rule, or turns it on or off.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateAlertRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertRule>))
        .errors(&[404, 409]),
    Spec::new(Operation::CreateSilence, "POST", "/alerts/silences", 201)
        .access(OPERATE)
        .summary("Keeps matching alerts from being notified for a while.")
        .request(SchemaGenerator::subschema_for::<crate::CreateSilence>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Silence>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteSilence, "DELETE", "/alerts/silences/{name}", 204)
        .access(OPERATE)
        .summary("Removes the silence with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::TestAlerts, "POST", "/alerts/test", 200)
        .access(OPERATE)
        .summary("Sends a test notification to this node's receivers.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AlertTest>))
        .errors(&[409]),
    Spec::new(Operation::GetCostSettings, "GET", "/cost", 200)
        .access(VIEW)
        .summary("Whether the cluster meters, and its prices, bills and budgets.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::UpdateMetering, "PATCH", "/cost", 200)
        .access(ADMIN)
        .summary("Turns metering on or off. The first time, it creates the namespace `metering`.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateMetering>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::SetPrices, "PUT", "/cost/prices/{name}", 200)
        .access(ADMIN)
        .summary("Sets the price sheet that holds from this month on.")
        .request(SchemaGenerator::subschema_for::<crate::SetPrices>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::DeletePrices, "DELETE", "/cost/prices/{name}", 200)
        .access(ADMIN)
        .summary("Removes the price sheet that begins in this month.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[400, 409]),
    Spec::new(Operation::SetBill, "PUT", "/cost/bills/{name}", 200)
        .access(ADMIN)
        .summary("Sets this month's real bill, which reports then divide by usage.")
        .request(SchemaGenerator::subschema_for::<crate::SetAmount>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::DeleteBill, "DELETE", "/cost/bills/{name}", 200)
        .access(ADMIN)
        .summary("Removes this month's bill.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[400, 409]),
    Spec::new(Operation::SetBudget, "PUT", "/cost/budgets/{name}", 200)
        .access(OPERATE)
        .summary("Sets this namespace's monthly budget.")
        .request(SchemaGenerator::subschema_for::<crate::SetAmount>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteBudget, "DELETE", "/cost/budgets/{name}", 200)
        .access(OPERATE)
        .summary("Removes this namespace's budget.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostSettings>))
        .errors(&[409]),
    Spec::new(Operation::QueryCost, "POST", "/cost/report/query", 200)
        .access(VIEW)
        .read_only()
        .summary("A month's usage and cost by namespace and user.")
        .request(SchemaGenerator::subschema_for::<crate::CostQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CostReport>))
        .errors(&[404, 409]),
    Spec::new(Operation::QueryUsage, "POST", "/cost/usage/query", 200)
        .access(VIEW)
        .read_only()
        .summary("Hourly usage records.")
        .request(SchemaGenerator::subschema_for::<crate::UsageQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UsageList>))
        .errors(&[404, 409]),
    Spec::new(Operation::QueryAdvice, "POST", "/cost/advice/query", 200)
        .access(VIEW)
        .read_only()
        .summary("Ways to spend less, with their evidence.")
        .request(SchemaGenerator::subschema_for::<crate::AdviceQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AdviceList>))
        .errors(&[409]),
    Spec::new(Operation::QueryEvents, "POST", "/events/query", 200)
        .read_only()
        .access(VIEW)
        .summary("The recent events of all reachable nodes.")
        .request(SchemaGenerator::subschema_for::<crate::EventQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EventPage>)),
    Spec::new(Operation::GetLogLevels, "GET", "/log-level", 200)
        .access(VIEW)
        .summary("The log level of every reachable node.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LogLevels>)),
    Spec::new(Operation::SetLogLevel, "PUT", "/log-level", 200)
        .access(OPERATE)
        .summary("Changes the log level of one node or of all, until they restart.")
        .request(SchemaGenerator::subschema_for::<crate::SetLogLevel>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::LogLevels>))
        .errors(&[404]),
    Spec::new(Operation::GetDebugInfo, "GET", "/debug", 200)
        .access(OPERATE)
        .summary("This node's version, its settings without secrets, and its latest log lines.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::DebugInfo>)),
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
    Spec::new(Operation::PauseBackups, "POST", "/backups/pause", 204)
        .access(Access::Guarded(Right::Admin))
        .summary("Stops the schedule, and keeps its options in the cluster map until a schedule is started.")
        .errors(&[400, 409]),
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
        .read_only()
        .access(OPERATE)
        .summary("Succeeds if a shard has a leader that a majority follows.")
        .request(SchemaGenerator::subschema_for::<crate::LeaderProbe>)
        .errors(&[404]),
];
