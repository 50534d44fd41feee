//! The files of the web console, embedded in the binary.
//!
//! ```text
//!   assets/ ─▶ build.rs ─▶ asset(path) ─▶ mount, at /ui/ ═══▶ browser ═══▶ /api/v1
//! ```
//!
//! Invariants: the files are served as written, with no bundler and no third-party code. They hold no secret, and get all data from
//! the admin API with the rights of whoever has logged in.
//!
//! Not here: logins (`feature_security`), and the types of the API (`api`).

mod routes;

pub use routes::mount;

/// Allows only the console's own files and requests. Trusted Types make the browser refuse every string that is assigned as HTML.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

/// One file.
#[derive(Debug)]
pub struct Asset {
    /// Its path under `assets`.
    pub path: &'static str,
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// The value of `ETag`: a hash of the content, in quotes.
    pub etag: &'static str,
    /// The content.
    pub body: &'static [u8],
}

static ASSETS: &[Asset] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// The file at a path relative to the console's address. The empty path is the page itself.
#[must_use]
pub fn asset(path: &str) -> Option<&'static Asset> {
    let path = if path.is_empty() { "index.html" } else { path };
    ASSETS.iter().find(|asset| asset.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_embedded_files_are_found() {
        assert_eq!(asset("").unwrap().path, "index.html");
        for path in ["/index.html", "../Cargo.toml", "pages", "pages/"] {
            assert!(asset(path).is_none(), "{path}");
        }
    }
}
