//! Serves the console's files. They hold no data, so they need no login.

use axum::Router;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;

/// The files' names carry no version, so a browser must revalidate them to notice an upgrade.
const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, crate::CONTENT_SECURITY_POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-cache"),
];

/// Adds the routes, outside the layers that `app` has so far. Merging routers would replace the fallback, and lose its check of rights.
pub fn mount(app: Router) -> Router {
    // Relative, so that it works behind a proxy that adds a prefix.
    let redirect = || async { Redirect::temporary("ui/") };
    app.route("/", get(redirect)).route("/ui", get(redirect)).route("/ui/", get(file)).route("/ui/{*path}", get(file))
}

async fn file(uri: Uri, headers: HeaderMap) -> Response {
    let Some(asset) = uri.path().strip_prefix("/ui/").and_then(crate::asset) else {
        return (StatusCode::NOT_FOUND, HEADERS, "the console has no such file\n").into_response();
    };
    let cached = headers.get(header::IF_NONE_MATCH).and_then(|value| value.to_str().ok());
    let etag = [(header::ETAG, asset.etag)];
    if cached.is_some_and(|tags| tags.contains(asset.etag)) {
        return (StatusCode::NOT_MODIFIED, HEADERS, etag).into_response();
    }
    (HEADERS, etag, [(header::CONTENT_TYPE, asset.content_type)], asset.body).into_response()
}
