//! RSA signatures are tested end to end, with a real provider.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use stdx::WallMs;

const NOW: WallMs = WallMs(1_000_000);

fn policy() -> Policy {
    let roles = [("ops", "operator"), ("Site Admins", "admin"), ("ops", "viewer")];
    Policy {
        issuer: "https://id.example".into(),
        audience: "polder".into(),
        groups_claim: "groups".into(),
        name_claim: "sub".into(),
        required: Vec::new(),
        roles: roles.map(|(group, role)| (group.into(), role.into())).into(),
    }
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn keys() -> KeySet {
    let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(pair(1).public_key())});
    let secret = json!({"kty": "oct", "kid": "secret", "k": "c2VjcmV0"});
    KeySet::parse(&json!({"keys": [{"kty": "later"}, secret, key]}).to_string()).unwrap()
}

/// Valid claims with some replaced; `null` removes one.
fn claims(changes: Value) -> Value {
    let mut all = json!({"iss": "https://id.example", "aud": "polder", "sub": "ann", "exp": 2000, "groups": ["ops"]});
    let fields = all.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    all
}

fn token<S: AsRef<[u8]>>(header: Value, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let message = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

fn verify(policy: &Policy, changes: Value) -> Result<Verified, Refusal> {
    policy.verify(&token(json!({"alg": "EdDSA", "kid": "one"}), &claims(changes), |m| pair(1).sign(m)), &keys(), NOW)
}

#[test]
fn a_valid_token_gets_the_roles_of_its_groups() {
    let roles = vec!["operator".to_owned(), "viewer".to_owned()];
    let expected = Verified { name: "ann".into(), roles, expires: WallMs(2_000_000) };
    for changes in [json!({}), json!({"aud": ["other", "polder"]}), json!({"nbf": 1059}), json!({"exp": 2000.0})] {
        assert_eq!(verify(&policy(), changes), Ok(expected.clone()));
    }
}

#[test]
fn every_claim_is_checked() {
    let claim = |name: &str| Refusal::Claim(name.into());
    for (changes, refusal) in [
        (json!({"iss": "https://id.example/"}), Refusal::Issuer),
        (json!({"iss": ["https://id.example"]}), Refusal::Issuer),
        (json!({"iss": null}), claim("iss")),
        (json!({"aud": "other"}), Refusal::Audience),
        (json!({"aud": []}), Refusal::Audience),
        (json!({"aud": null}), claim("aud")),
        (json!({"aud": 7}), claim("aud")),
        (json!({"exp": 1000}), Refusal::Expired),
        (json!({"exp": null}), claim("exp")),
        (json!({"nbf": 1061}), Refusal::NotYetValid),
        (json!({"sub": ""}), claim("sub")),
        (json!({"sub": null}), claim("sub")),
        (json!({"groups": ["admin"]}), Refusal::NoRole),
        (json!({"groups": "not ops"}), Refusal::NoRole),
        (json!({"groups": null}), Refusal::NoRole),
    ] {
        assert_eq!(verify(&policy(), changes.clone()), Err(refusal), "{changes}");
    }
}

#[test]
fn groups_are_found_where_providers_put_them() {
    for (claim, changes) in [
        ("groups", json!({"groups": "Site Admins"})),
        ("realm_access.roles", json!({"realm_access": {"roles": ["Site Admins"]}})),
        ("kubernetes.io.namespace", json!({"kubernetes.io": {"namespace": "Site Admins"}, "kubernetes": {}})),
        ("resource_access.db.example.roles", json!({"resource_access": {"db.example": {"roles": ["Site Admins"]}}})),
        ("https://id.example/groups", json!({"https://id.example/groups": ["Site Admins", 7]})),
    ] {
        assert_eq!(verify(&Policy { groups_claim: claim.into(), ..policy() }, changes).unwrap().roles, ["admin"]);
    }
    let by_scope = Policy { groups_claim: "scope".into(), ..policy() };
    assert_eq!(verify(&by_scope, json!({"scope": "openid ops"})).unwrap().roles, ["operator", "viewer"]);
    let everyone = Policy { roles: vec![("*".into(), "viewer".into())], ..policy() };
    assert_eq!(verify(&everyone, json!({"groups": null})).unwrap().roles, ["viewer"]);
}

#[test]
fn an_address_counts_unless_it_is_unverified() {
    let by_name = Policy { name_claim: "email".into(), ..policy() };
    let by_group = Policy { groups_claim: "email".into(), roles: vec![("a@b".into(), "admin".into())], ..policy() };
    for (verified, counts) in [
        (json!(true), true),
        (json!("true"), true),
        (json!(null), true),
        (json!(false), false),
        (json!("false"), false),
    ] {
        let changes = json!({"email": "a@b", "email_verified": verified});
        let expected = |name: &str| if counts { Ok(name.to_owned()) } else { Err(Refusal::UnverifiedEmail) };
        assert_eq!(verify(&by_name, changes.clone()).map(|user| user.name), expected("a@b"));
        assert_eq!(verify(&by_group, changes.clone()).map(|user| user.name), expected("ann"));
        assert!(verify(&policy(), changes).is_ok());
    }
    assert_eq!(verify(&by_name, json!({})), Err(Refusal::Claim("email".into())));
}

#[test]
fn each_required_claim_needs_one_of_its_values() {
    let required = [("hd", "a.example"), ("hd", "b.example"), ("amr", "mfa")].map(|(c, v)| (c.into(), v.into())).into();
    let policy = Policy { required, ..policy() };
    assert!(verify(&policy, json!({"hd": "b.example", "amr": ["pwd", "mfa"]})).is_ok());
    assert_eq!(verify(&policy, json!({"hd": "mfa", "amr": ["mfa"]})), Err(Refusal::Required("hd".into())));
    assert_eq!(verify(&policy, json!({"hd": "a.example"})), Err(Refusal::Required("amr".into())));
}

#[test]
fn only_the_providers_public_keys_verify() {
    let valid = claims(json!({}));
    let by = |seed, header| token(header, &valid, |message| pair(seed).sign(message));
    let hmac = |message: &[u8]| ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"secret"), message);
    let own_key = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair(2).public_key())});
    for (token, refusal) in [
        (token(json!({"alg": "none"}), &valid, |_| b""), Refusal::Malformed),
        (token(json!({"alg": "HS256", "kid": "secret"}), &valid, hmac), Refusal::Malformed),
        (by(2, json!({"alg": "EdDSA", "kid": "one"})), Refusal::Signature),
        (by(2, json!({"alg": "EdDSA", "jwk": own_key})), Refusal::UnknownKey),
        (by(1, json!({"alg": "EdDSA", "kid": "two"})), Refusal::UnknownKey),
        (by(1, json!({"alg": "ES256", "kid": "one"})), Refusal::UnknownKey),
        (by(1, json!({"alg": "EdDSA", "kid": "one", "crit": ["later"], "later": 1})), Refusal::Malformed),
        ("eyJ.a.b".to_owned(), Refusal::Malformed),
    ] {
        assert_eq!(policy().verify(&token, &keys(), NOW), Err(refusal), "{token}");
    }
    assert!(policy().verify(&by(1, json!({"alg": "EdDSA"})), &keys(), NOW).is_ok());
}

