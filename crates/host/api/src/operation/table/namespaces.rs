//! Namespaces and their quotas.

use super::{ADMIN, OPERATE, VIEW};
use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::destroys::data;
use crate::operation::{Body, Operation, Spec};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::ListQuotas, "GET", "/quotas", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("Lists the quotas and their use.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>)),
    Spec::new(Operation::UpdateNamespaceQuota, "PATCH", "/quotas/namespaces/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Changes a namespace's quota, and answers with it when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateQuota>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[404, 409]),
    Spec::new(Operation::UpdateUserQuota, "PATCH", "/quotas/users/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Changes a user's quota, and answers with it when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateQuota>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[404, 409]),
    Spec::new(Operation::SetFairShares, "PUT", "/quotas/fair-shares", 200, Settings)
        .access(OPERATE)
        .summary("Turns fair shares on or off.")
        .request(SchemaGenerator::subschema_for::<crate::SetFairShares>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::QuotaList>))
        .errors(&[409]),
    Spec::new(Operation::ListNamespaces, "GET", "/namespaces", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("Lists the namespaces.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NamespaceList>)),
    Spec::new(Operation::CreateNamespace, "POST", "/namespaces", 201, Nothing)
        .access(OPERATE)
        .summary("Creates a namespace, and answers when every reachable node serves it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateNamespace>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[409]),
    Spec::new(Operation::GetNamespace, "GET", "/namespaces/{name}", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("Describes a namespace.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[404]),
    Spec::new(Operation::UpdateNamespace, "PATCH", "/namespaces/{name}", 200, Settings)
        .access(OPERATE)
        .summary("Changes a namespace, and answers when every reachable node has the change.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateNamespace>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Namespace>))
        .errors(&[404, 409]),
    Spec::new(
        Operation::DeleteNamespace,
        "DELETE",
        "/namespaces/{name}",
        204,
        data(Operation::PreviewNamespaceLoss, &["namespace delete"]),
    )
    .access(ADMIN)
    .summary("Deletes a namespace with its data, and answers when every reachable node has the change.")
    .errors(&[404, 409]),
    Spec::new(Operation::PreviewNamespaceLoss, "GET", "/reach/{name}", 200, Nothing)
        .for_tenants()
        .summary("The keys that deleting or replacing a namespace would remove.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Reach>))
        .errors(&[404, 409]),
    Spec::new(Operation::CheckConversion, "POST", "/conversion-checks/{name}", 204, Nothing)
        .read_only()
        .access(OPERATE)
        .summary("Fails if a strong namespace holds data that sites cannot merge. Nothing is changed.")
        .errors(&[404, 409]),
];
