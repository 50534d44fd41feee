//! Users as the rules that make them.

use crate::confinement::confined_credential;
use crate::selector::{KeyPattern, Patterns, Selector};
use crate::user::User;

impl User {
    /// The words of its flags.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.enabled { "on" } else { "off" }];
        flags.extend(self.no_password.then_some("nopass"));
        flags.push(if self.sanitize { "sanitize-payload" } else { "skip-sanitize-payload" });
        flags
    }

    /// The hashes of its passwords.
    #[must_use]
    pub fn passwords(&self) -> Vec<String> {
        self.passwords.iter().map(ToString::to_string).chain(self.slow_hashes.iter().map(ToString::to_string)).collect()
    }

    /// What it may do by itself, outside of parentheses.
    #[must_use]
    pub fn root(&self) -> &Selector {
        &self.root
    }

    /// What it may do besides.
    #[must_use]
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// The rules that make this user from a new one, in one line.
    #[must_use]
    pub fn describe(&self) -> Vec<u8> {
        self.rules().join(&b' ')
    }

    /// The rules that make this user from a new one; each selector is one.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let words = |list: Vec<&str>| list.into_iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let mut rules = words(self.flags());
        rules.extend(self.passwords.iter().map(|hash| format!("#{hash}").into_bytes()));
        for hash in &self.slow_hashes {
            rules.push(confined_credential(&hash.to_string(), self.tenant_of_password(hash)).into_bytes());
        }
        rules.extend(self.tokens().map(|token| token.rule().into_bytes()));
        rules.extend(self.permission_rules());
        rules
    }

    /// Its rules without flags and credentials.
    #[must_use]
    pub fn permission_rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.root.rules();
        rules.extend(self.selectors.iter().map(Selector::in_parentheses));
        rules.extend(self.scope_rules().into_iter().map(String::into_bytes));
        rules
    }
}

impl Selector {
    /// Its commands: `-@all +get`.
    #[must_use]
    pub fn commands(&self) -> String {
        self.commands.describe()
    }

    /// Its patterns of keys: `~a* %R~b*`.
    #[must_use]
    pub fn keys(&self) -> Vec<u8> {
        self.key_rules().join(&b' ')
    }

    /// Its patterns of channels: `&news.*`.
    #[must_use]
    pub fn channels(&self) -> Vec<u8> {
        self.channel_rules().join(&b' ')
    }

    pub(crate) fn in_parentheses(&self) -> Vec<u8> {
        [b"(".as_slice(), &self.rules().join(&b' '), b")"].concat()
    }

    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.key_rules();
        if !self.channels.is_all() {
            rules.push(b"resetchannels".to_vec());
        }
        rules.extend(self.channel_rules());
        rules.extend(self.commands().split(' ').map(|rule| rule.as_bytes().to_vec()));
        rules
    }

    fn key_rules(&self) -> Vec<Vec<u8>> {
        match &self.keys {
            Patterns::All => vec![b"~*".to_vec()],
            Patterns::These(these) => these.iter().map(key_rule).collect(),
        }
    }

    fn channel_rules(&self) -> Vec<Vec<u8>> {
        match &self.channels {
            Patterns::All => vec![b"&*".to_vec()],
            Patterns::These(these) => these.iter().map(|p| [b"&".as_slice(), p].concat()).collect(),
        }
    }
}

fn key_rule(key: &KeyPattern) -> Vec<u8> {
    let sign: &[u8] = match (key.may.read, key.may.write) {
        (true, true) => b"~",
        (true, false) => b"%R~",
        _ => b"%W~",
    };
    [sign, &key.pattern].concat()
}
