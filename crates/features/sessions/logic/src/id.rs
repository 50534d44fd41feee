//! Session ids, which are secret.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use layer::session_keys::{HANDLE_BYTES, Handle};
use sha2::{Digest as _, Sha256};
use std::fmt;

const SECRET_BYTES: usize = 32;
const ID_BYTES: usize = HANDLE_BYTES + SECRET_BYTES;
/// Lets secret scanners recognise an id.
const ID_PREFIX: &str = "psid_";

/// The credential of a session: its handle and 256 random bits.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionId([u8; ID_BYTES]);

impl SessionId {
    pub(crate) fn new(handle: Handle, secret: &[u8; SECRET_BYTES]) -> SessionId {
        let mut id = [0; ID_BYTES];
        id[..HANDLE_BYTES].copy_from_slice(&handle.to_bytes());
        id[HANDLE_BYTES..].copy_from_slice(secret);
        SessionId(id)
    }

    /// Parses the text of [`SessionId::expose`].
    #[must_use]
    pub fn parse(text: &str) -> Option<SessionId> {
        let encoded = text.strip_prefix(ID_PREFIX).filter(|encoded| encoded.len() == ID_BYTES / 3 * 4)?;
        URL_SAFE_NO_PAD.decode(encoded).ok()?.try_into().ok().map(SessionId)
    }

    /// The text for the client. It needs no escaping in a cookie or a header.
    #[must_use]
    pub fn expose(&self) -> String {
        ID_PREFIX.to_owned() + &URL_SAFE_NO_PAD.encode(self.0)
    }

    /// The session that it claims to belong to.
    #[must_use]
    pub fn handle(&self) -> Handle {
        Handle::from_bytes(*self.0.first_chunk().expect("an id begins with a handle"))
    }

    /// What is stored in its place.
    pub(crate) fn digest(&self) -> [u8; 32] {
        Sha256::digest(self.0).into()
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionId({}, ..)", self.handle())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use layer::session_keys::UserTag;

    #[test]
    fn ids_and_handles_have_one_text_form() {
        let tag = UserTag::new(b"salt", "ann");
        let handle = tag.handle(&[0xab; 32]);
        assert_eq!(handle.to_string(), format!("{tag}abababababab"));
        assert_eq!((Handle::parse(&handle.to_string()), UserTag::of(handle)), (Some(handle), tag));
        assert_eq!(Handle::parse(&format!("+{}", "0".repeat(31))), None);

        let id = SessionId::new(handle, &[7; 32]);
        let text = id.expose();
        assert_eq!((SessionId::parse(&text), id.handle()), (Some(id.clone()), handle));
        for wrong in ["", &text[1..], &text[..text.len() - 1], &format!("{text}="), &handle.to_string()] {
            assert_eq!(SessionId::parse(wrong), None);
        }
        assert_eq!(format!("{id:?}"), format!("SessionId({handle}, ..)"));
    }
}
