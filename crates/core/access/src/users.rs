//! All users, roles and revoked certificates, as one versioned value.
//!
//! ```text
//!  0        1            9
//!  ┌────────┬────────────┬────────────────┬──────────────────────────────────────────────────────────────┐
//!  │ format │ version u64│ entries varint │ entry: name bytes │ created u64 │ rules varint │ rule bytes … │ …
//!  └────────┴────────────┴────────────────┴──────────────────────────────────────────────────────────────┘
//! ```
//! Integers are little-endian; `bytes` is a varint length and the bytes. A rule is a word of ACL SETUSER, a selector in its
//! parentheses being one; together they make the user from a new one.
//!
//! Format 1 has only users. Format 2 is written only while something needs it: an entry `role NAME`, an entry
//! `revoked SERIAL`, the entry `token key`, or a user with roles, API tokens or an Argon2id hash. No user's name contains a space.
//! The entry `hold keys` also needs `Feature::HoldKeys`.

use crate::api_token::ApiToken;
use crate::password::Digest;
use crate::role::Role;
use crate::user::User;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::codec::{DecodeError, Put, Reader};

/// The user that every connection begins as. It always exists.
pub const DEFAULT_USER: &[u8] = b"default";

/// The format that every release reads.
const FORMAT_PLAIN: u8 = 1;
/// The format that needs `Feature::Identity`.
const FORMAT_IDENTITY: u8 = 2;

const ROLE_ENTRY: &str = "role ";
const REVOKED_ENTRY: &str = "revoked ";
const TOKEN_KEY_ENTRY: &str = "token key";
const HOLD_KEYS_ENTRY: &str = "hold keys";

/// All users, roles and revoked certificates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Users {
    pub(crate) version: u64,
    pub(crate) by_name: BTreeMap<Bytes, Arc<User>>,
    /// The roles that are not built in.
    pub(crate) roles: BTreeMap<String, Arc<Role>>,
    /// The serial numbers of revoked client certificates.
    pub(crate) revoked: BTreeSet<String>,
    /// Signs the auth tokens of logins on the etcd port. The first such login sets it.
    pub(crate) token_key: Option<Digest>,
    /// The keys of the pseudonyms in legal holds. They are kept here to be secret, and yet in backups.
    pub(crate) hold_keys: Vec<Digest>,
    /// The owner of each API token, derived by `link`.
    pub(crate) token_owners: BTreeMap<String, Bytes>,
    /// Whether any user has an Argon2id hash, derived by `link`.
    pub(crate) has_slow_hashes: bool,
}

/// Those of a new cluster: the default user, who may everything without a password.
impl Default for Users {
    fn default() -> Users {
        let name = Bytes::from_static(DEFAULT_USER);
        Users {
            version: 0,
            by_name: BTreeMap::from([(name.clone(), Arc::new(User::unrestricted(name)))]),
            roles: BTreeMap::new(),
            revoked: BTreeSet::new(),
            token_key: None,
            hold_keys: Vec::new(),
            token_owners: BTreeMap::new(),
            has_slow_hashes: false,
        }
    }
}

/// An entry, as drawn above.
struct Entry {
    name: Bytes,
    created: u64,
    rules: Vec<Bytes>,
}

impl Entry {
    fn put(name: &[u8], created: u64, rules: &[Vec<u8>], out: &mut Vec<u8>) {
        out.put_bytes(name);
        out.put_u64(created);
        out.put_varint(rules.len() as u64);
        rules.iter().for_each(|rule| out.put_bytes(rule));
    }

    fn read(r: &mut Reader) -> Result<Entry, DecodeError> {
        let (name, created) = (r.bytes()?, r.u64()?);
        let rules = (0..r.varint()?).map(|_| r.bytes()).collect::<Result<_, _>>()?;
        Ok(Entry { name, created, rules })
    }

    fn name_after(&self, kind: &str) -> Option<String> {
        self.name.strip_prefix(kind.as_bytes()).map(|name| String::from_utf8_lossy(name).into_owned())
    }

    fn into_user(self) -> Result<User, DecodeError> {
        let mut user = User::new(self.name, self.created);
        let applied = self.rules.iter().try_for_each(|rule| user.restore(rule));
        applied.map(|()| user).map_err(|_| DecodeError::Malformed("rule of a user"))
    }
}

impl User {
    /// Appends the user, as drawn above.
    pub fn encode(&self, out: &mut Vec<u8>) {
        Entry::put(&self.name, self.created, &self.rules(), out);
    }

    /// Reads what `encode` wrote. The roles of the result grant nothing: only [`Users`] knows their definitions.
    ///
    /// # Errors
    /// The bytes are damaged.
    pub fn decode(r: &mut Reader) -> Result<User, DecodeError> {
        Entry::read(r)?.into_user()
    }
}

