//! API tokens: long random secrets that stand for a user. Only their SHA-256 is stored.
//!
//! ```text
//!   shown once:  polder_api_<id: 16 hex digits>_<secret: 64 hex digits>
//!   stored rule: token=<id>:<SHA-256 of all the above>:<created ms>:<expires ms, or 0>:<label>
//! ```
//!
//! The identifier of a confined token is followed by its namespaces (`confinement.rs`).

use crate::confinement::{self, confined_credential};
use crate::password::Digest;
use crate::rules::InvalidRule;
use crate::tenant::Tenant;
use stdx::WallMs;

/// The start of every API token.
pub const API_TOKEN_PREFIX: &str = "polder_api_";
/// The random bytes that a new token needs.
pub const API_TOKEN_RANDOM_BYTES: usize = ID_BYTES + 32;

const ID_BYTES: usize = 8;
const LABEL_BYTES_MAX: usize = 64;

/// What is stored of an API token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiToken {
    /// Its public identifier.
    pub id: String,
    /// What it is for; may be empty.
    pub label: String,
    /// When it was created.
    pub created: WallMs,
    /// When it expires.
    pub expires: Option<WallMs>,
    /// The namespaces of the tenant's admin who issued it, beyond which it gives nothing.
    pub tenant: Option<Tenant>,
    digest: Digest,
}

fn is_id(id: &str) -> bool {
    id.len() == 2 * ID_BYTES && id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

fn check_label(label: &str) -> Result<String, InvalidRule> {
    let is_valid = label.len() <= LABEL_BYTES_MAX && label.bytes().all(|b| b.is_ascii_graphic());
    if is_valid { Ok(label.to_owned()) } else { Err(InvalidRule::TokenLabel) }
}

impl ApiToken {
    /// Makes a token. Returns what is stored, and the text to show once.
    ///
    /// # Errors
    /// The label is invalid.
    pub fn issue(
        random: &[u8; API_TOKEN_RANDOM_BYTES],
        label: &str,
        created: WallMs,
        expires: Option<WallMs>,
    ) -> Result<(ApiToken, String), InvalidRule> {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let id = hex(&random[..ID_BYTES]);
        let text = format!("{API_TOKEN_PREFIX}{id}_{}", hex(&random[ID_BYTES..]));
        Ok((
            ApiToken {
                id,
                label: check_label(label)?,
                created,
                expires,
                tenant: None,
                digest: Digest::of(text.as_bytes()),
            },
            text,
        ))
    }

    /// The identifier in a secret that has the form of a token.
    #[must_use]
    pub fn id_in(secret: &[u8]) -> Option<&str> {
        let (id, _) = str::from_utf8(secret).ok()?.strip_prefix(API_TOKEN_PREFIX)?.split_once('_')?;
        is_id(id).then_some(id)
    }

    pub(crate) fn matches(&self, secret: &[u8]) -> bool {
        self.digest.matches(&Digest::of(secret))
    }

    /// The rule that adds it to a user.
    #[must_use]
    pub fn rule(&self) -> String {
        let ApiToken { id, label, created, expires, tenant, digest } = self;
        let id = confined_credential(id, tenant.as_ref());
        format!("token={id}:{digest}:{}:{}:{label}", created.0, expires.map_or(0, |at| at.0))
    }

    /// Reads what follows `token=`.
    pub(crate) fn parse(value: &[u8]) -> Option<ApiToken> {
        let mut fields = str::from_utf8(value).ok()?.splitn(5, ':');
        let (id, tenant) = confinement::split(fields.next()?).filter(|(id, _)| is_id(id))?;
        Some(ApiToken {
            id: id.to_owned(),
            tenant,
            digest: Digest::parse(fields.next()?.as_bytes())?,
            created: WallMs(fields.next()?.parse().ok()?),
            expires: Some(WallMs(fields.next()?.parse().ok()?)).filter(|at| at.0 > 0),
            label: check_label(fields.next()?).ok()?,
        })
    }
}
