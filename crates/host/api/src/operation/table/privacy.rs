//! Personal data and the audit log.

use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::destroys::data;
use crate::operation::{Body, Operation, Spec};
use crate::{Access, Right};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::GetPrivacyPolicy, "GET", "/privacy", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Audit))
        .summary("The privacy rules, retention rules and legal holds.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>)),
    Spec::new(Operation::GetPrivacyReport, "GET", "/privacy/report", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Audit))
        .summary("Which personal data is where, and for how long.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyReport>))
        .errors(&[409]),
    Spec::new(Operation::AddPrivacyRule, "POST", "/privacy/rules", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Adds a rule that maps keys to data subjects.")
        .request(SchemaGenerator::subschema_for::<crate::AddPrivacyRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
        .errors(&[404, 409]),
    Spec::new(Operation::PreviewPrivacyRule, "POST", "/privacy/rules/preview", 200, Nothing)
        .for_tenants()
        .read_only()
        .summary("The keys and subjects that a privacy rule would match. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::AddPrivacyRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Reach>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemovePrivacyRule, "DELETE", "/privacy/rules/{name}", 204, Settings)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the privacy rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(
        Operation::SetRetention,
        "POST",
        "/privacy/retention",
        200,
        data(Operation::PreviewRetention, &["privacy retention set"]),
    )
    .for_tenants()
    .access(Access::Guarded(Right::Admin))
    .summary("Limits the life of the keys that match a pattern.")
    .request(SchemaGenerator::subschema_for::<crate::SetRetention>)
    .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
    .errors(&[404, 409]),
    Spec::new(Operation::PreviewRetention, "POST", "/privacy/retention/preview", 200, Nothing)
        .for_tenants()
        .read_only()
        .summary("The keys whose life a retention rule would limit. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::SetRetention>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Reach>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemoveRetention, "DELETE", "/privacy/retention/{name}", 204, Settings)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the retention rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::AddLegalHold, "POST", "/privacy/holds", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Blocks the erasure of a data subject.")
        .request(SchemaGenerator::subschema_for::<crate::AddLegalHold>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::PrivacyPolicy>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemoveLegalHold, "DELETE", "/privacy/holds/{name}", 204, Settings)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the legal hold with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::TagKey, "POST", "/privacy/tags", 200, Settings)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("Assigns a key to a data subject, or takes that back.")
        .request(SchemaGenerator::subschema_for::<crate::TagKey>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::TagResult>))
        .errors(&[404, 409]),
    Spec::new(Operation::FindSubject, "POST", "/privacy/find", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("A page of a data subject's keys and sessions without their values, and its legal holds.")
        .request(SchemaGenerator::subschema_for::<crate::ExportSubject>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SubjectListing>))
        .errors(&[404, 409]),
    Spec::new(Operation::ExportSubject, "POST", "/privacy/export", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Admin))
        .summary("A page of a data subject's keys and sessions.")
        .request(SchemaGenerator::subschema_for::<crate::ExportSubject>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::SubjectPage>))
        .errors(&[404, 409]),
    Spec::new(
        Operation::EraseSubjects,
        "POST",
        "/privacy/erasures",
        201,
        data(Operation::PreviewErasure, &["privacy erase"]),
    )
    .for_tenants()
    .access(Access::Guarded(Right::Admin))
    .summary("Begins to erase data subjects.")
    .request(SchemaGenerator::subschema_for::<crate::EraseSubjects>)
    .response(Body::Json(SchemaGenerator::subschema_for::<crate::ErasureList>))
    .errors(&[404, 409]),
    Spec::new(Operation::PreviewErasure, "POST", "/privacy/erasures/preview", 200, Nothing)
        .for_tenants()
        .summary("The keys and sessions that an erasure would delete. Only an audit record is written.")
        .request(SchemaGenerator::subschema_for::<crate::EraseSubjects>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::Reach>))
        .errors(&[404, 409]),
    Spec::new(Operation::QueryErasures, "POST", "/privacy/erasures/query", 200, Nothing)
        .for_tenants()
        .read_only()
        .access(Access::Guarded(Right::Audit))
        .summary("Lists erasures, with their progress or their certificates.")
        .request(SchemaGenerator::subschema_for::<crate::ErasureQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ErasureList>))
        .errors(&[409]),
    Spec::new(Operation::GetAuditPolicy, "GET", "/audit", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Audit))
        .summary("What the audit log records and keeps.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPolicy>)),
    Spec::new(
        Operation::UpdateAuditPolicy,
        "PATCH",
        "/audit",
        200,
        data(Operation::PreviewAuditPolicy, &["audit retention"]),
    )
    .access(Access::Guarded(Right::Admin))
    .summary("Turns the audit log on or off, or changes its retention.")
    .request(SchemaGenerator::subschema_for::<crate::UpdateAuditPolicy>)
    .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPolicy>))
    .errors(&[409]),
    Spec::new(Operation::PreviewAuditPolicy, "POST", "/audit/preview", 200, Nothing)
        .read_only()
        .summary("The records that a change of the audit log's retention would remove. Nothing is changed.")
        .request(SchemaGenerator::subschema_for::<crate::UpdateAuditPolicy>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditRemoval>))
        .errors(&[409, 500]),
    Spec::new(Operation::AddAuditRule, "POST", "/audit/rules", 201, Nothing)
        .access(Access::Guarded(Right::Admin))
        .summary("Adds an audit rule and turns the log on. Answers when every reachable node applies it.")
        .request(SchemaGenerator::subschema_for::<crate::CreateAuditRule>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditRule>))
        .errors(&[404, 409]),
    Spec::new(Operation::RemoveAuditRule, "DELETE", "/audit/rules/{name}", 204, Settings)
        .access(Access::Guarded(Right::Admin))
        .summary("Removes the audit rule with this ID.")
        .errors(&[404, 409]),
    Spec::new(Operation::QueryAudit, "POST", "/audit/query", 200, Nothing)
        .for_tenants()
        .read_only()
        .access(Access::Guarded(Right::Audit))
        .summary("A page of the audit log.")
        .request(SchemaGenerator::subschema_for::<crate::AuditQuery>)
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditPage>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetAuditCheckpoint, "GET", "/audit/checkpoint", 200, Nothing)
        .access(Access::Guarded(Right::Audit))
        .summary("A signed checkpoint of the audit log, as of now.")
        .response(Body::Json(SchemaGenerator::subschema_for::<audit::Checkpoint>))
        .errors(&[409, 500]),
    Spec::new(Operation::GetAuditKey, "GET", "/audit/key", 200, Nothing)
        .for_tenants()
        .access(Access::Guarded(Right::Audit))
        .summary("The public key that verifies checkpoints.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::AuditKey>))
        .errors(&[409, 500]),
];
