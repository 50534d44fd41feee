//! The `[telemetry]` table. Its errors never quote the endpoint or a header, which may hold a secret.

use super::error::Report;
use super::file;
use super::typed::Typed;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use std::path::PathBuf;
use std::time::Duration;

const ENDPOINT: &str = "telemetry.otlp_endpoint";
const HEADERS_FILE: &str = "telemetry.otlp_headers_file";
const CA: &str = "telemetry.otlp_ca";

/// The path of OTLP/HTTP for traces.
const TRACES_PATH: &str = "/v1/traces";
const GRPC_PORT: u16 = 4317;
const GRPC_HINT: &str = "4317 is the port of OTLP over gRPC, and Polder sends OTLP over HTTP, usually to port 4318";
const HEADERS_MAX: usize = 64;
/// Headers that the exporter sets itself.
const RESERVED_HEADERS: [&str; 4] = ["content-type", "content-length", "content-encoding", "transfer-encoding"];

/// A ratio is held in these parts, so that configurations can be compared exactly.
pub(super) const RATIO_PARTS: u64 = 1_000_000_000;

/// Traces and slow requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TelemetrySettings {
    /// Where traces go, if anywhere.
    pub collector: Option<Collector>,
    /// The requests that are sampled, of a billion.
    pub sampled_per_billion: u64,
    /// The traces that callers may ask for.
    pub caller_traces_per_second: u64,
    /// The duration from which a request is slow; zero for none.
    pub slow_threshold: Duration,
    /// Whether exported spans name keys.
    pub records_keys: bool,
}

impl TelemetrySettings {
    /// The share of requests that is sampled.
    #[must_use]
    pub fn sample_ratio(&self) -> f64 {
        self.sampled_per_billion as f64 / RATIO_PARTS as f64
    }
}

/// A receiver of OTLP/HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    /// The URL that exports are posted to. It has no credentials or query.
    pub url: Uri,
    /// Further headers. Their values are marked as sensitive, so `Debug` hides them.
    pub headers: HeaderMap,
    /// The CAs of its certificate. Without a file, those of the system.
    pub ca: Option<PathBuf>,
}

impl Collector {
    /// The likely cause of failures, if the URL has gRPC's port.
    #[must_use]
    pub fn grpc_hint(&self) -> Option<&'static str> {
        (self.url.port_u16() == Some(GRPC_PORT)).then_some(GRPC_HINT)
    }
}

/// Reads `0.01` or `1%` as parts of [`RATIO_PARTS`].
pub(super) fn parse_ratio(text: &str) -> Result<u64, &'static str> {
    let (number, whole) = text.strip_suffix('%').map_or((text, 1.0), |percent| (percent.trim_end(), 100.0));
    match number.parse::<f64>().map(|number| number / whole) {
        Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok((ratio * RATIO_PARTS as f64).round() as u64),
        Ok(_) => Err("is not between 0 and 1"),
        Err(_) if text.contains(',') => Err("has a comma in place of a decimal point"),
        Err(_) => Err("is not a number"),
    }
}

/// The URL for traces. `/v1/traces` is appended to a base URL, as OpenTelemetry's own exporters do.
pub(super) fn parse_endpoint(text: &str) -> Result<Uri, &'static str> {
    let (scheme, rest) = text.split_once("://").ok_or("this has no http:// or https:// in front")?;
    let scheme = scheme.to_ascii_lowercase();
    if scheme.starts_with("grpc") {
        return Err("this is a gRPC address, and Polder sends OTLP over HTTP, usually to port 4318");
    } else if scheme != "http" && scheme != "https" {
        return Err("this begins with neither http:// nor https://");
    } else if rest.contains(['@', '?', '#']) {
        return Err("this has credentials or a query; put credentials into telemetry.otlp_headers_file");
    }
    let base = rest.trim_end_matches('/');
    let url = format!("{scheme}://{}{TRACES_PATH}", base.strip_suffix(TRACES_PATH).unwrap_or(base));
    let url: Uri = url.parse().map_err(|_| "this is not a URL")?;
    let authority = url.authority().filter(|authority| !authority.host().is_empty()).ok_or("this has no host")?;
    if authority.as_str() != authority.host() && matches!(authority.port_u16(), None | Some(0)) {
        return Err("its port is not a number from 1 to 65535");
    }
    Ok(url)
}

