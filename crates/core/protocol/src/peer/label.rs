//! The label by which a node names itself in the TLS handshake of a link on loopback.
//!
//! TLS hides the `Hello`, from which the proxies of `polder dev` learn who has dialled. The label is an ALPN entry, which is sent in
//! clear. A peer port negotiates no protocol, so every release ignores it. It proves nothing.

use stdx::NodeId;

const PREFIX: &str = "polder-node/";
/// The ID follows in hexadecimal of this width.
const DIGITS: usize = 16;

/// The ALPN entry of a node.
#[must_use]
pub fn dialler_label(node: NodeId) -> Vec<u8> {
    format!("{PREFIX}{:0DIGITS$x}", node.0).into_bytes()
}

/// The node whose label is in a TLS `ClientHello`.
#[must_use]
pub fn labelled_dialler(client_hello: &[u8]) -> Option<NodeId> {
    let digits = client_hello.windows(PREFIX.len() + DIGITS).find_map(|bytes| bytes.strip_prefix(PREFIX.as_bytes()))?;
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_label_is_found_among_other_bytes() {
        let label = dialler_label(NodeId(26));
        assert_eq!(label, b"polder-node/000000000000001a");
        assert_eq!(labelled_dialler(&[b"\x16\x03\x01", &label[..], b"00"].concat()), Some(NodeId(26)));
        assert_eq!(labelled_dialler(&label[..label.len() - 1]), None);
        assert_eq!(labelled_dialler(b"polder-node/not a number at all"), None);
    }
}
