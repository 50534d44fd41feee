//! Checks a token's signature and claims, and maps its groups to roles.

use crate::KeySet;
use crate::claims::{find, values};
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
    /// The claim with the user's name.
    pub name_claim: String,
    /// Pairs of a claim and a value. A token needs one of the listed values of each claim.
    pub required: Vec<(String, String)>,
    /// Pairs of a group and a role that it grants. The group `*` matches every token.
    pub roles: Vec<(String, String)>,
}

/// An accepted token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The claim with the user's name.
    pub name: String,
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
    #[error("the token's claim `{0}` is not as `oidc.required_claims` demands")]
    Required(String),
    #[error("the provider has not verified the token's e-mail address")]
    UnverifiedEmail,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("`oidc.roles` maps none of the token's groups to a role")]
    NoRole,
}

/// The issuer that a token names, which says whose policy must verify it.
///
/// # Errors
/// It is not a JWT, or names none.
pub fn claimed_issuer(token: &str) -> Result<String, Refusal> {
    let claims: Value = jsonwebtoken::dangerous::insecure_decode(token).map_err(|_| Refusal::Malformed)?.claims;
    claims["iss"].as_str().map(str::to_owned).ok_or_else(|| Refusal::Claim("iss".to_owned()))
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
        let text = |claim: &str| {
            let found = find(&claims, claim).and_then(Value::as_str);
            found.filter(|text| (1..=SUBJECT_BYTES_MAX).contains(&text.len())).ok_or(invalid(claim))
        };
        let name = text("sub").and_then(|_| text(&self.name_claim))?.to_owned();
        self.check_required(&claims)?;
        let roles = self.roles_of(&claims);
        if roles.is_empty() { Err(Refusal::NoRole) } else { Ok(Verified { name, roles, expires }) }
    }

    fn check_required(&self, claims: &Value) -> Result<(), Refusal> {
        let mut used = self.required.iter().map(|(claim, _)| claim).chain([&self.name_claim, &self.groups_claim]);
        // As in Kubernetes, a provider that never sends `email_verified` is believed.
        let is_unverified = !claims["email_verified"].is_null() && values(claims, "email_verified") != ["true"];
        if is_unverified && used.any(|claim| claim == "email") {
            return Err(Refusal::UnverifiedEmail);
        }
        let is_met = |claim: &String| {
            values(claims, claim).into_iter().any(|value| self.required.contains(&(claim.clone(), value)))
        };
        let unmet = self.required.iter().find(|(claim, _)| !is_met(claim));
        unmet.map_or(Ok(()), |(claim, _)| Err(Refusal::Required(claim.clone())))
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
        let groups = values(claims, &self.groups_claim);
        let granted = self.roles.iter().filter(|(group, _)| group == "*" || groups.contains(group));
        granted.map(|(_, role)| role.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}
