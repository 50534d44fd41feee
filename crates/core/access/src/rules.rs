//! The words of ACL SETUSER.

use crate::api_token::ApiToken;
use crate::commands::{Commands, Invalid};
use crate::confinement;
use crate::password::Digest;
use crate::role::role_name;
use crate::selector::{KeyPattern, Patterns, Selector, Use};
use crate::slow_hash::{self, SlowHash};
use crate::tenant::Tenant;
use crate::user::User;
use bytes::Bytes;

/// A failed login tries each Argon2id hash of the user.
const SLOW_HASHES_MAX: usize = 4;

/// Why a word is no rule. The texts are those of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidRule {
    /// Neither a word nor a pattern that is known.
    #[error("Syntax error")]
    Syntax,
    /// A command or category that does not exist.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// A pattern of keys where all are allowed.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    AllKeys,
    /// A pattern of channels where all are allowed.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try \
         'resetchannels' to start with an empty list of channels"
    )]
    AllChannels,
    /// A password to be removed that is none.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// Not the hash of a password.
    #[error("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")]
    Hash,
    /// `+config|get|x`.
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    /// In `namespaces=` or `home=`.
    #[error("the name of a namespace has 1 to 63 lower-case letters, digits, - and _")]
    Namespace,
    /// In `consistency=`.
    #[error("{0}")]
    Consistency(command::InvalidConsistency),
    /// In `order=`.
    #[error("the order is key or connection")]
    Order,
    /// An invalid name of a role.
    #[error("the name of a role has 1 to 63 letters, digits, -, _ and ., and begins with a letter or digit")]
    RoleName,
    /// A malformed or too costly Argon2id hash.
    #[error("expected $argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH with at most 65536 KiB, 10 passes and 8 lanes")]
    SlowHash,
    /// One Argon2id hash too many.
    #[error("a user can have at most {SLOW_HASHES_MAX} Argon2id passwords")]
    TooManySlowHashes,
    /// An invalid label of an API token.
    #[error("the label of a token has at most 64 ASCII characters and no spaces")]
    TokenLabel,
    /// An invalid serial number of a certificate.
    #[error("a serial number has 1 to 128 hexadecimal digits")]
    Serial,
}

impl From<Invalid> for InvalidRule {
    fn from(invalid: Invalid) -> InvalidRule {
        match invalid {
            Invalid::Unknown => InvalidRule::Unknown,
            Invalid::Syntax => InvalidRule::Syntax,
            Invalid::ArgumentOfSubcommand => InvalidRule::ArgumentOfSubcommand,
        }
    }
}

/// Words as they stand in a command, with those between parentheses put together: `(~a`, `+get)` is one rule.
///
/// # Errors
/// The word with the parenthesis that is never closed.
pub(crate) fn merge_selectors(words: &[Bytes]) -> Result<Vec<Bytes>, Bytes> {
    let mut merged = Vec::with_capacity(words.len());
    let mut rest = words;
    while let Some((word, behind)) = rest.split_first() {
        let mut taken = 1;
        if word.starts_with(b"(") {
            let end = rest.iter().position(|word| word.ends_with(b")")).ok_or_else(|| word.clone())?;
            taken = end + 1;
        }
        merged.push(if taken == 1 { word.clone() } else { rest[..taken].join(&b' ').into() });
        rest = &behind[taken - 1..];
    }
    Ok(merged)
}

/// What cannot be in a name or a pattern, so that rules can be written in one line.
pub(crate) fn has_blanks(name: &[u8]) -> bool {
    name.iter().any(|b| b.is_ascii_whitespace() || matches!(b, 0 | 0x0b))
}

/// Whether a word of `ACL SETUSER` concerns roles, API tokens or Argon2id hashes, valid or not. Earlier releases know none of these.
#[must_use]
pub fn is_identity_rule(rule: &[u8]) -> bool {
    User::new(Bytes::new(), 0).apply_identity_rule(rule) != Ok(false)
}

