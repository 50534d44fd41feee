//! `polder session`: the sessions of an application's users. Commands take handles, so that no id ends up in a shell's history.

use crate::admin::{Failure, Output, call};
use crate::cli::{NewSessionArgs, SessionArgs, SessionCommand};
use crate::clock::{now, show_millis};
use crate::confirm::{Confirmation, Preview};
use crate::table::{align, counted, row, table};
use api::{
    Client, ClientError, CreateUserSession, InspectUserSession, OnSessionLimit, RevokeAllUserSessions,
    RevokeUserSession, UserSession, UserSessionPage, UserSessionQuery,
};
use serde_json::json;
use std::time::Duration;
use stdx::show_span;

/// The API's largest page.
const PAGE_MAX: u32 = 1000;
/// The sessions that a preview prints. `--json` has a page of them.
const PREVIEWED_MAX: usize = 10;

/// Runs the command.
pub fn run(args: SessionArgs) -> Result<Output, Failure> {
    let (client, namespace) = (args.connection.client()?, args.namespace);
    Ok(match args.command {
        SessionCommand::List { owner, limit, after } => {
            let query = UserSessionQuery { namespace, user: owner, after, limit: None };
            let page = call(&client, |client| list(client, query, limit))?;
            Output { text: render(&page), json: json!(page) }
        }
        SessionCommand::Show { handle } => show(&client, &InspectUserSession { namespace, handle })?,
        SessionCommand::Create(new) => create(&client, namespace, new)?,
        SessionCommand::Revoke { handle, all, except, confirm } => {
            let confirmation = Confirmation { args: confirm, as_json: args.json };
            match all {
                Some(user) => revoke_all(&client, &RevokeAllUserSessions { namespace, user, except }, confirmation)?,
                None => revoke(&client, namespace, handle.unwrap_or_default(), confirmation)?,
            }
        }
    })
}

fn revoke(
    client: &Client,
    namespace: Option<String>,
    handle: String,
    confirmation: Confirmation,
) -> Result<Output, Failure> {
    let request = InspectUserSession { namespace, handle };
    let preview = |client: &Client| Ok(loss_of(vec![client.user_sessions().inspect(&request)?.session], false));
    if let Some(dry_run) = confirmation.check_with(client, "Revoke it?", preview)? {
        return Ok(dry_run);
    }
    let request = RevokeUserSession { namespace: request.namespace, id: None, handle: Some(request.handle) };
    let done = call(client, |client| client.user_sessions().revoke(&request))?;
    if done.revoked == 0 {
        return Err(Failure::usage("no session has this handle; it may have ended already"));
    }
    Ok(Output { text: "Revoked 1 session.\n".to_owned(), json: json!(done) })
}

fn revoke_all(client: &Client, request: &RevokeAllUserSessions, confirmation: Confirmation) -> Result<Output, Failure> {
    let preview = |client: &Client| {
        let (namespace, user) = (request.namespace.clone(), Some(request.user.clone()));
        let mut page = list(client, UserSessionQuery { namespace, user, after: None, limit: None }, PAGE_MAX)?;
        page.sessions.retain(|session| request.except.as_ref() != Some(&session.handle));
        Ok(loss_of(page.sessions, page.next.is_some()))
    };
    if let Some(dry_run) = confirmation.check_with(client, "Revoke them?", preview)? {
        return Ok(dry_run);
    }
    let done = call(client, |client| client.user_sessions().revoke_all(request))?;
    Ok(Output { text: format!("Revoked {}.\n", counted(done.revoked, "session")), json: json!(done) })
}

