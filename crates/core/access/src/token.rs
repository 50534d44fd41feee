//! What a client shows after it has logged in: who it is, signed with a secret that only the cluster knows.
//!
//! ```text
//! base64url( 01 | issued varint | revision varint | name, length in front | HMAC-SHA-256 of what stands before it, 32 bytes )
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use stdx::codec::{DecodeError, Put, Reader};

const VERSION: u8 = 1;
/// Length of the signature, in bytes.
const SIGNATURE_BYTES: usize = 32;

/// Who a client is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Token {
    /// The user.
    pub name: String,
    /// How often users had changed when this was issued.
    pub revision: u64,
    /// When that was, in seconds since the epoch.
    pub issued_s: u64,
}

impl Token {
    /// The token as text.
    #[must_use]
    pub fn sign(&self, secret: &[u8]) -> String {
        let mut out = vec![VERSION];
        out.put_varint(self.issued_s);
        out.put_varint(self.revision);
        out.put_bytes(self.name.as_bytes());
        let signature = mac(secret, &out).finalize().into_bytes();
        out.extend_from_slice(&signature);
        URL_SAFE_NO_PAD.encode(out)
    }

    /// The token in a text that was signed with this secret; `None` for any other text.
    #[must_use]
    pub fn open(text: &[u8], secret: &[u8]) -> Option<Token> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (body, signature) = bytes.split_at_checked(bytes.len().checked_sub(SIGNATURE_BYTES)?)?;
        mac(secret, body).verify_slice(signature).ok()?;
        read(body).ok()
    }

    /// When a token was issued, whoever signed it.
    #[must_use]
    pub fn issued_s(text: &[u8]) -> Option<u64> {
        Token::claims(text).map(|token| token.issued_s)
    }

    /// What a token says, without checking its signature.
    #[must_use]
    pub fn claims(text: &[u8]) -> Option<Token> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let body = bytes.get(..bytes.len().checked_sub(SIGNATURE_BYTES)?)?;
        read(body).ok()
    }
}

fn mac(secret: &[u8], body: &[u8]) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes a secret of any length");
    mac.chain_update(body)
}

fn read(body: &[u8]) -> Result<Token, DecodeError> {
    let mut r = Reader::new(body.to_vec().into());
    if r.u8()? != VERSION {
        return Err(DecodeError::Malformed("version of a token"));
    }
    let (issued_s, revision, name) = (r.varint()?, r.varint()?, r.bytes()?);
    r.finish()?;
    let name = String::from_utf8(name.into()).map_err(|_| DecodeError::Malformed("name in a token"))?;
    Ok(Token { name, revision, issued_s })
}

/// The HMAC-SHA-256 of `body`.
#[must_use]
pub fn signature(secret: &[u8], body: &[u8]) -> [u8; 32] {
    mac(secret, body).finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::Token;

    #[test]
    fn a_token_is_believed_only_as_it_was_signed() {
        let token = Token { name: "bob".to_owned(), revision: 300, issued_s: 1_700_000_000 };
        let text = token.sign(b"secret");
        // Computed with Python's hmac.
        assert_eq!(text, "AYDiz6oGrAIDYm9iY6_idpTVIQLsI2z_lTaicJ62p0U3Uhk-mljDnJ6oF_Q");
        assert_eq!(Token::open(text.as_bytes(), b"secret"), Some(token));
        assert_eq!(Token::issued_s(text.as_bytes()), Some(1_700_000_000));
        assert_eq!(Token::open(text.as_bytes(), b"other"), None);
        for at in 0..text.len() {
            let mut forged = text.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            assert_eq!(Token::open(&forged, b"secret"), None, "byte {at}");
        }
        for wrong in [&b""[..], b"AA", b"not a token", &text.as_bytes()[4..]] {
            assert_eq!((Token::open(wrong, b"secret"), Token::issued_s(b"")), (None, None));
        }
    }
}
