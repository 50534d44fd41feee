//! Session ids, which are secret, and handles, which are not.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use std::fmt;

/// Among a hundred million users, two share a tag with a probability below 10^-8.
const TAG_BYTES: usize = 10;
const SERIAL_BITS: u32 = 48;
const HANDLE_BYTES: usize = 16;
const SECRET_BYTES: usize = 32;
const ID_BYTES: usize = HANDLE_BYTES + SECRET_BYTES;
/// Lets secret scanners recognise an id.
const ID_PREFIX: &str = "psid_";

const _: () = assert!(TAG_BYTES + SERIAL_BITS as usize / 8 == HANDLE_BYTES);

/// Names a session without granting its use. It survives rotations that keep the user. Shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Handle(u128);

impl Handle {
    /// Parses the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Handle> {
        let is_hex = text.len() == 2 * HANDLE_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_hex).map(Handle)
    }

    /// A handle of an anonymous session.
    pub(crate) fn random(random: &[u8; 32]) -> Handle {
        Handle(u128::from_be_bytes(*random.first_chunk().expect("32 bytes hold a handle")))
    }
}

impl fmt::Display for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The start of all handles of one user. The salt keeps a handle or an id from revealing the user's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UserTag(u128);

impl UserTag {
    pub fn new(salt: &[u8], user: &str) -> UserTag {
        let digest = Sha256::new().chain_update(salt).chain_update(user).finalize().into();
        UserTag::of(Handle::random(&digest))
    }

    pub fn of(handle: Handle) -> UserTag {
        UserTag(handle.0 >> SERIAL_BITS)
    }

    pub fn handle(self, random: &[u8; 32]) -> Handle {
        Handle(self.0 << SERIAL_BITS | Handle::random(random).0 >> (u128::BITS - SERIAL_BITS))
    }
}

impl fmt::Display for UserTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0width$x}", self.0, width = 2 * TAG_BYTES)
    }
}

/// The credential of a session: its handle and 256 random bits.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionId([u8; ID_BYTES]);

impl SessionId {
    pub(crate) fn new(handle: Handle, secret: &[u8; SECRET_BYTES]) -> SessionId {
        let mut id = [0; ID_BYTES];
        id[..HANDLE_BYTES].copy_from_slice(&handle.0.to_be_bytes());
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
        Handle(u128::from_be_bytes(*self.0.first_chunk().expect("an id begins with a handle")))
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

    #[test]
    fn a_tag_depends_on_the_salt_and_the_user() {
        // Stored keys depend on this value.
        assert_eq!(UserTag::new(b"salt", "ann").to_string(), "43e65e7f7ea7c28977d9");
        assert_ne!(UserTag::new(b"pepper", "ann"), UserTag::new(b"salt", "ann"));
    }
}
