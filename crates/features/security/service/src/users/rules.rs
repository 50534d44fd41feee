//! Turns the bodies of requests into the rules of a change.

use super::invalid;
use access::{ROOT_USER, Tenant};
use api::{ALL_NAMESPACES, Error, ErrorCode, PASSWORD_CHARS_MAX, PASSWORD_CHARS_MIN, Secret, UpdateRole, UpdateUser};
use host::Node;
use host::admin::access::to_model;

const NAME_BYTES_MAX: usize = 128;

/// Stricter than `ACL SETUSER`, so that the name works on every port: `:` ends it in HTTP, and `/` follows a namespace.
pub fn check_new_name(name: &str) -> Result<(), Error> {
    let is_unusable = |c: char| c.is_whitespace() || c.is_control() || matches!(c, ':' | '/' | '\u{feff}');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_unusable) || matches!(name, "." | "..") {
        return Err(invalid(format!("`name`: a user's name has 1 to {NAME_BYTES_MAX} bytes, and no spaces, : or /")));
    }
    if name.as_bytes() == ROOT_USER || name == tls::NODE_NAME {
        return Err(invalid(format!("`name`: {name:?} is reserved")));
    }
    Ok(())
}

/// A new password is confined to `tenant`.
pub async fn of_user(node: &Node, request: UpdateUser, tenant: Option<&Tenant>) -> Result<Vec<String>, Error> {
    let UpdateUser { enabled, password, keep_passwords, grant, revoke, home, remove_home } = request;
    if remove_home && home.is_some() {
        return Err(invalid("give `home` or `remove_home`, not both"));
    }
    let mut rules = Vec::from_iter(enabled.map(|on| if on { "on" } else { "off" }.to_owned()));
    if !keep_passwords.unwrap_or(password.is_none()) {
        rules.push("resetpass".to_owned());
    }
    if let Some(password) = password {
        rules.push(access::confined_credential(&hash(node, password).await?, tenant));
    }
    rules.extend(home.map(|namespace| format!("home={namespace}")));
    rules.extend(grant.iter().map(|role| format!("+role={role}")));
    rules.extend(revoke.iter().map(|role| format!("-role={role}")));
    // Last, because its effect depends on the roles.
    rules.extend(remove_home.then(|| "resethome".to_owned()));
    Ok(rules)
}

async fn hash(node: &Node, Secret(password): Secret) -> Result<String, Error> {
    if !(PASSWORD_CHARS_MIN..=PASSWORD_CHARS_MAX).contains(&password.chars().count()) {
        return Err(invalid(format!("`password`: it needs {PASSWORD_CHARS_MIN} to {PASSWORD_CHARS_MAX} characters")));
    }
    if access::looks_like_token(password.as_bytes()) {
        return Err(invalid("`password`: it has the form of an API token or a JWT, and would be taken for one"));
    }
    let hash = node.admission.login_limits.hasher.hash(password.into()).await;
    hash.map(|hash| hash.to_string())
        .ok_or_else(|| Error::new(ErrorCode::Internal, "the system's random number generator failed"))
}

pub fn of_role(request: UpdateRole) -> Result<Vec<String>, Error> {
    let mut rules = Vec::new();
    if let Some(rights) = request.rights {
        rules.push(format!("rights={}", Vec::from_iter(rights.into_iter().map(|r| to_model(r).name())).join(",")));
    }
    rules.extend(request.namespaces.map(|names| match &names[..] {
        [] => "resetnamespaces".to_owned(),
        [only] if only == ALL_NAMESPACES => "allnamespaces".to_owned(),
        _ => format!("namespaces={}", names.join(",")),
    }));
    if let Some(given) = request.rules {
        // Anything else could set rights or namespaces, or be a password.
        let is_data_rule = |rule: &str| {
            rule.starts_with(['~', '%', '&', '+', '-', '('])
                || ["keys", "channels", "commands"].iter().any(|end| rule.to_ascii_lowercase().ends_with(end))
                    && rule.bytes().all(|b| b.is_ascii_alphabetic())
        };
        if let Some(at) = given.iter().position(|rule| !is_data_rule(rule)) {
            let expected =
                "expected a rule about keys (~app:*), channels (&news.*) or commands (+@read), or a selector";
            return Err(invalid(format!("`rules[{at}]`: {expected}")));
        }
        rules.push("resetrules".to_owned());
        rules.extend(given);
    }
    Ok(rules)
}
