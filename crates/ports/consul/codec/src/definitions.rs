//! The bodies that define instances, checks, nodes and sessions. The registry validates what they mean.

use crate::error::quoted;
use crate::fields::{Fields, undecodable, whole_number};
use crate::{Error, duration};
use registry::{
    CatalogEntry, Check, Endpoint, Header, Health, LockSession, NamedPort, Node, Probe, ProbeKind, Registration,
    Service, Status,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const PROBE_KINDS: [(&str, ProbeKind); 3] =
    [("HTTP", ProbeKind::Http), ("TCP", ProbeKind::Tcp), ("GRPC", ProbeKind::Grpc)];
/// The header lines of an HTTP check.
const HEADERS_MAX: usize = 32;
const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);
/// A smaller number as `LockDelay` counts seconds instead of nanoseconds.
const LOCK_DELAY_SECONDS_BELOW: u64 = 1000;

/// Rounds up, so that a duration that is set stays set.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn duration_ms(fields: &mut Fields, name: &str) -> Result<u64, Error> {
    Ok(fields.duration(name)?.map_or(0, millis))
}

/// A registration of the agent API.
pub fn registration(mut fields: Fields, replaces_checks: bool) -> Result<Registration, Error> {
    let service = service(&mut fields, "Name")?;
    let checks = nested_checks(&mut fields)?.map(agent_check).collect::<Result<_, _>>()?;
    // The token of the request counts, and a registration needs none later.
    fields.discard(&["Token"]);
    fields.finish().map(|()| Registration { service, checks, replaces_checks })
}

/// `Check` and `Checks`, without blank ones.
fn nested_checks(fields: &mut Fields) -> Result<impl Iterator<Item = Fields> + use<>, Error> {
    Ok(fields.object("Check")?.into_iter().chain(fields.objects("Checks")?).filter(|check| !check.is_blank()))
}

fn service(fields: &mut Fields, name_field: &str) -> Result<Service, Error> {
    // An empty `SidecarService` asks for a sidecar with defaults.
    let mut connect = fields.object("Connect")?.unwrap_or_default();
    let is_typical = matches!(fields.get::<String>("Kind")?.as_str(), "" | "typical");
    if fields.discard(&["Proxy"]) || !is_typical || connect.object("SidecarService")?.is_some() || !connect.is_blank() {
        return Err(Error::unsupported("Connect (the service mesh): remove Kind, Proxy and Connect"));
    }
    // Only the service mesh routes by locality.
    fields.discard(&["Locality"]);
    fields.default_partition()?;
    let (weight_passing, weight_warning) = match fields.object("Weights")?.filter(|weights| !weights.is_blank()) {
        Some(mut weights) => (weights.get::<u16>("Passing")?.into(), weights.get::<u16>("Warning")?.into()),
        None => (1, 1),
    };
    let tagged = |(tag, address): (String, Value)| {
        let mut fields = Fields::of(address, "each of TaggedAddresses")?;
        Ok((tag, Endpoint { address: fields.get("Address")?, port: fields.get::<u16>("Port")?.into() }))
    };
    let tagged_addresses =
        fields.map::<Value>("TaggedAddresses")?.into_iter().filter(|(_, at)| !at.is_null()).map(tagged);
    let named_port = |mut fields: Fields| {
        Ok(NamedPort {
            name: fields.get("Name")?,
            port: fields.get::<u16>("Port")?.into(),
            is_default: fields.get("Default")?,
        })
    };
    Ok(Service {
        ports: fields.objects("Ports")?.into_iter().map(named_port).collect::<Result<_, Error>>()?,
        id: fields.get("ID")?,
        name: fields.get(name_field)?,
        tags: fields.texts("Tags")?,
        address: fields.get("Address")?,
        port: fields.get::<u16>("Port")?.into(),
        meta: fields.map("Meta")?,
        tagged_addresses: tagged_addresses.collect::<Result<_, Error>>()?,
        weight_passing,
        weight_warning,
        enable_tag_override: fields.get("EnableTagOverride")?,
        registered_from: String::new(),
    })
}

/// A check of the agent API, which has a TTL or a probe.
pub fn agent_check(mut fields: Fields) -> Result<Check, Error> {
    let mut check = described_check(&mut fields)?;
    define(&mut check, &mut fields)?;
    // A check is in its instance's namespace.
    fields.discard(&["Token", "OutputMaxSize", "Shell", "H2PingUseTLS", "Namespace"]);
    fields.default_partition()?;
    fields.finish()?;
    if check.ttl_ms == 0 && check.probe.is_none() {
        return Err(Error::bad_request("Invalid check: TTL must be > 0 for TTL checks"));
    }
    Ok(check)
}