#[test]
fn ecdsa_signatures_verify() {
    let (curve, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(curve, pkcs8.as_ref(), &random).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let key = json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "x": BASE64.encode(x), "y": BASE64.encode(y)});
    let keys = KeySet::parse(&json!({"keys": [key]}).to_string()).unwrap();
    let token = token(json!({"alg": "ES256"}), &claims(json!({})), |message| pair.sign(&random, message).unwrap());
    assert_eq!(policy().verify(&token, &keys, NOW).unwrap().name, "ann");
}

#[test]
fn the_discovery_document_must_name_the_issuer_and_a_trusted_url() {
    let read = |issuer: &str, url: &str| {
        keys_url("https://id.example", &json!({"issuer": issuer, "jwks_uri": url}).to_string())
    };
    assert_eq!(read("https://id.example", "https://keys.example/k").unwrap(), "https://keys.example/k");
    assert!(matches!(read("https://id.example/", "https://keys.example"), Err(InvalidDocument::OtherIssuer(_))));
    assert!(matches!(read("https://id.example", "http://keys.example"), Err(InvalidDocument::InsecureUrl(_))));
    assert_eq!(keys_url("https://id.example", "<html>"), Err(InvalidDocument::Missing("issuer")));
    assert_eq!(KeySet::parse(r#"{"keys": []}"#).unwrap_err(), InvalidDocument::NoKeys);
    for url in ["http://localhost:9000/a", "http://127.0.0.1", "http://[::1]:80/", "http://[::1]", "https://id.example"]
    {
        assert!(is_trusted_url(url), "{url}");
    }
    for url in
        ["http://localhost.example", "http://localhost:80@id.example", "id.example", "https://", "ftp://localhost"]
    {
        assert!(!is_trusted_url(url), "{url}");
    }
}
