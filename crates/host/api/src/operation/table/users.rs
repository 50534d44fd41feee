//! Users, roles, tokens and revoked certificates.

use super::USERS;
use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::destroys::data;
use crate::operation::{Body, Operation, Spec};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::ListUsers, "GET", "/users", 200, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Lists the stored users.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::UserList>)),
    Spec::new(Operation::CreateUser, "POST", "/users", 201, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Creates a user.")
        .request(SchemaGenerator::subschema_for::<crate::CreateUser>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404, 409]),
    Spec::new(Operation::GetUser, "GET", "/users/{name}", 200, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Describes a user.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404]),
    Spec::new(Operation::UpdateUser, "PATCH", "/users/{name}", 200, Settings)
        .for_tenants()
        .access(USERS)
        .summary("Changes a user's roles or password, or enables or disables it.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateUser>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::User>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteUser, "DELETE", "/users/{name}", 204, data(Operation::GetUser, &["user delete"]))
        .for_tenants()
        .access(USERS)
        .summary("Deletes a user with its API tokens, and ends its connections.")
        .errors(&[404, 409]),
    Spec::new(Operation::ListEtcdUsers, "GET", "/etcd-users", 200, Nothing)
        .for_tenants()
        .summary("Lists the users that were made through etcd's auth API.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EtcdUserList>)),
    Spec::new(Operation::ListRoles, "GET", "/roles", 200, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Lists the roles.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RoleList>)),
    Spec::new(Operation::CreateRole, "POST", "/roles", 201, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Creates a role.")
        .request(SchemaGenerator::subschema_for::<crate::CreateRole>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[409]),
    Spec::new(Operation::GetRole, "GET", "/roles/{name}", 200, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Describes a role.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[404]),
    Spec::new(Operation::UpdateRole, "PATCH", "/roles/{name}", 200, Settings)
        .for_tenants()
        .access(USERS)
        .summary("Changes a role. Open connections follow.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateRole>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Role>))
        .errors(&[404, 409]),
    Spec::new(Operation::DeleteRole, "DELETE", "/roles/{name}", 204, data(Operation::GetRole, &["role delete"]))
        .for_tenants()
        .access(USERS)
        .summary("Deletes a role, and takes it from its holders.")
        .errors(&[404, 409]),
    Spec::new(Operation::ListApiTokens, "GET", "/api-tokens", 200, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Lists the API tokens, without their secrets.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ApiTokenList>)),
    Spec::new(Operation::CreateApiToken, "POST", "/api-tokens", 201, Nothing)
        .for_tenants()
        .access(USERS)
        .summary("Creates an API token. Only this response contains it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateApiToken>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NewApiToken>))
        .errors(&[404, 409, 500]),
    Spec::new(
        Operation::RevokeApiToken,
        "DELETE",
        "/api-tokens/{name}",
        204,
        data(Operation::ListApiTokens, &["user token revoke"]),
    )
    .for_tenants()
    .access(USERS)
    .summary("Revokes the API token with this identifier, and ends its connections.")
    .errors(&[400, 404, 409]),
    Spec::new(Operation::ListRevokedCertificates, "GET", "/revoked-certificates", 200, Nothing)
        .access(USERS)
        .summary("Lists the revoked client certificates.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::RevokedCertificates>)),
    Spec::new(Operation::RevokeCertificate, "POST", "/revoked-certificates", 204, Settings)
        .access(USERS)
        .summary("Revokes a client certificate, and ends its connections.")
        .request(SchemaGenerator::subschema_for::<crate::RevokeCertificate>)
        .errors(&[409]),
    Spec::new(Operation::RestoreCertificate, "DELETE", "/revoked-certificates/{name}", 204, Settings)
        .access(USERS)
        .summary("Accepts the certificate with this serial number again.")
        .errors(&[400, 404, 409]),
];