impl Users {
    /// Rises with every change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The stored user of this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// All stored users, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// The built-in or stored role of this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(name).or_else(|| Role::built_in().iter().find(|role| role.name == name))
    }

    /// All roles: the built-in ones, then the others by name.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        Role::built_in().iter().chain(self.roles.values())
    }

    /// The API token with this identifier, and its owner.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<(&Arc<User>, &ApiToken)> {
        let user = self.get(self.token_owners.get(id)?)?;
        Some((user, user.tokens.get(id)?))
    }

    /// Whether the client certificate with this serial number is revoked.
    #[must_use]
    pub fn is_revoked(&self, serial: &str) -> bool {
        self.revoked.contains(if serial.is_empty() { "0" } else { serial })
    }

    /// The serial numbers of the revoked client certificates.
    pub fn revoked(&self) -> impl Iterator<Item = &str> {
        self.revoked.iter().map(String::as_str)
    }

    /// The keys of the pseudonyms in legal holds: this cluster's, and those that restores have brought.
    pub fn hold_keys(&self) -> impl Iterator<Item = [u8; 32]> {
        self.hold_keys.iter().map(|key| key.0)
    }

    pub(crate) fn add_hold_keys(&mut self, keys: &[Digest]) {
        for key in keys {
            if !self.hold_keys.contains(key) {
                self.hold_keys.push(*key);
            }
        }
    }

    /// Whether any user has an Argon2id hash.
    #[must_use]
    pub fn has_slow_hashes(&self) -> bool {
        self.has_slow_hashes
    }

    /// Gives each user the definitions of its roles, and rebuilds the derived fields.
    pub(crate) fn link(&mut self) {
        let mut by_name = std::mem::take(&mut self.by_name);
        self.token_owners.clear();
        for user in by_name.values_mut() {
            let roles: Vec<_> = user.role_names().filter_map(|name| self.role(name)).cloned().collect();
            if user.roles != roles {
                Arc::make_mut(user).roles = roles;
            }
            self.token_owners.extend(user.tokens.keys().map(|id| (id.clone(), user.name.clone())));
        }
        self.has_slow_hashes = by_name.values().any(|user| !user.slow_hashes.is_empty());
        self.by_name = by_name;
    }

    /// The bytes for the log and for other nodes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        Users::join(&self.head(), self.parts().map(|(_, entry)| entry))
    }

    /// Format and version, encoded.
    #[must_use]
    pub fn head(&self) -> Bytes {
        let is_plain = |user: &Arc<User>| !user.has_roles() && user.tokens.is_empty() && user.slow_hashes.is_empty();
        let are_plain = self.roles.is_empty()
            && self.revoked.is_empty()
            && self.token_key.is_none()
            && self.hold_keys.is_empty()
            && self.iter().all(is_plain);
        let mut out = vec![if are_plain { FORMAT_PLAIN } else { FORMAT_IDENTITY }];
        out.put_u64(self.version);
        out.into()
    }

    pub(crate) fn entry_of_role(role: &Role) -> Bytes {
        format!("{ROLE_ENTRY}{}", role.name).into()
    }

    /// Each entry's name, and the entry encoded.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = (Bytes, Bytes)> {
        let users = self.iter().map(|user| (user.name.clone(), user.created, user.rules()));
        let roles = self.roles.values().map(|role| (Users::entry_of_role(role), 0, role.rules()));
        let revoked = self.revoked().map(|serial| (format!("{REVOKED_ENTRY}{serial}").into(), 0, Vec::new()));
        let key = self.token_key.map(|key| (TOKEN_KEY_ENTRY.into(), 0, vec![key.to_string().into_bytes()]));
        let hold_keys: Vec<_> = self.hold_keys.iter().map(|key| key.to_string().into_bytes()).collect();
        let hold_keys = (!hold_keys.is_empty()).then(|| (HOLD_KEYS_ENTRY.into(), 0, hold_keys));
        let encode = |(name, created, rules): (Bytes, u64, Vec<Vec<u8>>)| {
            let mut out = Vec::new();
            Entry::put(&name, created, &rules, &mut out);
            (name, Bytes::from(out))
        };
        Vec::from_iter(users.chain(roles).chain(revoked).chain(key).chain(hold_keys).map(encode)).into_iter()
    }

    /// What `encode` gives, from what `head` and `parts` gave. The order of the parts does not matter.
    pub fn join(head: &[u8], entries: impl ExactSizeIterator<Item: AsRef<[u8]>>) -> Bytes {
        let mut out = head.to_vec();
        out.put_varint(entries.len() as u64);
        entries.for_each(|entry| out.extend_from_slice(entry.as_ref()));
        out.into()
    }

    /// The version of encoded users, without reading them.
    ///
    /// # Errors
    /// As `decode`.
    pub fn peek_version(bytes: &Bytes) -> Result<u64, DecodeError> {
        let mut r = Reader::new(bytes.clone());
        if !matches!(r.u8()?, FORMAT_PLAIN | FORMAT_IDENTITY) {
            return Err(DecodeError::Malformed("format of users"));
        }
        r.u64()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// The bytes are damaged or of a later format.
    pub fn decode(bytes: &Bytes) -> Result<Users, DecodeError> {
        let version = Users::peek_version(bytes)?;
        let mut r = Reader::new(bytes.slice(9..));
        let mut users = Users { version, ..Users::default() };
        for _ in 0..r.varint()? {
            let entry = Entry::read(&mut r)?;
            if let Some(name) = entry.name_after(ROLE_ENTRY) {
                let mut role = Role::new(name.clone());
                let applied = entry.rules.iter().try_for_each(|rule| role.apply(rule, true));
                applied.map_err(|_| DecodeError::Malformed("rule of a role"))?;
                users.roles.insert(name, Arc::new(role));
            } else if let Some(serial) = entry.name_after(REVOKED_ENTRY) {
                users.revoked.insert(serial);
            } else if entry.name == HOLD_KEYS_ENTRY {
                let keys = entry.rules.iter().map(|hex| Digest::parse(hex).ok_or(DecodeError::Malformed("hold key")));
                users.hold_keys = keys.collect::<Result<_, _>>()?;
            } else if entry.name == TOKEN_KEY_ENTRY {
                let key = entry.rules.first().and_then(|hex| Digest::parse(hex));
                users.token_key = Some(key.ok_or(DecodeError::Malformed("token key"))?);
            } else {
                users.by_name.insert(entry.name.clone(), Arc::new(entry.into_user()?));
            }
        }
        r.finish()?;
        users.link();
        Ok(users)
    }
}
