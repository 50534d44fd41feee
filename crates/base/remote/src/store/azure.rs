//! How Azure Blob Storage is reached.
//!
//! Invariant: the library is told the kind of credential, so that it never falls back to the machine's managed identity.

use super::REQUEST_TIMEOUT;
use crate::environment::{Environment, half_set};
use crate::http::Http;
use crate::query::{self, Query, read_file};
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

/// The library's name of a kind of credential, and its settings.
type Credential<'a> = (&'static str, Vec<(Key, &'a str)>);

/// A builder that lacks only the container.
pub(super) fn builder(query: &Query, environment: &Environment) -> Result<MicrosoftAzureBuilder, String> {
    let file = query.credentials.as_deref().map(|path| read_file("credentials", path)).transpose()?;
    let connection = file.as_deref().or(environment.get("AZURE_STORAGE_CONNECTION_STRING")).map(ConnectionString);
    let field = |name| connection.and_then(|connection| connection.get(name));
    let account = query.account.as_deref().or(field("AccountName"));
    let account = account.or(environment.first(&["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"]));
    // A connection string with a SAS names the account only by its endpoint.
    let account = account.or_else(|| field("BlobEndpoint")?.split_once("://")?.1.split(['.', ':', '/']).next());
    let account = account.filter(|name| query::is_label(name));
    let account = account.ok_or("no storage account: add account=NAME to the URL, or set AZURE_STORAGE_ACCOUNT")?;
    let usual = format!("https://{account}.blob.{}", field("EndpointSuffix").unwrap_or("core.windows.net"));
    let endpoint = query::endpoint(query.endpoint.as_deref().or(field("BlobEndpoint")).unwrap_or(&usual))?;
    let (kind, settings) = match connection {
        Some(_) => shared_secret(field("AccountKey"), field("SharedAccessSignature"))
            .ok_or("the connection string has neither AccountKey nor SharedAccessSignature")?,
        None => of_variables(environment, query.instance_role)?,
    };
    let http = Http::for_service(Some(&endpoint), query.ca.as_deref(), None, REQUEST_TIMEOUT)?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_endpoint(endpoint)
        .with_allow_http(true)
        .with_config(Key::CredentialType, kind)
        .with_http_connector(http);
    Ok(settings.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

fn shared_secret<'a>(key: Option<&'a str>, sas: Option<&'a str>) -> Option<Credential<'a>> {
    let by_key = key.map(|key| ("access_key", vec![(Key::AccessKey, key)]));
    by_key.or(sas.map(|sas| ("sas_token", vec![(Key::SasKey, sas)])))
}

fn of_variables(environment: &Environment, may_ask_instance: bool) -> Result<Credential<'_>, String> {
    let key = environment.first(&["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]);
    if let Some(credential) = shared_secret(key, environment.get("AZURE_STORAGE_SAS_TOKEN")) {
        return Ok(credential);
    }
    let optional = |key, name| environment.get(name).map(|value| (key, value));
    for (kind, key, name) in [
        ("client_secret", Key::ClientSecret, "AZURE_CLIENT_SECRET"),
        ("workload_identity", Key::FederatedTokenFile, "AZURE_FEDERATED_TOKEN_FILE"),
    ] {
        let Some(proof) = optional(key, name) else { continue };
        let required = |key, other| optional(key, other).ok_or_else(|| half_set(name, other));
        let mut settings =
            vec![proof, required(Key::ClientId, "AZURE_CLIENT_ID")?, required(Key::AuthorityId, "AZURE_TENANT_ID")?];
        let authority = environment.get("AZURE_AUTHORITY_HOST").map(|host| host.trim_end_matches('/'));
        settings.extend(authority.map(|host| (Key::AuthorityHost, host)));
        return Ok((kind, settings));
    }
    if may_ask_instance {
        let settings = [optional(Key::ClientId, "AZURE_CLIENT_ID"), optional(Key::MsiEndpoint, "IDENTITY_ENDPOINT")];
        return Ok(("managed_identity", settings.into_iter().flatten().collect()));
    }
    Err("no Azure credentials: set AZURE_STORAGE_CONNECTION_STRING, AZURE_STORAGE_KEY or AZURE_CLIENT_SECRET, \
         or add credentials=FILE or auth=instance to the URL"
        .into())
}

/// `Name=value` pairs between semicolons, as Azure's portal shows them.
#[derive(Clone, Copy)]
struct ConnectionString<'a>(&'a str);

impl<'a> ConnectionString<'a> {
    fn get(self, name: &str) -> Option<&'a str> {
        let mut pairs =
            self.0.trim().trim_matches(['"', '\'']).split([';', '\n']).filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(key, _)| key.trim().eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only inspects the builder: nothing is sent.
    fn resolve(variables: &[(&str, &str)]) -> Result<[String; 2], String> {
        let builder = builder(&Query::default(), &Environment::of(variables.iter().copied()))?;
        Ok([Key::Endpoint, Key::CredentialType].map(|key| builder.get_config_value(&key).unwrap()))
    }

    #[test]
    fn one_complete_credential_is_chosen() {
        let by_string = |text| resolve(&[("AZURE_STORAGE_CONNECTION_STRING", text)]);
        let keyed = by_string("AccountName=shop;AccountKey=a2V5==;EndpointSuffix=cloud.example");
        assert_eq!(keyed.unwrap(), ["https://shop.blob.cloud.example", "access_key"]);
        let signed = by_string("BlobEndpoint=https://shop.blob.example/;SharedAccessSignature=sv=1&sig=x");
        assert_eq!(signed.unwrap(), ["https://shop.blob.example", "sas_token"]);
        assert!(by_string("AccountName=shop").unwrap_err().contains("neither AccountKey"));
        let pod = [
            ("AZURE_STORAGE_ACCOUNT", "shop"),
            ("AZURE_CLIENT_ID", "c"),
            ("AZURE_FEDERATED_TOKEN_FILE", "f"),
            ("AZURE_TENANT_ID", "t"),
        ];
        assert_eq!(resolve(&pod).unwrap()[1], "workload_identity");
        assert!(resolve(&pod[..3]).unwrap_err().contains("but AZURE_TENANT_ID is not"));
        assert!(resolve(&pod[..2]).unwrap_err().contains("no Azure credentials"));
    }
}
