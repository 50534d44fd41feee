//! What the admin API's handlers share: their caller, their audit records, and the table in which features register them.
//!
//! Not here: HTTP connections and routing (`port_http`), and the operations and their bodies (`api`).

pub mod access;
pub mod admission;
pub mod audience;
pub mod cookies;
pub mod handlers;
mod readiness;
pub mod recording;
mod routes;
mod scope;

pub use readiness::{has_majority, obstacle, process_reasons, reaches, unready_reasons};
pub use routes::{Request, Route, Routes, RoutesWith};
pub use scope::Scope;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use serde::Serialize;

/// The status with a number from the API's tables.
pub fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).expect("the API's tables hold valid statuses")
}

/// A response with a JSON body.
pub fn json(body: &impl Serialize) -> Response {
    encoded_json(serde_json::to_vec(body).expect("numbers, strings and lists always have a JSON form").into())
}

/// A response with a body that is JSON already.
pub fn encoded_json(body: Bytes) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Names for a finding, escaped: `a, b, c and 4 more`.
pub fn listed(names: &[impl AsRef<str>]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown: Vec<_> = names.iter().take(SHOWN_MAX).map(|name| stdx::escape(name.as_ref()).to_string()).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
