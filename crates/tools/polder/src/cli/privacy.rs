//! The arguments of `polder privacy`.

use super::ConfirmArgs;
use super::values::{duration, path};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum PrivacyCommand {
    /// Map keys to the people whose data they hold
    Rule {
        #[command(subcommand)]
        command: Option<PrivacyRuleCommand>,
    },
    /// Assign one key to a subject
    Tag(TagArgs),
    /// Remove a key's tag
    Untag(TagArgs),
    /// Print all keys and sessions of a subject as JSON
    Export {
        /// The subject, as it appears in keys
        subject: String,
        /// Only its data in this namespace [default: all]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
    },
    #[command(flatten)]
    Erasure(ErasureCommand),
    /// Limit how long keys live
    Retention {
        #[command(subcommand)]
        command: Option<RetentionCommand>,
    },
    /// Block the erasure of a subject
    Hold {
        #[command(subcommand)]
        command: Option<HoldCommand>,
    },
    /// Show which personal data is where, and for how long
    Report,
}

#[derive(Subcommand, Debug)]
pub enum PrivacyRuleCommand {
    /// List the rules (the default)
    List,
    /// Add a rule, and show what it matches; existing keys are indexed in the background
    Add {
        /// The namespace
        namespace: String,
        /// Such as 'user:{subject}:*' or 'tenant:*:cart-{subject:uuid}-*'; the shapes are email, uuid, digits and any
        pattern: String,
        /// Only show what it would match
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a rule; its keys stay
    Remove {
        /// The rule's ID
        id: u64,
    },
}

#[derive(Args, Debug)]
pub struct TagArgs {
    /// The key's namespace
    pub namespace: String,
    /// The key; it need not exist yet
    pub key: String,
    /// The subject
    pub subject: String,
    /// The key's database
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub db: u16,
}

#[derive(Subcommand, Debug)]
pub enum RetentionCommand {
    /// List the retention rules (the default)
    List,
    /// Delete matching keys after this time; for existing keys it starts now
    #[command(alias = "add")]
    Set {
        /// The namespace
        namespace: String,
        /// Such as 'cart:*' or 'user:{subject}:visits'
        pattern: String,
        /// Such as 12h or 30d; m means minutes
        #[arg(value_parser = duration, allow_hyphen_values = true)]
        max_age: Duration,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Remove a retention rule; Redis keys lose the TTL that it gave them
    Remove {
        /// The rule's ID
        id: u64,
    },
}

#[derive(Subcommand, Debug)]
pub enum HoldCommand {
    /// List the legal holds (the default)
    List,
    /// Refuse to erase a subject until the hold is removed
    Add {
        /// The subject
        subject: String,
        /// Why, such as a case number; viewers can read it
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Hold the subject only in this namespace [default: all]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
        /// Do not let the namespace's tenant remove the hold
        #[arg(long)]
        locked: bool,
    },
    /// Remove a hold
    Remove {
        /// The hold's ID
        id: u64,
    },
}

#[derive(Subcommand, Debug)]
pub enum ErasureCommand {
    /// Erase subjects from all replicas and backups, and wait for their certificates. This cannot be undone
    Erase {
        /// The subjects, as they appear in keys; at most 1,000
        #[arg(required = true, value_name = "SUBJECT")]
        subjects: Vec<String>,
        /// Return once the erasures are recorded; they continue in the cluster
        #[arg(long, alias = "detach")]
        no_wait: bool,
        /// Erase them only in this namespace and its backups [default: all]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// List erasures and what they wait for, or print a certificate
    Erasures {
        /// Only those of this subject
        #[arg(long)]
        subject: Option<String>,
        /// Print the certificate of the erasure with this number
        #[arg(long, value_name = "ID", conflicts_with = "subject", value_parser = clap::value_parser!(u64).range(1..))]
        certificate: Option<u64>,
    },
    /// Verify a certificate of erasure, without a cluster
    Verify {
        /// The certificate, from `polder privacy erasures --certificate`
        #[arg(value_name = "FILE", value_parser = path())]
        file: PathBuf,
        /// The key that `polder audit key` prints, or a file with it
        #[arg(long, value_name = "KEY")]
        public_key: String,
    },
}
