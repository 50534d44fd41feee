//! The client behind a trusted proxy: the PROXY protocol in versions 1 and 2 (HAProxy's `proxy-protocol.txt`), and `X-Forwarded-For`.
//!
//! Invariant: only a listed source can name another address than its own. It may also connect without a header, as its own tools do.

use config::AddressRange;
use hyper::HeaderMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

const V1_SIGNATURES: [&[u8]; 3] = [b"PROXY TCP4 ", b"PROXY TCP6 ", b"PROXY UNKNOWN"];
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest line of version 1. The addresses of version 2 end earlier.
const LINE_BYTES_MAX: usize = 107;
/// The signature of version 2, its command, its address family and the length of the rest.
const V2_FIXED_BYTES: usize = 16;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
/// How long a header may take after its first byte. That byte may come at any time: AWS' balancer waits for the client's.
const HEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a header that has arrived in part is looked at again.
const PARTIAL_PAUSE: Duration = Duration::from_millis(5);

/// How a connection or a datagram begins.
#[derive(PartialEq, Eq, Debug)]
enum Start {
    /// With something else than a header.
    Direct,
    /// More bytes are needed to tell.
    Partial,
    Malformed,
    /// `client` is `None` for the proxy's own connections, such as health checks.
    Header {
        bytes: usize,
        client: Option<SocketAddr>,
    },
}

/// The sources that may send a header of the PROXY protocol. Cheap to clone.
#[derive(Clone, Default)]
pub struct Proxies(Arc<[AddressRange]>);

impl Proxies {
    pub(super) fn new(ranges: &[AddressRange]) -> Proxies {
        Proxies(ranges.into())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn includes(&self, source: SocketAddr) -> bool {
        self.0.iter().any(|range| range.contains(source))
    }

    /// A datagram without its header. `None` if the header is malformed or its source is not trusted.
    pub fn payload<'d>(&self, source: SocketAddr, datagram: &'d [u8]) -> Option<&'d [u8]> {
        match parse(datagram) {
            Start::Direct => Some(datagram),
            Start::Header { bytes, .. } if self.includes(source) => datagram.get(bytes..),
            _ => None,
        }
    }
}

/// Whether the first bytes of a connection are those of a header.
pub(super) fn is_header(start: &[u8]) -> bool {
    start.starts_with(V2_SIGNATURE) || V1_SIGNATURES.iter().any(|signature| start.starts_with(signature))
}

/// Consumes the header of a trusted source, if it sends one, and returns the client's address. Waits for the first byte without a limit.
pub(super) async fn read_client(socket: &mut TcpStream, proxy: SocketAddr) -> io::Result<SocketAddr> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let (mut start, mut seen) = ([0; LINE_BYTES_MAX], 0);
    socket.peek(&mut start).await?;
    let read = async {
        loop {
            seen = socket.peek(&mut start).await?;
            match parse(&start[..seen]) {
                Start::Partial if seen > 0 => tokio::time::sleep(PARTIAL_PAUSE).await,
                Start::Partial | Start::Direct => return Ok(proxy),
                Start::Malformed => return Err(invalid("its PROXY header is malformed")),
                Start::Header { bytes, client } => {
                    tokio::io::copy(&mut (&mut *socket).take(bytes as u64), &mut tokio::io::sink()).await?;
                    return Ok(client.map_or(proxy, |client| seen_from(proxy, client)));
                }
            }
        }
    };
    match tokio::time::timeout(HEADER_TIMEOUT, read).await {
        Ok(client) => client,
        Err(_) if is_header(&start[..seen]) => Err(invalid("its PROXY header is incomplete")),
        Err(_) => Ok(proxy),
    }
}

/// A proxy's loopback address stands for the proxy's machine, and must not pass for this one.
fn seen_from(proxy: SocketAddr, client: SocketAddr) -> SocketAddr {
    let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
    if is_loopback(client) && !is_loopback(proxy) { SocketAddr::new(proxy.ip(), client.port()) } else { client }
}

/// The client of an HTTP request: the last address of `X-Forwarded-For` that trusted proxies vouch for.
pub fn forwarded_client(trusted: &[AddressRange], source: SocketAddr, headers: &HeaderMap) -> IpAddr {
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = source;
    while trusted.iter().any(|range| range.contains(client))
        && let Some(hop) = hops.next().and_then(parse_hop)
    {
        client = seen_from(client, hop);
    }
    client.ip()
}

/// Some proxies add the client's port.
fn parse_hop(hop: &[u8]) -> Option<SocketAddr> {
    let hop = str::from_utf8(hop).ok()?.trim();
    hop.parse().ok().or_else(|| Some(SocketAddr::new(hop.trim_matches(['[', ']']).parse().ok()?, 0)))
}