/// One header a line, as `Name: value` or `Name=value`. Empty lines and those that begin with `#` are skipped.
fn parse_headers(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |what: &str| format!("line {number} {what}");
        let (name, value) = line.split_once([':', '=']).ok_or_else(|| wrong("has no colon"))?;
        let name = HeaderName::try_from(name.trim()).map_err(|_| wrong("does not begin with a header's name"))?;
        let value = Some(value.trim()).filter(|value| !value.is_empty()).ok_or_else(|| wrong("has no value"))?;
        let value = HeaderValue::try_from(value).ok().filter(|_| value.is_ascii());
        let mut value = value.ok_or_else(|| wrong("has a character that is not printable ASCII"))?;
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(wrong(&format!("sets {name}, which Polder sets itself")));
        } else if headers.len() == HEADERS_MAX {
            return Err(format!("has more than {HEADERS_MAX} headers"));
        }
        value.set_sensitive(true);
        headers.append(name, value);
    }
    if headers.is_empty() { Err("has no header".to_owned()) } else { Ok(headers) }
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> TelemetrySettings {
    TelemetrySettings {
        collector: read_collector(typed, report),
        sampled_per_billion: typed.number("telemetry.sample_ratio"),
        caller_traces_per_second: typed.number("telemetry.caller_traces_per_second"),
        slow_threshold: typed.duration("telemetry.slow_threshold"),
        records_keys: typed.flag("telemetry.record_keys"),
    }
}

fn read_collector(typed: &Typed<'_>, report: &mut Report) -> Option<Collector> {
    let Ok(url) = parse_endpoint(&typed.text(ENDPOINT)) else {
        if typed.usable(&[ENDPOINT]) && typed.is_written("telemetry.sample_ratio") && !typed.is_written(ENDPOINT) {
            let what = "`telemetry.sample_ratio` has no effect without a collector";
            report.warning(&typed.origin("telemetry.sample_ratio"), what, format!("set `{ENDPOINT}`"));
        }
        return None;
    };
    let headers = typed.file(HEADERS_FILE).and_then(|path| {
        let headers = file::read_text(&path).and_then(|text| parse_headers(&text));
        let headers = headers.inspect_err(|why| {
            let remedy = "name a file with one header a line, such as Authorization: Bearer TOKEN";
            report.error(&typed.origin(HEADERS_FILE), format!("`{HEADERS_FILE}`: {path:?} {why}"), remedy);
        });
        headers.ok()
    });
    let collector = Collector { url, headers: headers.unwrap_or_default(), ca: typed.ca_file(CA, report) };
    if let Some(hint) = collector.grpc_hint() {
        report.warning(&typed.origin(ENDPOINT), format!("`{ENDPOINT}`: {hint}"), "use the collector's HTTP port");
    }
    Some(collector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_base_url_or_the_full_one() {
        for (text, url) in [
            ("http://localhost:4318", "http://localhost:4318/v1/traces"),
            ("HTTP://[::1]:4318/v1/traces/", "http://[::1]:4318/v1/traces"),
            ("https://otlp.example/otlp/", "https://otlp.example/otlp/v1/traces"),
        ] {
            assert_eq!(parse_endpoint(text).unwrap().to_string(), url);
        }
        for text in
            ["localhost:4318", "grpc://a", "http://", "http://:1", "http://a:99999", "http://u:p@a", "http://a b"]
        {
            assert!(parse_endpoint(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_ratio_is_a_fraction_or_a_percentage() {
        for text in ["0.01", "1%", "1 %", "1e-2"] {
            assert_eq!(parse_ratio(text), Ok(RATIO_PARTS / 100));
        }
        for text in ["", "2", "-0.1", "nan", "0,01", "101%"] {
            assert!(parse_ratio(text).is_err(), "{text}");
        }
    }

    #[test]
    fn header_values_stay_secret() {
        let headers = parse_headers("# the token\nAuthorization: Basic c2VjcmV0==\n\n x-team = a:b \n").unwrap();
        assert_eq!(headers["authorization"], "Basic c2VjcmV0==");
        assert_eq!(headers["x-team"], "a:b");
        assert!(!format!("{headers:?}").contains("c2VjcmV0"));
        assert_eq!(parse_headers("a: b\nBearer secret").unwrap_err(), "line 2 has no colon");
    }
}