/// The names and the status of a check.
fn described_check(fields: &mut Fields) -> Result<Check, Error> {
    let (id, check_id): (String, String) = (fields.get("ID")?, fields.get("CheckID")?);
    let (status, output): (String, String) = (fields.get("Status")?, fields.get("Output")?);
    let status = if status.is_empty() { Some(Status::Critical) } else { Status::parse(&status) };
    let status = status.ok_or_else(|| Error::bad_request("A check's Status must be passing, warning or critical"))?;
    Ok(Check {
        id: if check_id.is_empty() { id } else { check_id },
        name: fields.get("Name")?,
        notes: fields.get("Notes")?,
        service_id: fields.get("ServiceID")?,
        health: Some(Health::new(status, output)),
        ..Check::default()
    })
}

/// Reads how a check is run.
fn define(check: &mut Check, fields: &mut Fields) -> Result<(), Error> {
    if fields.discard(&["Args", "ScriptArgs", "Script", "DockerContainerID"]) {
        return Err(Error::unsupported("script or Docker checks; use a TTL, HTTP, TCP or gRPC check"));
    }
    if fields.discard(&["UDP", "H2PING", "OSService", "AliasNode", "AliasService"]) {
        return Err(Error::unsupported("UDP, H2PING, OS service or alias checks; use a TTL, HTTP, TCP or gRPC check"));
    }
    check.ttl_ms = duration_ms(fields, "TTL")?;
    check.deregister_after_ms = duration_ms(fields, "DeregisterCriticalServiceAfter")?;
    let options = probe_options(fields)?;
    for (name, kind) in PROBE_KINDS {
        let target: String = fields.get(name)?;
        // As in Consul, the first one counts.
        if !target.is_empty() && check.probe.is_none() {
            check.probe = Some(Box::new(Probe { kind: kind as i32, target, ..options.clone() }));
        }
    }
    Ok(())
}

fn probe_options(fields: &mut Fields) -> Result<Probe, Error> {
    Ok(Probe {
        interval_ms: duration_ms(fields, "Interval")?,
        timeout_ms: duration_ms(fields, "Timeout")?,
        method: fields.get("Method")?,
        headers: headers(fields.map("Header")?)?,
        body: fields.get("Body")?,
        tls_skip_verify: fields.get("TLSSkipVerify")?,
        tls_server_name: fields.get("TLSServerName")?,
        use_tls: fields.get::<bool>("GRPCUseTLS")? | fields.get::<bool>("TCPUseTLS")?,
        disable_redirects: fields.get("DisableRedirects")?,
        success_before_passing: fields.get("SuccessBeforePassing")?,
        failures_before_warning: fields.get("FailuresBeforeWarning")?,
        failures_before_critical: fields.get("FailuresBeforeCritical")?,
        ..Probe::default()
    })
}

fn headers(by_name: BTreeMap<String, Vec<String>>) -> Result<Vec<Header>, Error> {
    // Each line repeats its name, so the limit is checked before the lines are made.
    if by_name.values().map(Vec::len).sum::<usize>() > HEADERS_MAX {
        return Err(Error::bad_request(format!("Invalid check: more than {HEADERS_MAX} headers")));
    }
    let lines = by_name.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    Ok(lines.map(|(name, value)| Header { name: name.clone(), value: value.clone() }).collect())
}

/// The node that a request of the catalog API names.
pub fn node_name(fields: &mut Fields) -> Result<String, Error> {
    Some(fields.get::<String>("Node")?)
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Error::rejected("Must provide node"))
}

/// A registration of the catalog API. Clients send back whole records that they have read, so other fields are ignored.
pub fn catalog_entry(mut fields: Fields) -> Result<CatalogEntry, Error> {
    let node = Node {
        name: node_name(&mut fields)?,
        id: fields.get("ID")?,
        address: fields.get("Address")?,
        tagged_addresses: fields.map("TaggedAddresses")?,
        meta: fields.map("NodeMeta")?,
        ..Node::default()
    };
    let catalog_check = |mut fields: Fields| {
        let mut check = described_check(&mut fields)?;
        define(&mut check, &mut fields.object("Definition")?.unwrap_or_default()).map(|()| check)
    };
    Ok(CatalogEntry {
        node,
        skips_node_update: fields.get("SkipNodeUpdate")?,
        service: fields.object("Service")?.map(|mut fields| service(&mut fields, "Service")).transpose()?,
        checks: nested_checks(&mut fields)?.map(catalog_check).collect::<Result<_, _>>()?,
    })
}

