//! A symmetric key in AWS KMS, through its `Encrypt` and `Decrypt` actions.

use super::retry::{Failure, REQUEST_TIMEOUT, quote, retry, secret};
use crate::aws::Aws;
use crate::environment::Environment;
use crate::http::Http;
use crate::query::Query;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use encryption::{KeyError, MasterKey, SECRET_BYTES};
use serde_json::{Value, json};
use ureq::http::{Request, Response};

#[derive(Debug)]
pub(super) struct KmsKey {
    id: String,
    endpoint: String,
    query: Query,
    http: Http,
}

impl KmsKey {
    pub fn new(id: String, query: Query) -> Result<KmsKey, String> {
        let named = |why| format!("awskms:{id}: {why}");
        let aws = Aws::new(query.clone(), Environment::current()).map_err(named)?;
        let http = aws.http("kms", REQUEST_TIMEOUT).map_err(named)?;
        // Missing credentials are reported now, and not retried.
        aws.builder(&http).map_err(named)?;
        let endpoint =
            aws.endpoint("kms").and_then(|url| url.map_or_else(|| aws.own_endpoint("kms"), Ok)).map_err(named)?;
        Ok(KmsKey { id, endpoint: format!("{endpoint}/"), query, http })
    }

    fn call(&self, action: &str, field: &str, value: &[u8]) -> Result<Value, KeyError> {
        let context = json!({ "application": "polder" });
        let body = json!({ "KeyId": self.id, "EncryptionContext": context, field: STANDARD.encode(value) });
        retry(|| {
            let request = Request::post(&self.endpoint)
                .header("content-type", "application/x-amz-json-1.1")
                .header("x-amz-target", format!("TrentService.{action}"))
                .body(Bytes::from(body.to_string()))
                .map_err(|error| Failure::Final(KeyError::Unavailable(format!("{}: {error}", self.name()))))?;
            // The files are read each time, because temporary keys are replaced.
            let aws = Aws::new(self.query.clone(), Environment::current());
            let response = aws.and_then(|aws| aws.send(&self.http, "kms", request)).map_err(|why| {
                Failure::Transient(format!("{}: no answer from {}: {}", self.name(), self.endpoint, quote(&why)))
            })?;
            self.answer(&response)
        })
    }

    fn answer(&self, response: &Response<Bytes>) -> Result<Value, Failure> {
        let (status, body) = (response.status(), serde_json::from_slice(response.body()).unwrap_or(Value::Null));
        if status.is_success() {
            return Ok(body);
        }
        let kind = body["__type"].as_str().and_then(|kind| kind.rsplit('#').next()).unwrap_or_default();
        let message = body["message"].as_str().or(body["Message"].as_str()).unwrap_or_default();
        let what = format!("{}: KMS answered {}", self.name(), quote(&format!("{} {kind} {message}", status.as_u16())));
        Err(match kind {
            "IncorrectKeyException" | "InvalidCiphertextException" => Failure::Final(self.wrong()),
            "ThrottlingException" => Failure::Transient(what),
            _ if status.is_server_error() || status.as_u16() == 429 => Failure::Transient(what),
            _ => Failure::Final(KeyError::Unavailable(what)),
        })
    }

    fn wrong(&self) -> KeyError {
        KeyError::Wrong(format!("the master key {} is not the one that was used", self.name()))
    }
}

impl MasterKey for KmsKey {
    fn name(&self) -> String {
        format!("awskms:{}", self.id)
    }

    fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError> {
        let answer = self.call("Encrypt", "Plaintext", secret)?;
        let wrapped = answer["CiphertextBlob"].as_str().and_then(|text| STANDARD.decode(text).ok());
        wrapped.ok_or_else(|| KeyError::Unavailable(format!("{}: the answer holds no ciphertext", self.name())))
    }

    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError> {
        let answer = self.call("Decrypt", "CiphertextBlob", wrapped)?;
        // Compatible services may ignore `KeyId`, and decrypt with whichever key the ciphertext names.
        let used = answer["KeyId"].as_str().and_then(|arn| arn.rsplit('/').next());
        if !self.id.contains("alias/") && used.is_some_and(|used| !self.id.ends_with(used)) {
            return Err(self.wrong());
        }
        secret(&answer["Plaintext"], &self.name())
    }
}
