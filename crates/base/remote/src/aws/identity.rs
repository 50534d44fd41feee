//! Chooses one source of credentials, in the order of AWS' tools.
//!
//! Invariant: the library asks the instance's metadata service whenever it has no complete source, so it gets a complete one, or
//! the URL says `auth=instance`.

use super::profile::Profile;
use crate::environment::{Environment, half_set};
use crate::query::Query;
use object_store::aws::AmazonS3ConfigKey as Key;

/// The library's settings that choose a source.
pub(super) const KEYS: [Key; 8] = [
    Key::AccessKeyId,
    Key::SecretAccessKey,
    Key::Token,
    Key::WebIdentityTokenFile,
    Key::RoleArn,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
    Key::ContainerAuthorizationTokenFile,
];
/// Settings of a profile that name an identity which the library cannot get. Ignoring them would use another one.
pub(super) const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

type Source<'a> = Vec<(Key, &'a str)>;

pub(super) fn choose<'a>(
    query: &Query,
    environment: &'a Environment,
    profile: &'a Profile,
) -> Result<Source<'a>, String> {
    if query.credentials.is_some() || query.profile.is_some() {
        return of_profile(profile);
    }
    let token = environment.get("AWS_SESSION_TOKEN");
    if let Some((id, secret)) = environment.pair("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")? {
        return Ok(static_keys(id, secret, token));
    }
    if token.is_some() {
        return Err(half_set("AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"));
    }
    if let Some((file, role)) = environment.pair("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN")? {
        return Ok(vec![(Key::WebIdentityTokenFile, file), (Key::RoleArn, role)]);
    }
    let mut names = ["aws_access_key_id", "aws_secret_access_key"].iter().chain(&UNSUPPORTED);
    if !query.instance_role && names.any(|name| profile.get(name).is_some()) {
        return of_profile(profile);
    }
    if let Some(uri) = environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(vec![(Key::ContainerCredentialsRelativeUri, uri)]);
    }
    if let Some((uri, file)) =
        environment.pair("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?
    {
        return Ok(vec![(Key::ContainerCredentialsFullUri, uri), (Key::ContainerAuthorizationTokenFile, file)]);
    }
    if query.instance_role {
        return Ok(Source::new());
    }
    if environment.first(&["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"]).is_some() {
        return of_profile(profile);
    }
    Err("no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
         or add credentials=FILE or auth=instance to the URL"
        .into())
}

fn of_profile(profile: &Profile) -> Result<Source<'_>, String> {
    if let Some((file, role)) = profile.get("web_identity_token_file").zip(profile.get("role_arn")) {
        return Ok(vec![(Key::WebIdentityTokenFile, file), (Key::RoleArn, role)]);
    }
    // Keys beside a role are only the means to assume it.
    let is_decisive = |name: &&str| *name == "role_arn" || profile.get("aws_access_key_id").is_none();
    if let Some(name) = UNSUPPORTED.into_iter().filter(is_decisive).find(|name| profile.get(name).is_some()) {
        return Err(format!("the AWS profile has {name}, which is not supported; use access keys or a web identity"));
    }
    let (id, secret) = (profile.key("aws_access_key_id")?, profile.key("aws_secret_access_key")?);
    let token = profile.get("aws_session_token").map(|_| profile.key("aws_session_token")).transpose()?;
    Ok(static_keys(id, secret, token))
}

fn static_keys<'a>(id: &'a str, secret: &'a str, token: Option<&'a str>) -> Source<'a> {
    let keys = [(Key::AccessKeyId, id), (Key::SecretAccessKey, secret)];
    keys.into_iter().chain(token.map(|token| (Key::Token, token))).collect()
}