/// A lock session. Without `Node` it belongs to `own_node`.
pub fn session(mut fields: Fields, own_node: String) -> Result<LockSession, Error> {
    let deletes_keys = match fields.get::<String>("Behavior")?.as_str() {
        "" | "release" => false,
        "delete" => true,
        other => return Err(Error::rejected(format!("Invalid Behavior setting {}", quoted(other)))),
    };
    let ttl_text: String = fields.get("TTL")?;
    let ttl = if ttl_text.is_empty() { Some(Duration::ZERO) } else { duration::parse(&ttl_text) };
    let ttl = ttl.ok_or_else(|| Error::rejected(format!("Session TTL {} is not a duration", quoted(&ttl_text))))?;
    let node: String = fields.get("Node")?;
    let service_checks = fields.objects("ServiceChecks")?.into_iter().map(|mut check| check.get("ID"));
    let mut node_checks: Vec<String> = fields.get("NodeChecks")?;
    let more: Vec<String> = fields.get("Checks")?;
    let more = Vec::from_iter(more.into_iter().filter(|id| !node_checks.contains(id)));
    node_checks.extend(more);
    Ok(LockSession {
        id: String::new(),
        name: fields.get("Name")?,
        node: if node.is_empty() { own_node } else { node },
        lock_delay_ns: lock_delay(&mut fields)?.min(LOCK_DELAY_MAX).as_nanos() as u64,
        deletes_keys,
        ttl_ms: millis(ttl),
        ttl_text,
        node_checks,
        moved_checks: Default::default(),
        service_checks: service_checks.collect::<Result<_, _>>()?,
    })
}

fn lock_delay(fields: &mut Fields) -> Result<Duration, Error> {
    let delay = match fields.optional::<Value>("LockDelay")? {
        None => Some(LOCK_DELAY_DEFAULT),
        Some(Value::String(text)) => duration::parse(&text),
        Some(value) => whole_number(&value).map(|number| match number {
            0..LOCK_DELAY_SECONDS_BELOW => Duration::from_secs(number),
            _ => Duration::from_nanos(number),
        }),
    };
    delay.ok_or_else(|| undecodable("field LockDelay: invalid duration"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(body: &str) -> Result<Registration, Error> {
        registration(Fields::of_body(body.as_bytes())?, false)
    }

    #[test]
    fn spellings_are_equal() {
        let usual = r#"{"Name": "web", "Meta": {"A_b": "c"}, "Check": {"HTTP": "http://web.example", "Interval": "1.5s",
            "TLSSkipVerify": true, "Header": {"X-A": ["1", "2"]}}}"#;
        let other = r#"{"name": "web", "meta": {"A_b": "c"}, "check": {}, "Tags": null, "Proxy": {"Expose": {}}, "Later": "",
            "checks": [{"http": "http://web.example", "interval": 1500000000, "tls_skip_verify": true, "header": {"X-A": ["1", "2"]}}]}"#;
        let (usual, other) = (parse(usual).unwrap(), parse(&format!("\u{feff}{other}")).unwrap());
        assert_eq!((&usual.service, &usual.checks), (&other.service, &other.checks));
        let probe = usual.checks[0].probe.as_ref().unwrap();
        assert_eq!((probe.interval_ms, probe.tls_skip_verify, probe.headers.len()), (1500, true, 2));
        assert_eq!(usual.service.meta["A_b"], "c");
    }

    #[test]
    fn mistakes_are_named() {
        for (body, cause) in [
            (r#"{"Name": "a", "Prot": 1}"#, "unknown field \"Prot\""),
            (r#"{"Name": "a", "Port": -1}"#, "field Port: expected a number from 0 to 65535"),
            (r#"{"Name": "a", "Check": {"TTL": "10"}}"#, "field TTL: invalid duration"),
            (r#"{"Name": "a", "Check": {"Args": ["true"]}}"#, "script"),
            (r#"{"Name": "a", "Connect": {"SidecarService": {}}}"#, "Connect"),
            ("[]", "JSON object"),
        ] {
            let error = parse(body).unwrap_err();
            assert!(error.message.contains(cause), "{}", error.message);
        }
    }
}
