//! Merging the users and roles of a backup into those of a cluster.

use crate::change::Refused;
use crate::user::User;
use crate::users::{DEFAULT_USER, Users};
use std::sync::Arc;

/// What an import did with the users or the roles that differ from the cluster's.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Imported {
    /// The cluster did not have them.
    pub added: Vec<String>,
    /// The backup's version is in force.
    pub replaced: Vec<String>,
    /// The cluster's version stays in force.
    pub kept: Vec<String>,
}

/// What [`Users::import`] did.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImportReport {
    /// Users, with their passwords and API tokens.
    pub users: Imported,
    /// Roles.
    pub roles: Imported,
}

/// Whether two users have the same credentials and rules.
fn is_same(a: &User, b: &User) -> bool {
    a.rules() == b.rules()
}

impl Users {
    /// Adds the users, roles and revoked certificates of a backup. Nothing is deleted.
    ///
    /// A user or role that exists is replaced only with `replace`, and never if it is the `caller` or one of its roles. The default
    /// user is the exception. It is replaced also if it was never changed, and also if it is the caller, provided that some user can
    /// then still manage the users.
    ///
    /// # Errors
    /// The result would be too large. Nothing was changed.
    pub fn import(&mut self, backup: &Users, replace: bool, caller: &[u8]) -> Result<ImportReport, Refused> {
        let mut report = ImportReport::default();
        self.commit(|users| {
            users.revoked.extend(backup.revoked.iter().cloned());
            users.add_hold_keys(&backup.hold_keys);
            report.roles = users.import_roles(backup, replace, caller);
            report.users = users.import_users(backup, replace, caller);
            users.import_default(backup, replace, caller, &mut report.users);
            Ok(())
        })?;
        Ok(report)
    }

    fn import_roles(&mut self, backup: &Users, replace: bool, caller: &[u8]) -> Imported {
        let held = self.get(caller).map(|user| user.role_names.clone()).unwrap_or_default();
        let mut imported = Imported::default();
        for (name, role) in &backup.roles {
            match self.roles.get(name) {
                Some(own) if own == role => continue,
                Some(_) if !replace || held.contains(name) => {
                    imported.kept.push(name.clone());
                    continue;
                }
                Some(_) => imported.replaced.push(name.clone()),
                None => imported.added.push(name.clone()),
            }
            self.roles.insert(name.clone(), role.clone());
        }
        imported
    }

    fn import_users(&mut self, backup: &Users, replace: bool, caller: &[u8]) -> Imported {
        let mut imported = Imported::default();
        for user in backup.iter().filter(|user| user.name != DEFAULT_USER) {
            let name = String::from_utf8_lossy(&user.name).into_owned();
            match self.get(&user.name) {
                Some(own) if is_same(own, user) => continue,
                Some(_) if !replace || user.name == caller => {
                    imported.kept.push(name);
                    continue;
                }
                Some(_) => imported.replaced.push(name),
                None => imported.added.push(name),
            }
            // Connections of an earlier user of this name end.
            self.by_name.insert(user.name.clone(), Arc::new(User { created: self.version, ..(**user).clone() }));
        }
        imported
    }

    fn import_default(&mut self, backup: &Users, replace: bool, caller: &[u8], imported: &mut Imported) {
        self.link();
        let Some((own, theirs)) = self.get(DEFAULT_USER).zip(backup.get(DEFAULT_USER)) else { return };
        if is_same(own, theirs) {
            return;
        }
        let can_log_in = |user: &User| {
            let has_secret = user.has_fast_hashes() || !user.slow_hashes.is_empty() || !user.tokens.is_empty();
            user.enabled && (user.no_password || has_secret)
        };
        let keeps_an_admin = caller != DEFAULT_USER
            || (can_log_in(theirs) && theirs.is_unrestricted_everywhere())
            || self.iter().any(|user| user.name != DEFAULT_USER && can_log_in(user) && user.is_admin());
        let is_unchanged = is_same(own, &User::unrestricted(own.name.clone()));
        let name = String::from_utf8_lossy(DEFAULT_USER).into_owned();
        if (is_unchanged || (replace && caller != DEFAULT_USER)) && keeps_an_admin {
            let user = User { created: own.created, ..(**theirs).clone() };
            self.by_name.insert(user.name.clone(), Arc::new(user));
            imported.replaced.push(name);
        } else {
            imported.kept.push(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Change;
    use bytes::Bytes;

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    /// Each line is a name and its rules.
    fn users(lines: &[&str]) -> Users {
        let mut users = Users::default();
        for line in lines.iter().map(|line| words(line)) {
            users.set(&line[0], &line[1..]).unwrap();
        }
        users
    }

    fn admits(users: &Users, name: &str, password: &str) -> bool {
        users.get(name.as_bytes()).unwrap().admits(password.as_bytes())
    }

    #[test]
    fn existing_users_are_replaced_only_on_request_and_the_caller_never() {
        let mut backup = users(&["ann on >old", "bob on >old", "cy on >old"]);
        backup.change(Change::CreateRole, &"readers".into(), &words("+get")).unwrap();
        backup.change(Change::RevokeCertificate, &"1f".into(), &[]).unwrap();
        let mut own = users(&["ann on >new", "bob on >new", "dee on >new"]);

        let report = own.import(&backup, false, b"ann").unwrap();
        assert_eq!((report.users.added, report.users.kept), (vec!["cy".into()], vec!["ann".into(), "bob".into()]));
        assert_eq!(report.roles.added, ["readers"]);
        assert!(admits(&own, "bob", "new") && admits(&own, "cy", "old") && own.revoked().eq(backup.revoked()));

        let report = own.import(&backup, true, b"ann").unwrap();
        assert_eq!((report.users.replaced, report.users.kept), (vec!["bob".into()], vec!["ann".into()]));
        assert!(admits(&own, "ann", "new") && admits(&own, "bob", "old") && admits(&own, "dee", "new"));
        assert_eq!(Users::decode(&own.encode()), Ok(own));
    }

    #[test]
    fn a_default_user_who_restores_keeps_its_password() {
        let mut own = users(&["default >new"]);
        own.import(&users(&["default >old"]), true, b"default").unwrap();
        assert!(admits(&own, "default", "new") && !admits(&own, "default", "old"));
    }

    #[test]
    fn the_default_user_is_taken_unless_that_leaves_no_admin() {
        let is_taken = |own: &[&str], backup: &[&str], caller: &str| {
            users(own).import(&users(backup), false, caller.as_bytes()).unwrap().users.replaced == ["default"]
        };
        assert!(is_taken(&[], &["default >secret"], "default"));
        assert!(!is_taken(&["default >own"], &["default >secret"], "default"));
        assert!(!is_taken(&[], &["default off"], "default"));
        assert!(is_taken(&[], &["default off"], "root"));
        assert!(is_taken(&[], &["default off", "ann on >secret +role=admin"], "default"));
    }
}