fn parse(start: &[u8]) -> Start {
    if start.starts_with(V2_SIGNATURE) {
        return parse_v2(start);
    }
    if !is_header(start) {
        let may_become_one = V1_SIGNATURES.iter().chain([&V2_SIGNATURE]).any(|signature| signature.starts_with(start));
        return if may_become_one { Start::Partial } else { Start::Direct };
    }
    let start = &start[..start.len().min(LINE_BYTES_MAX)];
    match start.windows(2).position(|pair| pair == b"\r\n") {
        Some(end) => {
            parse_v1(&start[..end]).map_or(Start::Malformed, |client| Start::Header { bytes: end + 2, client })
        }
        None if start.len() < LINE_BYTES_MAX => Start::Partial,
        None => Start::Malformed,
    }
}

fn parse_v1(line: &[u8]) -> Option<Option<SocketAddr>> {
    match str::from_utf8(line).ok()?.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => Some(None),
        [_, family, source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let ip = ip.parse().ok().filter(|ip: &IpAddr| ip.is_ipv4() == (family == "TCP4"))?;
                Some(SocketAddr::new(ip, port.parse().ok()?))
            };
            address(destination, destination_port).and(address(source, source_port)).map(Some)
        }
        _ => None,
    }
}

fn parse_v2(start: &[u8]) -> Start {
    let Some((&[.., command, family, high, low], rest)) = start.split_first_chunk::<V2_FIXED_BYTES>() else {
        return Start::Partial;
    };
    let length = usize::from(u16::from_be_bytes([high, low]));
    let header = |client| Start::Header { bytes: V2_FIXED_BYTES + length, client };
    let ip_bytes = match (command, family >> 4) {
        // Unspecified, or a Unix socket.
        (V2_LOCAL, _) | (V2_PROXY, 0 | 3) => return header(None),
        (V2_PROXY, 1) => 4,
        (V2_PROXY, 2) => 16,
        _ => return Start::Malformed,
    };
    // Source and destination address, then source and destination port.
    if length < 2 * ip_bytes + 4 {
        return Start::Malformed;
    }
    let Some(&[high, low]) = rest.get(2 * ip_bytes..2 * ip_bytes + 2) else { return Start::Partial };
    let ip = &rest[..ip_bytes];
    let ip = <[u8; 4]>::try_from(ip).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from));
    header(ip.ok().map(|ip| SocketAddr::new(ip, u16::from_be_bytes([high, low]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> SocketAddr {
        address.parse().unwrap()
    }

    #[test]
    fn a_header_is_read_however_it_is_cut() {
        let v2 = [V2_SIGNATURE, b"\x21\x11\0\x0f\xc0\0\x02\x07\xc0\0\x02\x01\0\x50\x21\x34\x04\0\0"].concat();
        for (header, client) in [
            (&b"PROXY TCP4 192.0.2.7 192.0.2.1 80 8500\r\n"[..], Some(at("192.0.2.7:80"))),
            (b"PROXY TCP6 2001:db8::7 ::1 80 8500\r\n", Some(at("[2001:db8::7]:80"))),
            (b"PROXY UNKNOWN\r\n", None),
            (&v2, Some(at("192.0.2.7:80"))),
            (&[V2_SIGNATURE, b"\x20\0\0\0"].concat(), None),
        ] {
            let whole = Start::Header { bytes: header.len(), client };
            assert_eq!(parse(&[header, b"PING\r\n"].concat()), whole);
            for end in 0..header.len() {
                assert!([&Start::Partial, &whole].contains(&&parse(&header[..end])), "{header:?} up to {end}");
            }
        }
    }

    #[test]
    fn other_starts_are_direct_or_malformed() {
        for start in [&b"PING\r\n"[..], b"PRI * HTTP/2.0", b"\x16\x03", b"\r\nPING"] {
            assert_eq!(parse(start), Start::Direct);
        }
        for start in [
            &b"PROXY TCP4 ::1 ::1 1 2\r\n"[..],
            b"PROXY TCP4 192.0.2.7 192.0.2.1 65536 1\r\n",
            b"PROXY TCP4 192.0.2.7\r\n",
            &[&b"PROXY UNKNOWN"[..], &[b' '; 100], b"\r\n"].concat(),
            &[V2_SIGNATURE, b"\x21\x11\0\x04"].concat(),
            &[V2_SIGNATURE, b"\x31\x11\0\x0c"].concat(),
        ] {
            assert_eq!(parse(start), Start::Malformed, "{start:?}");
        }
    }

    #[test]
    fn only_trusted_proxies_vouch_for_a_forwarded_address() {
        let trusted = [AddressRange::parse("10.0.0.0/8").unwrap()];
        for (source, line, client) in [
            ("192.0.2.9:1", "192.0.2.7", "192.0.2.9"),
            ("10.0.0.1:1", "203.0.113.1, 192.0.2.7:80, 10.0.0.2", "192.0.2.7"),
            ("10.0.0.1:1", "192.0.2.7, unknown", "10.0.0.1"),
            ("10.0.0.1:1", "127.0.0.1", "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", line.parse().unwrap());
            assert_eq!(forwarded_client(&trusted, at(source), &headers).to_string(), client);
        }
    }
}
