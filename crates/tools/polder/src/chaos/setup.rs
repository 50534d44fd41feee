//! From the flags to a target and a driver.

use super::terminal::Terminal;
use super::{fault_file, platform};
use crate::admin::{Failure, call, wait_for};
use crate::cli::{ChaosArgs, ConnectionSettings, HttpAddress, redis_address};
use api::Client;
use api::http::{Credentials, Transport};
use chaos::drivers::{Commands, Docker, Driver, Kubernetes, Local, Pods};
use chaos::targets::{EtcdCluster, Polder, Redis, Target};
use chaos::{Cleartext, Console};
use server::config::Address;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// How long a local cluster may take to start on a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOCAL_NODES: u8 = 3;
/// Where the chart's pods serve the admin API.
const POD_HTTP_PORT: u16 = 9379;

/// Dropping it stops a local cluster, and then deletes its files.
pub struct Setup<D: ?Sized = dyn Driver> {
    pub target: Box<dyn Target>,
    pub driver: Box<D>,
    directory: Option<TempDir>,
}

impl<D: ?Sized> Setup<D> {
    /// Ends the driver. With `keep`, it returns the directory of a local cluster instead of deleting it.
    pub fn close(self, keep: bool) -> Option<PathBuf> {
        drop(self.driver);
        self.directory.filter(|_| keep).map(TempDir::keep)
    }
}

/// Refuses flags that do not fit the driver.
pub fn check_flags(args: &ChaosArgs) -> Result<(), Failure> {
    let has_pod_flags =
        args.kube_context.is_some() || args.kube_namespace.is_some() || args.direct || args.debug_image.is_some();
    if has_pod_flags && args.kubernetes.is_none() {
        let flags = "--kube-context, --kube-namespace, --direct and --debug-image";
        return Err(Failure::usage(format!("{flags} need --kubernetes")));
    }
    if !args.local && (args.available || args.nodes.is_some() || args.binary.is_some()) {
        return Err(Failure::usage("--available, --nodes and --binary need --local"));
    }
    if args.available && !matches!(args.nodes, None | Some(3 | 9)) {
        return Err(Failure::usage("--available needs 3 or 9 nodes: three sites of one replica or of three"));
    }
    Ok(())
}

/// `run` is the unique part of the scratch names.
pub fn open(args: &ChaosArgs, run: &str, terminal: &Terminal) -> Result<Setup, Failure> {
    if args.local {
        let Setup { target, driver, directory } = local(args, &[], run, terminal)?;
        return Ok(Setup { target, driver, directory });
    }
    if let Some(pods) = platform::pods(args) {
        return kubernetes(args, pods, run, terminal);
    }
    if let Some(containers) = platform::containers(args) {
        let target = target(args, run, terminal)?;
        let driver = Docker::find(&containers, target.endpoints().nodes()).map_err(Failure::failed)?;
        return Ok(Setup { target, driver: Box::new(driver), directory: None });
    }
    let Some(path) = &args.commands else { unreachable!("clap requires one driver") };
    let faults = fault_file::load(path)?;
    let target = target(args, run, terminal)?;
    let driver = Commands::new(path.display().to_string(), faults, target.endpoints().nodes());
    Ok(Setup { target, driver: Box::new(driver), directory: None })
}

/// Starts a local cluster, whose nodes get the `regions` in turn.
pub fn local(args: &ChaosArgs, regions: &[&str], run: &str, terminal: &Terminal) -> Result<Setup<Local>, Failure> {
    let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("the local cluster does not start: {why}"));
    let binary = match &args.binary {
        Some(path) => path.canonicalize().map_err(|e| Failure::usage(format!("--binary: {}: {e}", path.display())))?,
        None => std::env::current_exe().map_err(|error| failed(&error))?,
    };
    let directory = TempDir::with_prefix("polder-chaos-").map_err(|error| failed(&error))?;
    let started = Local::start(&binary, directory.path(), args.nodes.unwrap_or(LOCAL_NODES), &args.faults, regions);
    let mut driver = started.map_err(|error| failed(&format!("{}: {error}", binary.display())))?;
    let client = Client::new(&driver.nodes()[0].http);
    let status = wait_for(START_TIMEOUT, || {
        driver.check().map_err(|why| failed(&why))?;
        if terminal.interrupts() > 0 { Err(failed(&"interrupted")) } else { Ok(client.status().ok()) }
    })?;
    let status = status.ok_or_else(|| failed(&"its first node does not answer"))?;
    let target = Polder::new(client, Cleartext::LoopbackOnly, &status, run).map_err(Failure::failed)?;
    Ok(Setup { target: Box::new(target), driver: Box::new(driver), directory: Some(directory) })
}

