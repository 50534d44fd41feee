//! Elects the active controller: the one whose lease holds a key in the built-in etcd namespace. If it stops, the lease expires and
//! another takes over.

use crate::admin::ANSWER_LIMIT;
use api::http::{Credentials, Transport};
use serde_json::{Value, json};
use server::ClusterMap;

/// `polder/scaler`, in base64 as etcd's JSON has keys.
const KEY: &str = "cG9sZGVyL3NjYWxlcg==";
/// Another controller takes over this long after the last renewal. An `--exec` command that takes longer may overlap with the
/// successor's, which is safe because both request an absolute number of nodes.
const LEASE_SECONDS: u32 = 60;

/// One controller's state in the election.
#[derive(Debug, Default)]
pub struct Lock {
    /// Its lease, as etcd's JSON writes numbers.
    lease: Option<String>,
    /// The auth token that its password got it.
    token: Option<Credentials>,
}

impl Lock {
    /// Whether this controller is the one that acts, for some seconds at least.
    ///
    /// # Errors
    /// A message that says why that is unknown.
    pub fn hold(&mut self, transport: &Transport, map: &ClusterMap) -> Result<bool, String> {
        let mut why = "no node serves etcd's protocol".to_owned();
        for node in map.nodes.values().filter(|node| !node.etcd.is_empty()) {
            let transport = self.log_in(transport, &node.etcd);
            match self.hold_at(&transport, &node.etcd) {
                Ok(holds) => return Ok(holds),
                Err(error) => (why, self.token) = (error, None),
            }
        }
        Err(format!("the active controller is unknown: {why}"))
    }

    /// The etcd port takes no password in a header, so it is traded for a token. If that fails, the next call says whether one is needed.
    fn log_in(&mut self, transport: &Transport, address: &str) -> Transport {
        let Some(Credentials::Password { user, password }) = &transport.credentials else { return transport.clone() };
        let anonymous = Transport { credentials: None, ..transport.clone() };
        if self.token.is_none() {
            let answer = call(&anonymous, address, "auth/authenticate", &json!({ "name": user, "password": password }));
            self.token = answer.ok().and_then(|answer| Some(Credentials::Token(answer["token"].as_str()?.to_owned())));
        }
        Transport { credentials: self.token.clone(), ..anonymous }
    }

    fn hold_at(&mut self, transport: &Transport, address: &str) -> Result<bool, String> {
        if let Some(lease) = &self.lease {
            let renewed = call(transport, address, "lease/keepalive", &json!({ "ID": lease }))?;
            if !has_time_left(&renewed)? {
                self.lease = None;
            }
        }
        let lease = match &self.lease {
            Some(lease) => lease.clone(),
            None => {
                let granted = call(transport, address, "lease/grant", &json!({ "TTL": LEASE_SECONDS }))?;
                granted["ID"].as_str().ok_or("a lease has no ID")?.to_owned()
            }
        };
        self.lease = Some(lease.clone());
        let answer = call(transport, address, "kv/txn", &claim(&lease))?;
        Ok(is_holder(&answer, &lease))
    }
}

/// Whether the response to a renewal shows a live lease. A stream reports errors in its body: a controller that took one for an
/// expiry would wait for its own key.
fn has_time_left(renewed: &Value) -> Result<bool, String> {
    match renewed["error"]["message"].as_str() {
        Some(why) => Err(why.to_owned()),
        // Zeros are left out.
        None => Ok(!renewed["result"]["TTL"].is_null()),
    }
}

/// A transaction that takes the key if it is free, or else reads its holder.
fn claim(lease: &str) -> Value {
    json!({
        "compare": [{ "key": KEY, "target": "CREATE", "result": "EQUAL", "create_revision": "0" }],
        "success": [{ "request_put": { "key": KEY, "lease": lease } }],
        "failure": [{ "request_range": { "key": KEY } }],
    })
}

fn is_holder(answer: &Value, lease: &str) -> bool {
    let holder = &answer["responses"][0]["response_range"]["kvs"][0]["lease"];
    answer["succeeded"] == true || holder == lease
}

fn call(transport: &Transport, address: &str, method: &str, request: &Value) -> Result<Value, String> {
    match transport.post(address, &format!("/v3/{method}"), &request.to_string(), ANSWER_LIMIT) {
        Ok(response) if response.code == 200 => {
            serde_json::from_str(&response.body).map_err(|e| format!("{address} sent invalid JSON: {e}"))
        }
        Ok(response) => Err(format!("{address} answers {}: {}", response.code, response.body.trim_end())),
        Err(error) => Err(format!("the request to {address} failed: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_the_key_acts() {
        let is_holder = |answer: &str| is_holder(&serde_json::from_str(answer).unwrap(), "7");
        assert!(is_holder(r#"{"header": {}, "succeeded": true, "responses": [{"response_put": {}}]}"#));
        let held_by =
            |lease| format!(r#"{{"responses": [{{"response_range": {{"kvs": [{{"lease": "{lease}"}}]}}}}]}}"#);
        assert!(is_holder(&held_by(7)) && !is_holder(&held_by(8)));
        assert!(!is_holder("{}"));
    }

    #[test]
    fn a_lease_that_could_not_be_renewed_has_not_ended() {
        let has_time_left = |answer: &str| has_time_left(&serde_json::from_str(answer).unwrap());
        assert_eq!(has_time_left(r#"{"result": {"ID": "7", "TTL": "60"}}"#), Ok(true));
        assert_eq!(has_time_left(r#"{"result": {"ID": "7"}}"#), Ok(false));
        assert_eq!(has_time_left(r#"{"error": {"message": "no leader"}}"#), Err("no leader".to_owned()));
    }
}
