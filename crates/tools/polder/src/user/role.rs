//! `polder role`: named sets of permissions and admin rights.

use super::{list, rights};
use crate::admin::{Failure, Output, call};
use crate::cli::{DataAccess, GrantArgs, ListingArgs, RoleCommand};
use crate::confirm::{Confirmation, Preview};
use crate::table::{row, table};
use api::{Client, CreateRole, Role, UpdateRole};
use serde_json::json;

/// Runs the command.
pub fn run(args: ListingArgs<RoleCommand>) -> Result<Output, Failure> {
    let client = &args.connection.client()?;
    Ok(match args.command.unwrap_or(RoleCommand::List) {
        RoleCommand::Create { name, grants } => {
            let rules = rules(client, &grants, &[])?;
            if grants.namespaces.is_empty() && !rules.is_empty() {
                return Err(Failure::usage("name the role's namespaces: --namespace NAME, or --namespace '*'"));
            }
            let request = CreateRole { name, rights: grants.rights, namespaces: grants.namespaces, rules };
            show(&call(client, |client| client.access().create_role(&request))?)
        }
        RoleCommand::List => {
            let list = call(client, |client| client.access().roles())?;
            Output { text: render_list(&list.roles), json: json!(list) }
        }
        RoleCommand::Show { name } => show(&call(client, |client| client.access().role(&name))?),
        RoleCommand::Set { name, grants, no_rights } => {
            let has_rules = grants.access.is_some() || !grants.rules.is_empty();
            let request = UpdateRole {
                rules: has_rules
                    .then(|| rules(client, &grants, &call(client, |client| client.access().role(&name))?.rules))
                    .transpose()?,
                rights: Some(grants.rights).filter(|rights| no_rights || !rights.is_empty()),
                namespaces: Some(grants.namespaces).filter(|names| !names.is_empty()),
            };
            show(&call(client, |client| client.access().update_role(&name, &request))?)
        }
        RoleCommand::Delete { name, confirm } => {
            delete(client, &name, Confirmation { args: confirm, as_json: args.json })?
        }
    })
}

fn delete(client: &Client, name: &str, confirmation: Confirmation) -> Result<Output, Failure> {
    let preview = |client: &Client| {
        let role = client.access().role(name)?;
        if role.built_in {
            let why = format!("role '{}' is built in and cannot be changed", role.name);
            return Err(api::Error::new(api::ErrorCode::Conflict, why).into());
        }
        let text = format!("This role would be deleted, and taken from its users:\n{}", render(&role));
        Ok(Preview::loss(text, json!({ "role": role })))
    };
    if let Some(dry_run) = confirmation.check_with(client, "Delete it?", preview)? {
        return Ok(dry_run);
    }
    call(client, |client| client.access().delete_role(name))?;
    Ok(Output::done(format!("Role {} is deleted.\n", stdx::escape(name))))
}

/// The rules that `--access`, `--keys` and `--channels` stand for. Omitted flags keep their part of the `current` rules.
fn access_rules(
    client: &Client,
    access: DataAccess,
    grants: &GrantArgs,
    current: &[String],
) -> Result<Vec<String>, Failure> {
    let given_or_current = |given: &[String], prefixes: &[&str]| {
        let patterns = current.iter().filter_map(|rule| prefixes.iter().find_map(|prefix| rule.strip_prefix(prefix)));
        if given.is_empty() { patterns.map(str::to_owned).collect() } else { given.to_vec() }
    };
    let mut keys = given_or_current(&grants.keys, &["~", "%R~", "%W~"]);
    let mut channels = given_or_current(&grants.channels, &["&"]);
    if keys.is_empty() && !current.iter().any(|rule| rule.starts_with(['&', '('])) {
        keys.push("*".to_owned());
        channels.extend(channels.is_empty().then(|| "*".to_owned()));
    }
    let built_in = |name| call(client, |client| client.access().role(name)).map(|role| role.rules);
    let (reader, writer) = (built_in("reader")?, built_in("writer")?);
    let (model, sign) = if access == DataAccess::Read { (&reader, "%R~") } else { (&writer, "~") };
    let mut rules: Vec<_> = keys.iter().map(|pattern| format!("{sign}{pattern}")).collect();
    rules.extend(channels.iter().map(|pattern| format!("&{pattern}")));
    rules.extend(model.iter().filter(|rule| rule.starts_with(['+', '-'])).cloned());
    if access == DataAccess::Write && (keys != ["*"] || !grants.keys.is_empty()) {
        // A function runs with the permissions of its caller, who may have more keys.
        rules.extend(["load", "delete", "flush", "restore"].map(|name| format!("-function|{name}")));
    }
    // The access level replaces the granted commands. Selectors, and commands that `--rules` has denied, stay.
    let is_custom = |rule: &&String| *rule != "-@all" && !reader.contains(rule) && !writer.contains(rule);
    let kept = current.iter().filter(|rule| grants.rules.is_empty() && rule.starts_with(['-', '('])).filter(is_custom);
    rules.extend(kept.cloned());
    Ok(rules)
}

/// The rules of `--access`, followed by those of `--rules`.
fn rules(client: &Client, grants: &GrantArgs, current: &[String]) -> Result<Vec<String>, Failure> {
    let mut rules = grants.access.map_or(Ok(Vec::new()), |access| access_rules(client, access, grants, current))?;
    // A selector stays one rule.
    let mut in_selector = false;
    for word in grants.rules.iter().flat_map(|text| text.split_whitespace()) {
        match rules.last_mut().filter(|_| in_selector) {
            Some(selector) => *selector = format!("{selector} {word}"),
            None => rules.push(word.to_owned()),
        }
        in_selector = (in_selector || word.starts_with('(')) && !word.ends_with(')');
    }
    Ok(rules)
}

fn render_list(roles: &[Role]) -> String {
    let mut rows = vec![row([&"role", &"built in", &"rights", &"namespaces", &"users"])];
    rows.extend(
        roles
            .iter()
            .map(|r| row([&r.name, &built_in(r), &rights(&r.rights), &list(&r.namespaces, ","), &r.users.len()])),
    );
    table(&rows)
}

fn show(role: &Role) -> Output {
    super::warn_of_unknown(&role.unknown_namespaces);
    super::warn_of_confined(&role.confined_credentials);
    Output { text: render(role), json: json!(role) }
}

fn render(role: &Role) -> String {
    table(&[
        row([&"role", &role.name]),
        row([&"built in", &built_in(role)]),
        row([&"rights", &rights(&role.rights)]),
        row([&"namespaces", &list(&role.namespaces, ",")]),
        row([&"rules", &list(&role.rules, " ")]),
        row([&"users", &list(&role.users, ",")]),
    ])
}

fn built_in(role: &Role) -> &'static str {
    if role.built_in { "yes" } else { "no" }
}
