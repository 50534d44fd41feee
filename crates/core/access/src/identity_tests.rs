use crate::{ApiToken, Change, ClientCertificate, Identity, Proof, Refused, Rejection, Right, User, Users};
use bytes::Bytes;
use std::sync::Arc;
use stdx::WallMs;

const NOW: WallMs = WallMs(1_000);

fn words(line: &str) -> Vec<Bytes> {
    line.split_ascii_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// Carries out a change as the system shard does, and checks that the result survives encoding.
fn change(users: &mut Users, change: Change, line: &str) -> Result<(), Refused> {
    let given = words(line);
    let command: Vec<_> = change.words(given[0].clone(), given[1..].to_vec()).collect();
    users.execute(&command[2], &command[3..])?;
    assert_eq!(Users::decode(&users.encode()).as_ref(), Ok(&*users), "{line}");
    Ok(())
}

fn with_roles(user_rules: &str) -> Users {
    let mut users = Users::default();
    change(&mut users, Change::CreateRole, "a namespaces=a ~a* +get +copy").unwrap();
    change(&mut users, Change::CreateRole, "b namespaces=a,b %R~b* ~c +@all").unwrap();
    change(&mut users, Change::CreateUser, &format!("u on {user_rules}")).unwrap();
    users
}

fn allows(user: &Arc<User>, namespace: &str, line: &str) -> bool {
    let words = words(line);
    user.within(namespace).check(command::named(&words).unwrap(), &words).is_ok()
}

fn certificate(name: &str) -> ClientCertificate {
    ClientCertificate { common_name: name.to_owned(), serial: "ab1".to_owned(), expires: WallMs(2_000) }
}

#[test]
fn roles_hold_in_their_namespaces_and_do_not_combine() {
    let users = with_roles("roles=a,b");
    let user = users.get(b"u").unwrap();
    assert!(allows(user, "a", "get a1") && allows(user, "a", "get b1") && allows(user, "b", "copy b1 c"));
    assert!(!allows(user, "b", "get a1") && !allows(user, "a", "set a1 v") && !allows(user, "a", "copy b1 a1"));
    assert!(user.may_use("b") && !user.may_use("default") && user.is_tenant());
    assert_eq!(user.key_patterns("a", "get", false), ["a*", "b*", "c"]);
    assert_eq!(user.key_patterns("a", "set", true), ["c"]);
    assert!(user.key_patterns("default", "get", false).is_empty());
}

#[test]
fn own_rules_do_not_reach_into_the_namespace_of_a_role() {
    let users = with_roles("roles=a ~* +@all");
    let user = users.get(b"u").unwrap();
    assert!(allows(user, "default", "set k v") && !allows(user, "a", "set k v"));
}

#[test]
fn holders_follow_a_role_and_do_not_get_a_deleted_one_back() {
    let mut users = with_roles("roles=a");
    change(&mut users, Change::UpdateRole, "a rights=view resetrules ~* +set").unwrap();
    let user = users.get(b"u").unwrap();
    assert!(allows(user, "a", "set k v") && !allows(user, "a", "get a1"));
    assert!(user.has_right(Right::View) && !user.has_right(Right::Operate));
    change(&mut users, Change::DeleteRole, "a").unwrap();
    change(&mut users, Change::CreateRole, "a rights=admin").unwrap();
    assert!(!users.get(b"u").unwrap().has_roles());
}

#[test]
fn the_old_format_is_written_while_nothing_needs_the_new_one() {
    let mut users = Users::default();
    for (step, line, format) in [
        (Change::CreateUser, "u on >password", 1),
        (Change::UpdateUser, "u +role=viewer", 2),
        (Change::UpdateUser, "u resetroles", 1),
        (Change::RevokeCertificate, "00:AB", 2),
        (Change::RestoreCertificate, "ab", 1),
        (Change::CreateRole, "r", 2),
        (Change::DeleteRole, "r", 1),
    ] {
        change(&mut users, step, line).unwrap();
        assert_eq!(users.encode()[0], format, "{line}");
    }
}

#[test]
fn bad_changes_name_the_cause_and_change_nothing() {
    let mut users = with_roles("");
    let before = users.clone();
    for (step, line, expected) in [
        (Change::CreateUser, "u", "EXISTS user 'u'"),
        (Change::UpdateUser, "v on", "NOUSER"),
        (Change::UpdateUser, "u +role=c", "NOROLE"),
        (Change::UpdateUser, "u -role=c", "NOROLE"),
        (Change::UpdateUser, "u (>secret)", "ERR Error in ACL SETUSER modifier '(redacted)'"),
        (Change::DeleteUser, "default", "ERR The 'default' user"),
        (Change::CreateRole, "admin", "EXISTS role"),
        (Change::CreateRole, "a,b", "ERR 'a,b': the name of a role"),
        (Change::UpdateRole, "viewer rights=admin", "BUILTIN"),
        (Change::UpdateRole, "a nopass", "ERR 'nopass': Syntax error"),
        (Change::RevokeToken, "1", "NOTOKEN"),
        (Change::RevokeCertificate, "xyz", "ERR 'xyz': a serial number"),
    ] {
        let refused = change(&mut users, step, line).unwrap_err().to_string();
        assert!(refused.starts_with(expected) && users == before, "{line}: {refused}");
    }
}

#[test]
fn a_token_ends_with_its_expiry_its_revocation_and_its_user() {
    let (token, text) = ApiToken::issue(&[7; 40], "ci:1", NOW, Some(WallMs(2_000))).unwrap();
    let users = with_roles(&token.rule());
    let identity = users.check_token(text.as_bytes(), NOW).unwrap();
    assert_eq!(users.check_token(&text.as_bytes()[..text.len() - 1], NOW), Err(Rejection::UnknownToken));
    assert_eq!(users.check_token(text.as_bytes(), WallMs(2_000)), Err(Rejection::Expired));
    assert!(users.resolve(&identity, NOW).is_some());
    for (step, line) in [(Change::RevokeToken, &*token.id), (Change::UpdateUser, "u off"), (Change::DeleteUser, "u")] {
        let mut users = users.clone();
        change(&mut users, step, line).unwrap();
        assert!(users.resolve(&identity, NOW).is_none(), "{line}");
    }
}

#[test]
fn a_stored_root_takes_the_certificate_but_not_the_password_file() {
    let mut users = Users::default();
    let is_admin = |users: &Users, identity| users.resolve(identity, NOW).map(|user| user.is_admin());
    let by_certificate = users.check_certificate(&certificate("root"), NOW).unwrap();
    let by_file = Identity { proof: Proof::RootPassword, ..by_certificate.clone() };
    assert_eq!(is_admin(&users, &by_certificate), Some(true));
    assert_eq!(users.check_certificate(&certificate("nobody"), NOW), Err(Rejection::UnknownUser));
    change(&mut users, Change::CreateUser, "root on").unwrap();
    assert_eq!((is_admin(&users, &by_certificate), is_admin(&users, &by_file)), (Some(false), Some(true)));
    change(&mut users, Change::RevokeCertificate, "0A:B1").unwrap();
    assert_eq!(is_admin(&users, &by_certificate), None);
}

#[test]
fn an_oidc_user_has_exactly_its_roles_whatever_its_name() {
    let users = with_roles("roles=admin");
    for name in ["oidc:ann", "root", "default", "u"] {
        let proof = Proof::Oidc { roles: vec!["a".to_owned(), "unknown".to_owned()] };
        let user = users.resolve(&Identity::new(name.into(), proof), NOW).unwrap();
        assert!(user.may_use("a") && !user.may_use("default") && !user.is_admin(), "{name}");
    }
}