/// `is_partial`: there may be more than these.
fn loss_of(mut sessions: Vec<UserSession>, is_partial: bool) -> Preview {
    let (count, json) = (sessions.len(), json!({ "sessions": sessions, "is_partial": is_partial }));
    let heading = format!("This revokes {}{}", if is_partial { "at least " } else { "" }, counted(count, "session"));
    sessions.truncate(PREVIEWED_MAX);
    let samples = render(&UserSessionPage { sessions, next: None });
    let text = match count {
        0 => format!("{heading}.\n"),
        1..=PREVIEWED_MAX => format!("{heading}:\n{samples}"),
        _ => format!("{heading}, such as:\n{samples}"),
    };
    Preview::new(text, json, count > 0)
}

fn list(client: &Client, mut query: UserSessionQuery, limit: u32) -> Result<UserSessionPage, ClientError> {
    let mut all = UserSessionPage::default();
    loop {
        query.limit = Some(PAGE_MAX.min(limit - all.sessions.len() as u32));
        let page = client.user_sessions().list(&query)?;
        all.sessions.extend(page.sessions);
        all.next = page.next;
        if all.next.is_none() || all.sessions.len() >= limit as usize {
            return Ok(all);
        }
        query.after.clone_from(&all.next);
    }
}

fn show(client: &Client, request: &InspectUserSession) -> Result<Output, Failure> {
    let found = call(client, |client| client.user_sessions().inspect(request))?;
    let session = &found.session;
    let rows = [
        row([&"handle", &session.handle]),
        row([&"user", &user_of(session)]),
        row([&"label", &session.label]),
        row([&"created", &ago(session.created_ms)]),
        row([&"last used", &ago(session.touched_ms)]),
        row([&"idle timeout", &show_span(Duration::from_secs(session.idle_timeout_seconds))]),
        row([&"expires in", &until(session.expires_ms)]),
        row([&"at the latest in", &until(session.absolute_deadline_ms)]),
        row([&"version", &session.version]),
    ];
    let data = stdx::escape_lines(found.data.0.get()).to_string();
    Ok(Output { text: format!("{}\n\n{data}\n", align(&rows).join("\n")), json: json!(found) })
}

fn create(client: &Client, namespace: Option<String>, new: NewSessionArgs) -> Result<Output, Failure> {
    let request = CreateUserSession {
        namespace,
        user: new.owner,
        label: new.label.unwrap_or_default(),
        data: new.data.unwrap_or_default(),
        idle_timeout_seconds: new.idle_timeout,
        absolute_timeout_seconds: new.absolute_timeout,
        max_sessions: new.max_sessions,
        on_limit: if new.no_evict { OnSessionLimit::Refuse } else { OnSessionLimit::EvictOldest },
    };
    let issued = call(client, |client| client.user_sessions().create(&request))?;
    let rows = [row([&"id", &issued.id.0]), row([&"handle", &issued.session.handle])];
    let mut text = align(&rows).join("\n") + "\n\nThe id is secret, and cannot be shown again.\n";
    if issued.evicted > 0 {
        text += &format!("Revoked {} to stay within the limit.\n", counted(issued.evicted, "session"));
    }
    Ok(Output { text, json: json!(issued) })
}

fn render(page: &UserSessionPage) -> String {
    if page.sessions.is_empty() {
        return "No sessions.\n".to_owned();
    }
    let mut rows = vec![row([&"handle", &"user", &"created", &"last used", &"expires in", &"label"])];
    rows.extend(page.sessions.iter().map(|session| {
        let (created, used, left) = (ago(session.created_ms), ago(session.touched_ms), until(session.expires_ms));
        row([&session.handle, &user_of(session), &created, &used, &left, &session.label])
    }));
    let more =
        page.next.as_ref().map(|next| format!("There may be more; continue with --after {}\n", stdx::escape(next)));
    table(&rows) + &more.unwrap_or_default()
}

fn user_of(session: &UserSession) -> &str {
    session.user.as_deref().unwrap_or("(anonymous)")
}

fn ago(time_ms: u64) -> String {
    show_millis(now().0.saturating_sub(time_ms)) + " ago"
}

fn until(time_ms: u64) -> String {
    show_millis(time_ms.saturating_sub(now().0))
}