/// Unless the user names an address, the admin API is reached through one of the pods.
fn kubernetes(args: &ChaosArgs, pods: Pods, run: &str, terminal: &Terminal) -> Result<Setup, Failure> {
    let mut settings = args.connection.resolve()?;
    let mut driver = Kubernetes::find(pods).map_err(Failure::failed)?;
    if settings.http.is_empty() {
        let address = driver.forward(POD_HTTP_PORT).map_err(Failure::failed)?;
        settings.http.push(HttpAddress { address, tls: None });
    }
    let target = polder(&settings, run, terminal)?;
    driver.assign(target.endpoints().nodes()).map_err(Failure::failed)?;
    Ok(Setup { target, driver: Box::new(driver), directory: None })
}

/// The user's cluster.
fn target(args: &ChaosArgs, run: &str, terminal: &Terminal) -> Result<Box<dyn Target>, Failure> {
    // Only flags count for another system: profiles and variables hold the credentials of a Polder cluster.
    let flags = &args.connection.settings;
    if let Some(text) = &args.redis {
        // Not parsed by clap, whose message would repeat a password.
        let url = redis_address(text).map_err(|why| Failure::usage(format!("--redis: {why}")))?;
        if url.db.is_some_and(|db| db != 0) {
            return Err(Failure::usage("--redis: only database 0 can be tested"));
        }
        let host = if url.host.contains(':') { format!("[{}]", url.host) } else { url.host };
        let address = format!("{host}:{}", url.port);
        let scheme = text.contains("://").then_some(url.tls.is_some());
        let user = url.user.unwrap_or_else(|| "default".to_owned());
        let login = url.password.map(|password| Credentials::Password { user, password });
        let transport = transport(flags, &address, scheme, login)?;
        return Ok(Box::new(Redis::discover(&address, transport, cleartext(scheme), run).map_err(Failure::failed)?));
    }
    if let Some(first) = args.etcd.first() {
        if args.etcd.iter().any(|other| other.tls != first.tls) {
            return Err(Failure::usage("--etcd: write all addresses with the same scheme"));
        }
        let transports = args.etcd.iter().map(|member| transport(flags, &member.address, member.tls, None));
        let transport = transports.collect::<Result<Vec<_>, _>>()?.swap_remove(0);
        let addresses: Vec<String> = args.etcd.iter().map(|member| member.address.clone()).collect();
        let cluster = EtcdCluster::discover(&addresses, &transport, cleartext(first.tls), run);
        return Ok(Box::new(cluster.map_err(Failure::failed)?));
    }
    polder(&args.connection.resolve()?, run, terminal)
}

fn polder(settings: &ConnectionSettings, run: &str, terminal: &Terminal) -> Result<Box<dyn Target>, Failure> {
    let client = settings.client()?;
    let scheme = settings.http.iter().find(|http| http.address == client.address()).and_then(|http| http.tls);
    let status = call(&client, Client::status)?;
    let target = Polder::new(client, cleartext(scheme), &status, run).map_err(Failure::failed)?;
    let leftovers = target.leftovers();
    if !leftovers.is_empty() {
        terminal.say(&format!(
            "warning: another run is going on, or was killed and left these namespaces: {}\n    \
             delete them with `polder namespace delete NAME --accept-data-loss`",
            leftovers.join(", ")
        ));
    }
    Ok(Box::new(target))
}

/// `scheme` says whether the user's address asks for TLS, if it has a scheme.
fn cleartext(scheme: Option<bool>) -> Cleartext {
    if scheme == Some(false) { Cleartext::Anywhere } else { Cleartext::LoopbackOnly }
}

/// TLS and the login for a Redis or an etcd. A `login` from the address overrides that of the flags.
fn transport(
    flags: &ConnectionSettings,
    address: &str,
    scheme: Option<bool>,
    login: Option<Credentials>,
) -> Result<Transport, Failure> {
    if flags.token_file.is_some() {
        return Err(Failure::usage("only Polder takes --token-file; use --login"));
    }
    let has_login = flags.login.is_some() || flags.password_file.is_some();
    let credentials = if has_login && login.is_none() { flags.credentials()? } else { login };
    if scheme == Some(true) || flags.cacert.is_some() || flags.cert.is_some() {
        return Ok(Transport { credentials, ..Transport::secure(flags.tls_options().config()?) });
    }
    let is_local = Address::parse(address).is_ok_and(|parsed| parsed.host.is_some_and(|host| host.is_loopback()));
    if credentials.is_some() && scheme.is_none() && !is_local {
        return Err(Failure::usage(format!(
            "a password would go to {address} unencrypted\n    \
             pass --cacert; to send it all the same, write redis:// or http:// before the address"
        )));
    }
    Ok(Transport { tls: None, credentials })
}
