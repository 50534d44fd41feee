//! What the errors of `object_store`'s backends mean.

use super::Destination;
use backup::StoreError;
use object_store::Error::{
    self, AlreadyExists, NotFound, NotImplemented, PermissionDenied, Precondition, Unauthenticated,
};
use std::io;
use stdx::escape;

/// The stores' error codes that no retry overcomes, and their remedies.
const REFUSALS: [(&str, &str); 14] = [
    ("NoSuchBucket", "the bucket does not exist"),
    ("InvalidAccessKeyId", "the store does not know the access key"),
    ("SignatureDoesNotMatch", "the secret key is wrong"),
    ("AccessDenied", "access is denied; backups need to get, put, list and delete objects"),
    ("AuthorizationHeaderMalformed", "the bucket is in another region; add region=NAME to the URL"),
    ("PermanentRedirect", "the bucket is in another region; add region=NAME to the URL"),
    ("ContainerNotFound", "the container does not exist"),
    ("AuthenticationFailed", "the store does not accept the account's key or token"),
    ("AuthorizationPermissionMismatch", "access is denied; backups need to read, write, list and delete blobs"),
    ("BlobImmutableDueToPolicy", "the container's immutability policy forbids it; use version-level immutability"),
    ("BlobImmutableDueToLegalHold", "a legal hold on the container forbids it"),
    ("ContainerBeingDeleted", "the container is being deleted"),
    ("ContainerDisabled", "the container is disabled"),
    ("MissingContentMD5", NEEDS_CHECKSUM),
];
const NEEDS_CHECKSUM: &str = "the bucket demands checksums, as Object Lock does; add checksum=true to the URL";
/// The same for refusals that have no code of their own, by a part of their text.
const HINTS: [(&str, &str); 2] = [
    ("with Object Lock parameters", NEEDS_CHECKSUM),
    (
        "501 Not Implemented",
        "the store does not implement this request; if it lacks conditional writes, add conditional_writes=false to the URL",
    ),
];
/// The codes for an object in an archive tier. S3 sends its own with 403, and Azure with 409.
const ARCHIVED: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
/// Parts of the texts with which stores and identity services turn credentials down. The library keeps only some statuses.
const CREDENTIALS: [&str; 8] = [
    "ExpiredToken",
    "InvalidToken",
    "TokenRefreshRequired",
    "InvalidIdentityToken",
    "invalid_grant",
    "invalid_client",
    "401 Unauthorized",
    "403 Forbidden",
];

/// The failure of a request for the object or folder `name`, other than a conditional creation.
pub(super) fn explain(place: &Destination, name: &str, error: &Error) -> StoreError {
    let (text, is_folder) = (error.to_string(), place.provider().is_none());
    let tagged = |tag: &str| Some(text.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
    if tagged("Code").is_some_and(|code| ARCHIVED.contains(&code)) {
        return StoreError::Archived(name.to_owned());
    }
    if let Some((_, why)) = REFUSALS.iter().find(|(code, _)| tagged("Code") == Some(*code)) {
        return StoreError::Refused(format!("{place}: {why}"));
    }
    if let Some((_, why)) = HINTS.iter().find(|(sign, _)| !is_folder && text.contains(sign)) {
        return StoreError::Refused(format!("{place}: {why}"));
    }
    let cause = match tagged("Code") {
        Some(code) => format!("{code}: {}", tagged("Message").unwrap_or_default()),
        None => causes(error).last().map_or_else(String::new, ToString::to_string),
    };
    let why = format!("{place}: {}", escape(&cause.trim().chars().take(300).collect::<String>()));
    match error {
        NotFound { .. } => StoreError::NotFound(name.to_owned()),
        PermissionDenied { .. } | Unauthenticated { .. } | NotImplemented { .. } => StoreError::Refused(why),
        _ if !is_folder && CREDENTIALS.iter().any(|sign| text.contains(sign)) => StoreError::Credentials(why),
        _ => match io_cause(error).filter(|_| is_folder) {
            Some(error) => place.io_error(error),
            None => StoreError::Unavailable(why),
        },
    }
}

/// The failure of a conditional creation. Only there does a conflict mean that the object exists.
pub(super) fn explain_create(place: &Destination, name: &str, error: &Error) -> StoreError {
    let is_conflict = matches!(error, AlreadyExists { .. } | Precondition { .. });
    match explain(place, name, error) {
        StoreError::Archived(name) => StoreError::Exists(name),
        refused @ StoreError::Refused(_) if place.provider().is_some() => refused,
        _ if is_conflict => StoreError::Exists(name.to_owned()),
        other => other,
    }
}

fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &(dyn std::error::Error + 'static)), |error| error.source())
}

pub(super) fn io_cause(error: &Error) -> Option<&io::Error> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_means_that_the_object_exists_only_when_it_is_created() {
        let place = Destination::parse("az://container").unwrap();
        let conflict = |code| AlreadyExists { path: "a".into(), source: format!("<Code>{code}</Code>").into() };
        assert_eq!(explain(&place, "a", &conflict("BlobArchived")), StoreError::Archived("a".into()));
        assert!(matches!(explain(&place, "a", &conflict("Other")), StoreError::Unavailable(_)));
        for code in ["BlobAlreadyExists", "BlobArchived"] {
            assert_eq!(explain_create(&place, "a", &conflict(code)), StoreError::Exists("a".into()));
        }
        assert!(matches!(explain_create(&place, "a", &conflict("ContainerDisabled")), StoreError::Refused(_)));
    }

    #[test]
    fn rejected_credentials_are_no_outage() {
        let place = Destination::parse("s3://bucket").unwrap();
        let explained = |text: &str| explain(&place, "a", &Error::Generic { store: "S3", source: text.into() });
        for text in ["400 Bad Request: <Code>ExpiredToken</Code>", "403 Forbidden", r#"{"error":"invalid_grant"}"#] {
            assert!(matches!(explained(text), StoreError::Credentials(_)), "{text}");
        }
        assert!(matches!(explained("503 Service Unavailable"), StoreError::Unavailable(_)));
    }
}
