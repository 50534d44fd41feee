//! The Redis port that an export reads from, with TLS and the login.

use crate::admin::Failure;
use crate::cli::{ConnectionSettings, ExportArgs, redis_address};
use crate::namespace::check_namespace_flag;
use api::http::Credentials;
use import::Address;
use std::net::IpAddr;

/// The address to export from.
pub fn address(args: &ExportArgs) -> Result<Address, Failure> {
    check_namespace_flag(args.namespace.as_deref())?;
    let address = match &args.from {
        Some(text) => given(args, text)?,
        None => discovered(&args.connection.resolve()?)?,
    };
    Ok(args.namespace.as_ref().map_or_else(|| address.clone(), |namespace| address.in_namespace(namespace)))
}

/// The Redis port of the node whose HTTP port the settings name. A node has one TLS mode for both.
fn discovered(settings: &ConnectionSettings) -> Result<Address, Failure> {
    let client = settings.client()?;
    let status = client.status().map_err(|error| {
        let failure = Failure::of_call(&client, error);
        Failure::failed(format!("{}\n    or name the Redis port of a node with --from", failure.message))
    })?;
    let own = status.nodes.iter().find(|node| node.id == status.node);
    let mut address = own.and_then(|node| Address::parse(&node.redis).ok()).ok_or_else(|| {
        Failure::failed(format!("{} announces no Redis port; name one with --from", client.address()))
    })?;
    address.tls = client.transport().tls.as_ref().map(|_| settings.tls_options());
    Ok(with_login(address, settings.credentials()?))
}

/// The address of `--from`. A login in it overrides that of the settings.
fn given(args: &ExportArgs, text: &str) -> Result<Address, Failure> {
    // Not parsed by clap, whose message would repeat a password.
    let mut address = redis_address(text).map_err(|why| Failure::usage(format!("--from: {why}")))?;
    if let Some(db) = address.db {
        return Err(Failure::usage(format!("--from: an export has all databases; leave out /{db}")));
    }
    let settings = args.connection.resolve_for_host(&address.host)?;
    settings.secure(&mut address)?;
    if address.user.is_some() || address.password.is_some() {
        return Ok(address);
    }
    let credentials = settings.credentials()?;
    let is_local = address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if credentials.is_some() && address.tls.is_none() && !is_local && !text.contains("://") {
        return Err(Failure::usage(format!(
            "a password or token would go to {address} unencrypted\n    \
             pass --cacert, or write rediss://{address}; to send it all the same, write redis://{address}"
        )));
    }
    Ok(with_login(address, credentials))
}

fn with_login(mut address: Address, credentials: Option<Credentials>) -> Address {
    (address.user, address.password) = match credentials {
        Some(Credentials::Password { user, password }) => (Some(user), Some(password)),
        // A token names its user itself.
        Some(Credentials::Token(token)) => (Some("default".to_owned()), Some(token)),
        None => (None, None),
    };
    address
}
