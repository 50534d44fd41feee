//! Which commands a selector allows.

use crate::rules::has_blanks;
use command::{COMMAND_COUNT, Category, CommandId, Spec, lookup, specs};
use std::fmt::Write as _;

/// Words of the set of allowed commands.
const WORDS: usize = COMMAND_COUNT.div_ceil(64);

/// A rule about commands that names nothing known, or says what cannot be said.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Invalid {
    Unknown,
    Syntax,
    ArgumentOfSubcommand,
}

/// The commands that are allowed: a set for the decision, and the rules it came from for whoever asks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Commands {
    allowed: [u64; WORDS],
    /// Whether the rules begin with all commands: those of later versions are then allowed, too.
    from_all: bool,
    /// Commands without subcommands that are allowed with this first argument only.
    first_arguments: Vec<(CommandId, String)>,
    /// What was said since `+@all` or `-@all`: `+get`, `-@write`.
    rules: Vec<(bool, String)>,
}

impl Commands {
    /// No command.
    pub(crate) fn none() -> Commands {
        Commands { allowed: [0; WORDS], from_all: false, first_arguments: Vec::new(), rules: Vec::new() }
    }

    /// Every command.
    pub(crate) fn all() -> Commands {
        Commands { allowed: [u64::MAX; WORDS], from_all: true, ..Commands::none() }
    }

    /// Whether nothing is left out.
    pub(crate) fn every(&self) -> bool {
        self.allowed == [u64::MAX; WORDS]
    }

    /// Whether no command is allowed.
    pub(crate) fn is_empty(&self) -> bool {
        self.allowed == [0; WORDS] && self.first_arguments.is_empty()
    }

    /// Whether the command that `words` spell is allowed.
    pub(crate) fn allow<W: AsRef<[u8]>>(&self, spec: &Spec, words: &[W]) -> bool {
        let at = spec.id.index();
        if self.allowed[at / 64] & 1 << (at % 64) != 0 {
            return true;
        }
        let Some(first) = words.get(1) else { return false };
        self.first_arguments
            .iter()
            .any(|(id, argument)| *id == spec.id && argument.as_bytes().eq_ignore_ascii_case(first.as_ref()))
    }

    /// `+name`, `-name`, `+@category` and their like, without the sign.
    ///
    /// # Errors
    /// Nothing was changed.
    pub(crate) fn rule(&mut self, on: bool, rule: &str) -> Result<(), Invalid> {
        let rule = rule.to_ascii_lowercase();
        if let Some(category) = rule.strip_prefix('@') {
            let category = Category::ALL.iter().copied().find(|c| c.name() == category).ok_or(Invalid::Unknown)?;
            specs().iter().filter(|spec| spec.categories.has(category)).for_each(|spec| self.set(spec, on));
        } else if let Some(spec) = lookup(rule.as_bytes()) {
            self.set(spec, on);
        } else {
            self.first_argument(on, &rule)?;
        }
        self.note(on, rule);
        Ok(())
    }

    /// A rule of a later version: what it speaks of does not exist here.
    pub(crate) fn foreign_rule(&mut self, on: bool, rule: &str) {
        self.note(on, rule.to_ascii_lowercase());
    }

    /// `select|0`: a command that has no subcommands, with one first argument. That may be allowed, not denied.
    fn first_argument(&mut self, on: bool, rule: &str) -> Result<(), Invalid> {
        let (name, argument) = rule.rsplit_once('|').filter(|_| on).ok_or(Invalid::Unknown)?;
        let spec = lookup(name.as_bytes()).ok_or(Invalid::Unknown)?;
        if spec.container.is_some() {
            return Err(Invalid::ArgumentOfSubcommand);
        }
        if argument.is_empty() || has_blanks(argument.as_bytes()) {
            return Err(Invalid::Syntax);
        }
        if !spec.subcommands().is_empty() {
            return Err(Invalid::Unknown);
        }
        // Last, as `note` puts the rule: what is read back is the same.
        self.first_arguments.retain(|(id, known)| *id != spec.id || known != argument);
        self.first_arguments.push((spec.id, argument.to_owned()));
        Ok(())
    }

    /// A command with its subcommands.
    fn set(&mut self, spec: &Spec, on: bool) {
        self.first_arguments.retain(|(id, _)| *id != spec.id);
        for id in std::iter::once(spec).chain(spec.subcommands()).map(|s| s.id.index()) {
            let bit = 1 << (id % 64);
            if on { self.allowed[id / 64] |= bit } else { self.allowed[id / 64] &= !bit }
        }
    }

    /// A rule replaces earlier ones about the same, and a command's those about its subcommands.
    fn note(&mut self, on: bool, rule: String) {
        let covered = |earlier: &str| earlier.strip_prefix(&rule).is_some_and(|r| r.is_empty() || r.starts_with('|'));
        self.rules.retain(|(_, earlier)| !covered(earlier));
        self.rules.push((on, rule));
    }

    /// The rules that make this set from nothing: `+@all -@write +set`.
    pub(crate) fn describe(&self) -> String {
        let mut text = String::from(if self.from_all { "+@all" } else { "-@all" });
        for (on, rule) in &self.rules {
            // Writing to a string cannot fail.
            let _ = write!(text, " {}{rule}", if *on { '+' } else { '-' });
        }
        text
    }
}
