//! What an operation destroys. Every row of the table has to say so.
//!
//! Invariant: what destroys data has a preview, and each of its commands has `--dry-run` and asks on a terminal. The tests here, in
//! `polder::confirm` and in tests/e2e/test_previews.py read that from the table.

use super::Operation;

/// What is lost by an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destroys {
    /// It reads or adds, or drops only what its source still has.
    Nothing,
    /// It replaces or removes settings, which can be set again.
    Settings,
    /// It is an application's write, and overwrites or deletes the records that it names, as on the data ports.
    NamedRecords,
    /// Keys, history, backups, sessions, users or credentials, which no operation brings back.
    Data {
        /// The operation that shows beforehand what is at stake.
        preview: Operation,
        /// The subcommands of `polder` that destroy data by it.
        commands: &'static [&'static str],
    },
}

/// [`Destroys::Data`], for a row.
pub(super) const fn data(preview: Operation, commands: &'static [&'static str]) -> Destroys {
    Destroys::Data { preview, commands }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_destroys_data_has_a_preview_that_does_not() {
        for operation in Operation::all() {
            let Destroys::Data { preview, commands } = operation.destroys() else { continue };
            assert!(!commands.is_empty(), "{operation:?}");
            assert_eq!(preview.destroys(), Destroys::Nothing, "{operation:?}");
            // The preview of an erasure names subjects, so it writes an audit record.
            assert!(preview.is_read() || preview == Operation::PreviewErasure, "{operation:?}");
            assert!(preview.is_for_tenants() || !operation.is_for_tenants(), "{operation:?}");
        }
    }

    #[test]
    fn the_column_agrees_with_methods_and_names() {
        let verbs = ["delete", "remove", "revoke", "erase", "deregister", "force", "purge", "drop", "clear", "reset"];
        for operation in Operation::all() {
            let (action, is_harmless) = (operation.action(), operation.destroys() == Destroys::Nothing);
            assert!(is_harmless || !operation.is_read(), "{action}");
            assert!(!is_harmless || !verbs.iter().any(|verb| action.starts_with(verb)), "{action}");
        }
    }
}
