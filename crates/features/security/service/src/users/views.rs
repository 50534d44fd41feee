//! Users and roles as the admin API shows them. No view contains a hash.

use super::refusal;
use access::{Identity, Refused, Users};
use api::{ALL_NAMESPACES, Access, ApiToken, ApiTokenList, Error, RevokedCertificates, Right};
use api::{Role, RoleList, User, UserList, WhoAmI};
use host::admin::access::{Caller, to_model};

const RIGHTS: [Right; 4] = [Right::View, Right::Operate, Right::Audit, Right::Admin];

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn shown(name: &str) -> String {
    stdx::escape(stdx::escape::prefix(name.as_bytes(), 128)).to_string()
}

pub fn whoami(caller: &Caller) -> WhoAmI {
    let identity = caller.identity.clone().unwrap_or(Identity::anonymous());
    let access = |right| match right {
        Right::View | Right::Operate => Access::Cluster(right),
        Right::Audit | Right::Admin => Access::Guarded(right),
    };
    WhoAmI {
        name: text(&identity.name),
        method: identity.proof.method().to_owned(),
        expires_ms: identity.expires.map(|at| at.0),
        roles: caller.user.iter().flat_map(|user| user.role_names()).map(str::to_owned).collect(),
        rights: RIGHTS.into_iter().filter(|right| caller.may(access(*right))).collect(),
    }
}

pub fn users(users: &Users) -> UserList {
    UserList { users: users.iter().map(|user| describe_user(user)).collect() }
}

pub fn user(users: &Users, name: &str) -> Result<User, Error> {
    let user = users.get(name.as_bytes()).ok_or_else(|| refusal(&Refused::NoUser(shown(name)).to_string()))?;
    Ok(describe_user(user))
}

fn describe_user(user: &access::User) -> User {
    let name = text(&user.name);
    let passwords = [
        (!user.slow_hashes().is_empty(), "argon2id"),
        (user.has_fast_hashes(), "sha256"),
        (user.needs_no_password(), "nopass"),
    ];
    let is_informative =
        |rule: &String| !matches!(rule.as_str(), "resetchannels" | "-@all") && !rule.starts_with("roles=");
    User {
        enabled: user.is_enabled(),
        roles: user.role_names().map(str::to_owned).collect(),
        rights: RIGHTS.into_iter().filter(|right| user.has_right(to_model(*right))).collect(),
        passwords: passwords.into_iter().filter(|(has, _)| *has).map(|(_, kind)| kind.to_owned()).collect(),
        tokens: user.tokens().map(|stored| token(&name, stored)).collect(),
        rules: user.permission_rules().iter().map(|rule| text(rule)).filter(is_informative).collect(),
        name,
    }
}

pub fn roles(users: &Users) -> RoleList {
    RoleList { roles: users.roles().map(|role| describe_role(users, role)).collect() }
}

pub fn role(users: &Users, name: &str) -> Result<Role, Error> {
    let role = users.role(name).ok_or_else(|| refusal(&Refused::NoRole(shown(name)).to_string()))?;
    Ok(describe_role(users, role))
}

fn describe_role(users: &Users, role: &access::Role) -> Role {
    let holders = users.iter().filter(|user| user.role_names().any(|name| name == role.name));
    Role {
        name: role.name.clone(),
        built_in: role.is_built_in(),
        rights: RIGHTS.into_iter().filter(|right| role.rights().any(|own| own == to_model(*right))).collect(),
        namespaces: role.namespaces().unwrap_or(vec![ALL_NAMESPACES]).into_iter().map(str::to_owned).collect(),
        rules: role.data_rules().iter().map(|rule| text(rule)).collect(),
        users: holders.map(|user| text(&user.name)).collect(),
    }
}

pub fn tokens(users: &Users) -> ApiTokenList {
    let of_user = |user: &access::User| Vec::from_iter(user.tokens().map(|stored| token(&text(&user.name), stored)));
    ApiTokenList { tokens: users.iter().flat_map(|user| of_user(user)).collect() }
}

pub fn token(user: &str, token: &access::ApiToken) -> ApiToken {
    ApiToken {
        id: token.id.clone(),
        user: user.to_owned(),
        label: token.label.clone(),
        created_ms: token.created.0,
        expires_ms: token.expires.map(|at| at.0),
    }
}

pub fn revoked(users: &Users) -> RevokedCertificates {
    RevokedCertificates { serials: users.revoked().map(str::to_owned).collect() }
}
