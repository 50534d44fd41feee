//! The cluster map, joining, encryption and checks.

use super::{ADMIN, OPERATE, VIEW};
use crate::Access;
use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::destroys::data;
use crate::operation::{Body, Operation, Spec};
use schemars::SchemaGenerator;

/// The subcommands that send an admin command which destroys data.
const DESTROYING: &[&str] =
    &["cluster recover", "keyspace delete", "keyspace limit", "namespace set", "namespace site remove"];

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::GetMap, "GET", "/cluster/map", 200, Nothing)
        .access(VIEW)
        .summary("This node's copy of the cluster map, in its stored format.")
        .response(Body::Object),
    Spec::new(Operation::GetPlan, "GET", "/cluster/plan", 200, Nothing)
        .access(VIEW)
        .summary("Which replicas move, and why.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Plan>)),
    Spec::new(Operation::RunCommand, "POST", "/cluster/commands", 204, data(Operation::PreviewCommand, DESTROYING))
        .access(OPERATE)
        .summary("Commits a change of the cluster map. Moves that follow from it continue in the background.")
        .request(SchemaGenerator::subschema_for::<crate::Command>)
        .errors(&[404, 409]),
    Spec::new(Operation::PreviewCommand, "POST", "/cluster/preview", 200, Nothing)
        .read_only()
        .access(OPERATE)
        .summary("Which replicas an admin command would move. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::Command>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Preview>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::CreateToken, "POST", "/cluster/tokens", 201, Settings)
        .access(ADMIN)
        .summary("Creates a join token.")
        .request(SchemaGenerator::subschema_for::<crate::CreateToken>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::JoinToken>))
        .errors(&[404, 409, 500]),
    Spec::new(Operation::GetCa, "GET", "/join/ca", 200, Nothing)
        .access(Access::Public)
        .summary("The cluster's CAs, for a joining node to compare with the pin in its join token.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::CaBundle>))
        .errors(&[409, 500]),
    Spec::new(Operation::IssueCertificate, "POST", "/join/certificate", 201, Nothing)
        .access(Access::Public)
        .summary("Signs the certificate of a joining node. The join token in the body is the credential.")
        .request(SchemaGenerator::subschema_for::<crate::CertificateRequest>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::NodeCertificate>))
        .errors(&[409, 500]),
    Spec::new(Operation::ListSlowRequests, "GET", "/slow-requests", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("The slow requests of all nodes, with their stages.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SlowRequests>)),
    Spec::new(Operation::GetEncryption, "GET", "/encryption", 200, Nothing)
        .access(VIEW)
        .summary("This node's keys for encryption at rest, and the bytes under each.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EncryptionStatus>)),
    Spec::new(Operation::RotateKeys, "POST", "/encryption/rotate", 200, Nothing)
        .access(ADMIN)
        .summary("Rotates this node's master key, its data key, or both. Files are rewritten in the background.")
        .request(SchemaGenerator::subschema_for::<crate::RotateKeys>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::EncryptionStatus>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetFindings, "GET", "/doctor", 200, Nothing)
        .access(VIEW)
        .summary("Security and reliability findings about this node and the cluster.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Findings>)),
    Spec::new(Operation::StartCheck, "POST", "/cluster/check", 202, Nothing)
        .access(OPERATE)
        .summary("Starts comparing the replicas of every shard, and the sites of every available namespace.")
        .errors(&[409]),
    Spec::new(Operation::GetCheck, "GET", "/cluster/check", 200, Nothing)
        .access(VIEW)
        .summary("The progress and result of the latest requested comparison.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Comparison>)),
];