impl User {
    /// Changes what `rule` says.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), InvalidRule> {
        self.apply_any(rule, false)
    }

    /// As `apply`, for a rule that was valid where it was written: commands that do not exist here are passed over.
    pub(crate) fn restore(&mut self, rule: &[u8]) -> Result<(), InvalidRule> {
        self.apply_any(rule, true)
    }

    fn apply_any(&mut self, rule: &[u8], lenient: bool) -> Result<(), InvalidRule> {
        match rule {
            [] => return Ok(()),
            _ if self.apply_identity_rule(rule)? => {}
            [b'>', password @ ..] => self.add_password(Digest::of(password)),
            [b'#', hash @ ..] => self.add_password(Digest::parse(hash).ok_or(InvalidRule::Hash)?),
            [b'<', password @ ..] => self.remove_password(Digest::of(password))?,
            [b'!', hash @ ..] => self.remove_password(Digest::parse(hash).ok_or(InvalidRule::Hash)?)?,
            [b'(', rules @ .., b')'] => self.selectors.push(Selector::parse(rules, lenient)?),
            _ => match rule.to_ascii_lowercase().as_slice() {
                b"on" => self.enabled = true,
                b"off" => self.enabled = false,
                b"sanitize-payload" => self.sanitize = true,
                b"skip-sanitize-payload" => self.sanitize = false,
                b"nopass" => self.clear_passwords(true),
                b"resetpass" => self.clear_passwords(false),
                b"resethome" => self.reset_home(),
                b"clearselectors" => self.selectors.clear(),
                b"reset" => *self = User::new(self.name.clone(), self.created),
                _ if self.scope.apply(rule)? => {}
                _ => self.root.apply(rule, lenient)?,
            },
        }
        let unrestricted = self.all_selectors().any(Selector::allows_everything);
        self.unrestricted = unrestricted;
        Ok(())
    }

    /// Applies a rule about roles, API tokens or Argon2id hashes. Returns `false` if it is none of these.
    fn apply_identity_rule(&mut self, rule: &[u8]) -> Result<bool, InvalidRule> {
        let hash = rule.strip_prefix(b"!").unwrap_or(rule);
        if hash.starts_with(slow_hash::PREFIX.as_bytes()) {
            let text = str::from_utf8(hash).map_err(|_| InvalidRule::SlowHash)?;
            let (text, tenant) = confinement::split(text).ok_or(InvalidRule::Namespace)?;
            let parsed = SlowHash::parse(text.as_bytes()).ok_or(InvalidRule::SlowHash)?;
            return if hash == rule { self.add_slow_hash(parsed, tenant) } else { self.remove_slow_hash(&parsed) }
                .map(|()| true);
        }
        let mut parts = rule.splitn(2, |b| *b == b'=');
        match (parts.next().unwrap_or_default().to_ascii_lowercase().as_slice(), parts.next()) {
            (b"roles" | b"role", Some(names)) => {
                self.role_names = names.split(|b| *b == b',').map(role_name).collect::<Result<_, _>>()?;
            }
            (b"+role", Some(name)) => self.role_names.extend([role_name(name)?]),
            (b"-role", Some(name)) => _ = self.role_names.remove(&role_name(name)?),
            (b"resetroles", None) => self.role_names.clear(),
            (b"token", Some(value)) => {
                let token = ApiToken::parse(value).ok_or(InvalidRule::Syntax)?;
                self.tokens.insert(token.id.clone(), token);
            }
            (b"resettokens", None) => self.tokens.clear(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn clear_passwords(&mut self, no_password: bool) {
        self.no_password = no_password;
        self.passwords.clear();
        self.slow_hashes.clear();
        self.confined_passwords.clear();
    }

    /// A hash that the user already has keeps its confinement.
    fn add_slow_hash(&mut self, hash: SlowHash, tenant: Option<Tenant>) -> Result<(), InvalidRule> {
        if !self.slow_hashes.contains(&hash) {
            if self.slow_hashes.len() == SLOW_HASHES_MAX {
                return Err(InvalidRule::TooManySlowHashes);
            }
            self.confined_passwords.extend(tenant.map(|tenant| (hash.clone(), tenant)));
            self.slow_hashes.push(hash);
        }
        self.no_password = false;
        Ok(())
    }

    fn remove_slow_hash(&mut self, hash: &SlowHash) -> Result<(), InvalidRule> {
        let at = self.slow_hashes.iter().position(|known| known == hash).ok_or(InvalidRule::NoSuchPassword)?;
        self.slow_hashes.remove(at);
        self.confined_passwords.retain(|(known, _)| known != hash);
        Ok(())
    }

    fn add_password(&mut self, password: Digest) {
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
        self.no_password = false;
    }

    fn remove_password(&mut self, password: Digest) -> Result<(), InvalidRule> {
        let at = self.passwords.iter().position(|p| *p == password).ok_or(InvalidRule::NoSuchPassword)?;
        self.passwords.remove(at);
        Ok(())
    }
}

impl Selector {
    /// Reads the rules between the parentheses of a selector.
    pub(crate) fn parse(rules: &[u8], lenient: bool) -> Result<Selector, InvalidRule> {
        let mut selector = Selector::none();
        for rule in rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
            selector.apply(rule, lenient)?;
        }
        Ok(selector)
    }

    pub(crate) fn apply(&mut self, rule: &[u8], lenient: bool) -> Result<(), InvalidRule> {
        match rule.to_ascii_lowercase().as_slice() {
            b"allkeys" | b"~*" => self.keys = Patterns::All,
            b"resetkeys" => self.keys = Patterns::NONE,
            b"allchannels" | b"&*" => self.channels = Patterns::All,
            b"resetchannels" => self.channels = Patterns::NONE,
            b"allcommands" | b"+@all" => self.commands = Commands::all(),
            b"nocommands" | b"-@all" => self.commands = Commands::none(),
            _ => match rule {
                [b'~', pattern @ ..] => self.add_keys(Use::BOTH, pattern)?,
                [b'%', rest @ ..] => {
                    let (may, pattern) = permissions(rest)?;
                    self.add_keys(may, pattern)?;
                }
                [b'&', pattern @ ..] => self.add_channels(pattern)?,
                [sign @ (b'+' | b'-'), name @ ..] => {
                    let name = std::str::from_utf8(name).map_err(|_| InvalidRule::Unknown)?;
                    match self.commands.rule(*sign == b'+', name) {
                        Err(Invalid::Unknown) if lenient => self.commands.foreign_rule(*sign == b'+', name),
                        done => done?,
                    }
                }
                _ => return Err(InvalidRule::Syntax),
            },
        }
        Ok(())
    }

    fn add_keys(&mut self, may: Use, pattern: &[u8]) -> Result<(), InvalidRule> {
        let Patterns::These(these) = &mut self.keys else { return Err(InvalidRule::AllKeys) };
        if has_blanks(pattern) {
            return Err(InvalidRule::Syntax);
        }
        let known = these.iter_mut().find(|known| known.pattern == pattern);
        let before = known.as_ref().map_or(Use::default(), |known| known.may);
        let may = Use { read: before.read || may.read, write: before.write || may.write };
        match known {
            // However it came about: `%R~* %W~*` is what `~*` is.
            _ if pattern == b"*" && may == Use::BOTH => self.keys = Patterns::All,
            Some(known) => known.may = may,
            None => these.push(KeyPattern { pattern: Bytes::copy_from_slice(pattern), may }),
        }
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), InvalidRule> {
        let Patterns::These(these) = &mut self.channels else { return Err(InvalidRule::AllChannels) };
        if has_blanks(pattern) {
            return Err(InvalidRule::Syntax);
        }
        if !these.iter().any(|known| known == pattern) {
            these.push(Bytes::copy_from_slice(pattern));
        }
        Ok(())
    }
}

/// `RW~pattern`: each letter once at most, and one of them.
fn permissions(rule: &[u8]) -> Result<(Use, &[u8]), InvalidRule> {
    // As in Redis, `%RW` without a pattern stands for the empty key.
    let at = rule.iter().position(|b| *b == b'~').unwrap_or(rule.len());
    let mut may = Use::default();
    for letter in &rule[..at] {
        let flag = match letter.to_ascii_uppercase() {
            b'R' => &mut may.read,
            b'W' => &mut may.write,
            _ => return Err(InvalidRule::Syntax),
        };
        if std::mem::replace(flag, true) {
            return Err(InvalidRule::Syntax);
        }
    }
    if may == Use::default() { Err(InvalidRule::Syntax) } else { Ok((may, rule.get(at + 1..).unwrap_or_default())) }
}
