//! The certificate of an erasure. Its Ed25519 signature is over the line `polder-erasure-certificate-v1`, followed by the statement
//! as JSON with sorted keys and without white space.

use audit::{PublicKey, Signature, Signer, Time, is_signed};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// No erasure covers these.
pub(crate) const NEVER_COVERED: [&str; 6] = [
    "Data that no rule, tag or session assigned to the subject, such as copies in other keys.",
    "Data that was written after the subject's keys were deleted.",
    "Exports, snapshot files, copies of data directories, and whatever clients have read.",
    "Key names in audit records, if no rule matched them when they were recorded.",
    "The disks of nodes that are not listed here.",
    "Blocks that a file system has freed and not yet overwritten, and the memory of running processes.",
];

/// A cluster's signed statement that it has erased a subject.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ErasureCertificate")]
pub struct Certificate {
    /// What is certified.
    pub statement: Statement,
    /// The signature, by the key of the cluster's audit log.
    pub signature: Signature,
}

/// What a certificate says.
// The fields are in alphabetical order, because they are signed in this order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ErasureStatement")]
pub struct Statement {
    /// When the erasure ended.
    pub completed: Time,
    /// Where the subject's data is gone.
    pub covered: Vec<String>,
    /// The keys and sessions that were deleted, at least.
    pub deleted: u64,
    /// The number of the erasure.
    pub erasure: u64,
    /// The namespace to which the erasure was limited; absent for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The nodes that have purged their files: all that store data.
    pub nodes: Vec<u64>,
    /// Where some of the subject's data may be left.
    pub not_covered: Vec<String>,
    /// The cluster's name, a slash, and the first 16 digits of its public key.
    pub origin: String,
    /// The subject's keyed pseudonym.
    pub pseudonym: String,
    /// When the erasure was requested.
    pub requested: Time,
}

/// Why a certificate does not verify.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum VerifyError {
    /// It does not parse.
    #[error("it is not a certificate of erasure: {0}")]
    Malformed(String),
    /// It parses.
    #[error("the signature does not match: the certificate was altered, or is of another cluster")]
    Signature,
}

impl Statement {
    fn signed_text(&self) -> String {
        let json = serde_json::to_string(self).expect("numbers, strings and lists have a JSON form");
        format!("polder-erasure-certificate-v1\n{json}")
    }
}

impl Certificate {
    pub(crate) fn sign(statement: Statement, signer: &Signer) -> Certificate {
        Certificate { signature: signer.sign(&statement.signed_text()), statement }
    }

    /// Reads a certificate in JSON, and checks that the holder of `key` signed it.
    ///
    /// # Errors
    /// It is malformed, altered, or signed by another key.
    pub fn verify(json: &[u8], key: &PublicKey) -> Result<Certificate, VerifyError> {
        let read: Certificate =
            serde_json::from_slice(json).map_err(|error| VerifyError::Malformed(error.to_string()))?;
        // A time has several spellings, and readers see the one in the file.
        let is_canonical = serde_json::from_slice::<serde_json::Value>(json).ok() == serde_json::to_value(&read).ok();
        if is_canonical && is_signed(key, &read.statement.signed_text(), &read.signature) {
            Ok(read)
        } else {
            Err(VerifyError::Signature)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::Seed;
    use serde_json::{Value, json};
    use stdx::WallMs;

    fn statement() -> Statement {
        Statement {
            completed: Time(WallMs(2_000)),
            covered: vec!["a".into()],
            deleted: 3,
            erasure: 7,
            namespace: None,
            nodes: vec![1, 2],
            not_covered: vec!["b".into()],
            origin: "c/0".into(),
            pseudonym: "ab".into(),
            requested: Time(WallMs(1_000)),
        }
    }

    #[test]
    fn golden_signed_text() {
        let expected = concat!(
            "polder-erasure-certificate-v1\n",
            r#"{"completed":"1970-01-01T00:00:02.000Z","covered":["a"],"deleted":3,"erasure":7,"nodes":[1,2],"#,
            r#""not_covered":["b"],"origin":"c/0","pseudonym":"ab","requested":"1970-01-01T00:00:01.000Z"}"#,
        );
        assert_eq!(statement().signed_text(), expected);
    }

    #[test]
    fn a_change_of_any_field_or_of_the_key_fails() {
        let signer = Signer::new(&Seed([1; 32]), "c");
        let signed = serde_json::to_value(Certificate::sign(statement(), &signer)).unwrap();
        let verify = |value: &Value, key| Certificate::verify(format!("{value:#}").as_bytes(), key);
        assert_eq!(verify(&signed, &signer.key).unwrap().statement, statement());
        let other = Signer::new(&Seed([2; 32]), "c");
        assert_eq!(verify(&signed, &other.key), Err(VerifyError::Signature));

        let mut altered = Vec::new();
        for (field, value) in signed["statement"].as_object().unwrap() {
            let changed = match value {
                Value::String(text) if text.ends_with('Z') => json!(text.replace("1970", "1971")),
                Value::String(text) => json!(format!("{text}0")),
                Value::Array(_) => json!([]),
                _ => json!(0),
            };
            altered.push((field.as_str(), changed));
        }
        altered.extend([("remark", json!("all is gone")), ("completed", json!("1970-01-01T00:00:02.0009Z"))]);
        for (field, value) in altered {
            let mut forged = signed.clone();
            forged["statement"][field] = value;
            assert!(verify(&forged, &signer.key).is_err(), "{forged}");
        }
    }
}
