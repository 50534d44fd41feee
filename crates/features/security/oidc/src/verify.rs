//! Checks a token's signature and claims, and maps its groups to roles.

use crate::KeySet;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};
use serde_json::Value;
use std::collections::BTreeSet;
use stdx::WallMs;

/// How far the provider's clock may be ahead. Expiry has no leeway.
const CLOCK_SKEW_MS: u64 = 60_000;
/// The limit of OpenID Connect Core on `sub`.
const SUBJECT_BYTES_MAX: usize = 255;

/// Which tokens are accepted, and what they grant.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    /// The exact value of `iss`.
    pub issuer: String,
    /// A value that `aud` must contain.
    pub audience: String,
    /// The claim with the groups: its name, or a dotted path.
    pub groups_claim: String,
    /// Pairs of a group and a role that it grants. The group `*` matches every token.
    pub roles: Vec<(String, String)>,
}

/// An accepted token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The claim `sub`.
    pub subject: String,
    /// The roles of its groups, sorted. There is at least one.
    pub roles: Vec<String>,
    /// The claim `exp`.
    pub expires: WallMs,
}

/// Why a token is refused. No text contains a part of the token.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum Refusal {
    #[error("the token is not a JWT with an RSA, ECDSA or EdDSA signature")]
    Malformed,
    #[error("the token's key is not one of the provider's")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token has no valid claim `{0}`")]
    Claim(String),
    #[error("the token's issuer is not `oidc.issuer`")]
    Issuer,
    #[error("the token's audience is not `oidc.audience`")]
    Audience,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("`oidc.roles` maps none of the token's groups to a role")]
    NoRole,
}

impl Policy {
    /// Verifies a token at the time `now`.
    ///
    /// # Errors
    /// Why it is refused. After [`Refusal::UnknownKey`], a newer key set may accept it.
    pub fn verify(&self, token: &str, keys: &KeySet, now: WallMs) -> Result<Verified, Refusal> {
        let claims = self.signed_claims(token, keys)?;
        let invalid = |name: &str| Refusal::Claim(name.to_owned());
        let time = |name: &str| claims[name].as_f64().map(|seconds| (seconds * 1000.0) as u64).ok_or(invalid(name));
        // The library also accepts a list of issuers.
        if claims["iss"] != self.issuer.as_str() {
            return Err(Refusal::Issuer);
        }
        let expires = WallMs(time("exp")?);
        if expires <= now {
            return Err(Refusal::Expired);
        }
        if !claims["nbf"].is_null() && time("nbf")? > now.0 + CLOCK_SKEW_MS {
            return Err(Refusal::NotYetValid);
        }
        let subject = claims["sub"].as_str().filter(|subject| (1..=SUBJECT_BYTES_MAX).contains(&subject.len()));
        let subject = subject.ok_or(invalid("sub"))?.to_owned();
        let roles = self.roles_of(&claims);
        if roles.is_empty() { Err(Refusal::NoRole) } else { Ok(Verified { subject, roles, expires }) }
    }

    fn signed_claims(&self, token: &str, keys: &KeySet) -> Result<Value, Refusal> {
        crate::crypto::install();
        let header = jsonwebtoken::decode_header(token).map_err(|_| Refusal::Malformed)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(Refusal::Malformed);
        }
        let mut validation = Validation::new(header.alg);
        // Times are checked against the caller's clock.
        validation.validate_exp = false;
        validation.set_required_spec_claims(&["iss", "aud"]);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[&self.audience]);
        let mut refusal = Refusal::UnknownKey;
        for key in keys.candidates(header.kid.as_deref(), header.alg) {
            match jsonwebtoken::decode::<Value>(token, key, &validation).map_err(|error| error.into_kind()) {
                Ok(decoded) => return Ok(decoded.claims),
                // Without a key ID, the signature may be that of a key that has not been fetched yet.
                Err(ErrorKind::InvalidSignature) if header.kid.is_none() => {}
                Err(ErrorKind::InvalidSignature) => refusal = Refusal::Signature,
                Err(ErrorKind::InvalidIssuer) => return Err(Refusal::Issuer),
                Err(ErrorKind::InvalidAudience) => return Err(Refusal::Audience),
                Err(ErrorKind::MissingRequiredClaim(name)) => return Err(Refusal::Claim(name)),
                Err(_) => return Err(Refusal::Malformed),
            }
        }
        Err(refusal)
    }

    fn roles_of(&self, claims: &Value) -> Vec<String> {
        // A claim's name may be a URL, which has dots of its own.
        let nested = || self.groups_claim.split('.').fold(claims, |value, name| &value[name]);
        let groups: Vec<&str> = match claims.get(&self.groups_claim).unwrap_or_else(nested) {
            Value::Array(groups) => groups.iter().filter_map(Value::as_str).collect(),
            // OAuth defines `scope` as a list with spaces. Other strings are one group, whose name may have spaces.
            Value::String(scopes) if matches!(&*self.groups_claim, "scope" | "scp") => scopes.split(' ').collect(),
            Value::String(group) => vec![group],
            _ => Vec::new(),
        };
        let granted = self.roles.iter().filter(|(group, _)| group == "*" || groups.contains(&group.as_str()));
        granted.map(|(_, role)| role.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}
