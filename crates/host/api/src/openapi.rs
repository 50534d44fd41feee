//! The OpenAPI 3.1 description, generated from the table of operations and the types of their bodies.

use crate::operation::{Body, NAME, PREFIX, Spec, specs};
use crate::{Access, Destroys, ErrorBody};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

/// Any request can meet the Host and Origin guard, or a node that is waiting for its peers.
const COMMON_ERRORS: &[u16] = &[403, 503];
const LOGIN_ERRORS: &[u16] = &[401, 429];
const BODY_ERRORS: &[u16] = &[400, 408, 413, 415];

/// The description.
#[must_use]
pub fn openapi() -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = "/components/schemas".into());
    // A field with a default is optional in a request, and always present in a response.
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut responses = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for spec in specs() {
        paths[format!("{PREFIX}{}", spec.path)][spec.method.to_lowercase()] =
            operation(spec, &mut requests, &mut responses);
    }
    let mut schemas = responses.take_definitions(true);
    schemas.extend(requests.take_definitions(true));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Polder admin API", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "security": [{ "basic": [] }, { "bearer": [] }, { "certificate": [] }],
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "basic": { "type": "http", "scheme": "basic", "description": "A user and password." },
                "bearer": { "type": "http", "scheme": "bearer", "description": "An API token, or a JWT." },
                "certificate": { "type": "mutualTLS", "description": "The common name is the user." },
            },
        },
    })
}

fn operation(spec: &Spec, requests: &mut SchemaGenerator, responses: &mut SchemaGenerator) -> Value {
    let mut described = json!({ "operationId": format!("{:?}", spec.operation), "summary": spec.summary });
    if spec.access == Access::Public {
        described["security"] = json!([]);
    }
    if let Some(right) = spec.access.right() {
        described["x-polder-right"] = json!(right);
    }
    if spec.operation.is_for_tenants() {
        described["x-polder-tenants"] = json!(true);
    }
    if let Destroys::Data { preview, commands } = spec.destroys {
        described["x-polder-destroys"] = json!({ "preview": format!("{preview:?}"), "commands": commands });
    }
    if spec.path.ends_with(NAME) {
        let schema = json!({ "type": "string", "minLength": 1 });
        described["parameters"] = json!([{ "name": "name", "in": "path", "required": true, "schema": schema }]);
    }
    if spec.operation == crate::Operation::RunRedisCommands {
        described["parameters"] = data_headers();
    }
    if let Some(schema) = spec.query {
        let in_path = described["parameters"].as_array().cloned().unwrap_or_default();
        described["parameters"] = in_path.into_iter().chain(query_parameters(schema(requests).into())).collect();
    }
    if let Some(schema) = spec.request {
        described["requestBody"] = json!({ "required": true, "content": json_content(schema(requests).into()) });
    }
    if spec.operation == crate::Operation::LoadRestorePart {
        let schema = json!({ "type": "string", "format": "binary" });
        described["requestBody"] =
            json!({ "required": true, "content": { "application/octet-stream": { "schema": schema } } });
    }
    let mut success = json!({ "description": "Success." });
    match spec.response {
        Body::Empty => {}
        Body::Json(schema) => success["content"] = json_content(schema(responses).into()),
        Body::Object => success["content"] = json_content(json!({ "type": "object" })),
        Body::Text => success["content"] = json!({ "text/plain": { "schema": { "type": "string" } } }),
    }
    described["responses"][spec.status.to_string()] = success;
    let content = json_content(responses.subschema_for::<ErrorBody>().into());
    let body_errors = if spec.request.is_some() { BODY_ERRORS } else { &[] };
    let login_errors = if spec.access == Access::Public { &[] } else { LOGIN_ERRORS };
    for status in [COMMON_ERRORS, login_errors, body_errors, spec.errors].concat() {
        described["responses"][status.to_string()] =
            json!({ "description": "Failure: see `error.code`.", "content": content });
    }
    described
}

fn data_headers() -> Value {
    let headers = [
        (crate::IDEMPOTENCY_KEY_HEADER, "Makes the request run at most once. A repeat gets the stored response."),
        (
            crate::IDEMPOTENCY_SCOPE_HEADER,
            "Where that key is recorded: `cluster`, or `site` in an available namespace.",
        ),
        (crate::CONSISTENCY_HEADER, "The level of reads: `linearizable`, `session`, `bounded:MS` or `eventual`."),
        (crate::CONSISTENCY_TOKEN_HEADER, "The consistency token of an earlier response."),
    ];
    let parameter =
        |(name, about)| json!({ "name": name, "in": "header", "description": about, "schema": { "type": "string" } });
    headers.into_iter().map(parameter).collect()
}

fn query_parameters(object: Value) -> Vec<Value> {
    let parameter = |(name, field): (&String, &Value)| {
        // A parameter is left out instead of being null.
        let schema = field["anyOf"].get(0).cloned().unwrap_or_else(|| json!({ "type": "string" }));
        json!({ "name": name, "in": "query", "description": field["description"], "schema": schema })
    };
    object["properties"].as_object().into_iter().flatten().map(parameter).collect()
}

fn json_content(schema: Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reference_resolves() {
        let description = openapi();
        let text = description.to_string();
        let references: Vec<_> =
            text.split(r##""$ref":"#"##).skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
        assert!(references.len() > specs().count());
        for pointer in references {
            assert!(description.pointer(pointer).is_some(), "{pointer}");
        }
    }

    #[test]
    fn the_manual_lists_every_operation_and_error_code() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/http-api.md"))
                .unwrap();
        for spec in specs() {
            assert!(
                manual.contains(&format!("| `{} {}` | {} |", spec.method, spec.path, spec.status)),
                "{}",
                spec.path
            );
        }
        for variant in openapi()["components"]["schemas"]["ErrorCode"]["oneOf"].as_array().unwrap() {
            let name = variant["const"].as_str().unwrap();
            let error = crate::Error::new(serde_json::from_value(name.into()).unwrap(), "");
            let row =
                format!("| {} | `{name}` | {} |", error.code.status(), if error.retryable { "yes" } else { "no" });
            assert!(manual.contains(&row), "{row}");
        }
    }
}
