//! `polder role`: named sets of permissions and admin rights.

use super::{list, rights, table};
use crate::admin::{Failure, Output, call};
use crate::cli::{DataAccess, GrantArgs, RoleArgs, RoleCommand};
use crate::table::row;
use api::{Client, CreateRole, Role, UpdateRole};
use serde_json::json;
use std::process::ExitCode;

/// Runs the command.
pub fn run(args: RoleArgs) -> Result<ExitCode, Failure> {
    let client = &args.connection.client()?;
    let output = match args.command {
        RoleCommand::Create { name, grants } => {
            let rules = rules(client, &grants)?;
            if grants.namespaces.is_empty() && !rules.is_empty() {
                return Err(Failure::usage(
                    "say where the role holds: --namespace NAME, or --namespace '*'".to_owned(),
                ));
            }
            let request = CreateRole { name, rights: grants.rights, namespaces: grants.namespaces, rules };
            show(&call(client, |client| client.create_role(&request))?)
        }
        RoleCommand::List => {
            let list = call(client, Client::roles)?;
            Output { text: render_list(&list.roles), json: json!(list) }
        }
        RoleCommand::Show { name } => show(&call(client, |client| client.role(&name))?),
        RoleCommand::Set { name, grants, no_rights } => {
            let has_rules = grants.access.is_some() || !grants.rules.is_empty();
            let request = UpdateRole {
                rules: has_rules.then(|| rules(client, &grants)).transpose()?,
                rights: Some(grants.rights).filter(|rights| no_rights || !rights.is_empty()),
                namespaces: Some(grants.namespaces).filter(|names| !names.is_empty()),
            };
            show(&call(client, |client| client.update_role(&name, &request))?)
        }
        RoleCommand::Delete { name } => {
            call(client, |client| client.delete_role(&name))?;
            Output::done(format!("Role {} is deleted.\n", stdx::escape(&name)))
        }
    };
    output.print(args.json);
    Ok(ExitCode::SUCCESS)
}

/// The rules that `--access`, `--keys`, `--channels` and `--rules` stand for.
fn rules(client: &Client, grants: &GrantArgs) -> Result<Vec<String>, Failure> {
    let mut rules = Vec::new();
    if let Some(access) = grants.access {
        let (model, sign) = if access == DataAccess::Read { ("reader", "%R~") } else { ("writer", "~") };
        let all = ["*".to_owned()];
        let keys = if grants.keys.is_empty() { &all[..] } else { &grants.keys };
        let channels = if grants.keys.is_empty() && grants.channels.is_empty() { &all[..] } else { &grants.channels };
        rules.extend(keys.iter().map(|pattern| format!("{sign}{pattern}")));
        rules.extend(channels.iter().map(|pattern| format!("&{pattern}")));
        let model = call(client, |client| client.role(model))?;
        rules.extend(model.rules.into_iter().filter(|rule| rule.starts_with(['+', '-'])));
        if access == DataAccess::Write && !grants.keys.is_empty() {
            // A function runs with the permissions of its caller, who may have more keys.
            rules.extend(["load", "delete", "flush", "restore"].map(|name| format!("-function|{name}")));
        }
    }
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
    let rows = [
        row([&"role", &role.name]),
        row([&"built in", &built_in(role)]),
        row([&"rights", &rights(&role.rights)]),
        row([&"namespaces", &list(&role.namespaces, ",")]),
        row([&"rules", &list(&role.rules, " ")]),
        row([&"users", &list(&role.users, ",")]),
    ];
    Output { text: table(&rows), json: json!(role) }
}

fn built_in(role: &Role) -> &'static str {
    if role.built_in { "yes" } else { "no" }
}
