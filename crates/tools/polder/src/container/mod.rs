//! `polder container`: the image's default command. It runs one node, as `polder start` does, after creating what a node that
//! others can reach needs.
//!
//! ```text
//!   volume      the folder's layout, its owner and its locks
//!   password    root's password: given, stored or generated
//!   certs       the CA, and the node's certificate with its renewal
//!   settings    what holds unless the user says otherwise
//!   users       the default user's password, and a token for Prometheus
//! ```
//!
//! Invariants: a setting that the user wrote is never overridden. Every port but DNS needs TLS and a login unless the user
//! turns one off. An existing CA is never replaced. A password is printed only by the start that generated it.

mod certs;
mod password;
mod settings;
mod users;
mod volume;

pub use volume::is_setting_up;

use crate::admin::Failure;
use crate::cert::{CA_CERT, read_certificates, write_public};
use crate::cli::{
    ConnectionSettings, ContainerArgs, ContainerCommand, EXIT_USAGE, HttpAddress, certificate_host, print,
};
use crate::connection::read_secret;
use crate::written::Written;
use crate::{discovery_ports, health, profile, start};
use certs::NodeCertificate;
use server::config::{Config, TlsMode, read_text};
use settings::Plan;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use volume::Volume;

/// Runs the command.
pub fn run(args: &ContainerArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        None => return run_node(args),
        Some(ContainerCommand::Ca(volume)) => print(&ca_text(&Volume::new(volume))?),
        Some(ContainerCommand::Password(volume)) => {
            print(&format!("{}\n", read_secret(&existing(Volume::new(volume).password())?)?));
        }
        Some(ContainerCommand::Prepare { volume, export_ca }) => {
            let volume = Volume::new(volume).for_preparing();
            prepare(&volume, export_ca.as_deref())?;
        }
        Some(ContainerCommand::MetricsToken { file, connection }) => users::write_metrics_token(connection, file)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn prepare(volume: &Volume, export_ca: Option<&Path>) -> Result<(), Failure> {
    let given = password::given()?;
    let _claim = volume.claim()?;
    certs::provide_ca(volume)?;
    export_ca.map_or(Ok(()), |file| write_public(file, &ca_text(volume)?))?;
    let generated = password::provide(volume, given)?;
    print(&format!("The cluster's CA and password are ready.\n{}", password_line(generated.as_deref())));
    Ok(())
}

fn run_node(args: &ContainerArgs) -> Result<ExitCode, Failure> {
    let (volume, given) = (Volume::new(&args.volume), password::given()?);
    let written = Written::read(&args.config)?;
    let plan = Plan::new(&args.config, &volume, &written)?;
    if given.is_some() && !plan.keeps_password {
        return Err(Failure::usage("auth.root_password_file and POLDER_PASSWORD[_FILE] are both set; remove one"));
    }
    let mut certificate = plan.issues_certificate.then(|| NodeCertificate::new(args, &volume)).transpose()?;
    let _claim = volume.claim()?;

    // The checked configuration needs a certificate, and names the hosts that the final one must hold.
    certificate.iter().try_for_each(NodeCertificate::provide_any)?;
    let Some(draft) = start::load(plan.draft()) else { return Ok(EXIT_USAGE.into()) };
    if let Some(certificate) = &mut certificate {
        certificate.add_announced_hosts(&draft);
        certificate.provide()?;
    }
    let generated = if plan.keeps_password { password::provide(&volume, given)? } else { None };
    // Before anything else can fail: no later start shows it. The clients of a node that joins have their logins already.
    print(&password_line(generated.as_deref().filter(|_| !plan.joins)));
    let names = certificate.as_ref().map(NodeCertificate::names).unwrap_or_default();
    let (mut sources, discovery) = (plan.complete(&draft, &names), discovery_ports::assume(&draft.listen, &written));
    sources.assumed.extend(discovery.settings);
    let Some(mut config) = start::load(sources) else { return Ok(EXIT_USAGE.into()) };
    config.warnings.extend(discovery.warnings);
    plan.explain_plain_text(&mut config);

    let root = root_connection(&config);
    profile::make_current(&volume.profiles(), "container", &root)?;
    // The users of a cluster that exists are not this node's to set up.
    if config.auth.required && !plan.joins {
        users::share_password_with_default(&root, health::reachable(config.listen.http), &volume)?;
    }
    if let Some(certificate) = certificate {
        print(connection_hints(config.tls.clients));
        certificate.keep_renewed();
    }
    Ok(start::serve(config))
}

/// How commands in the container reach the node as root: by an address that its certificate holds, if possible a local one.
fn root_connection(config: &Config) -> ConnectionSettings {
    let tls = config.tls.clients != TlsMode::Off;
    let own = config.tls.files.as_ref().and_then(|files| read_certificates(&files.cert).ok()).unwrap_or_default();
    let is_held = |host: &str| own.first().is_some_and(|(leaf, _)| leaf.covers(host));
    let local = [health::reachable(config.listen.http), format!("localhost:{}", config.listen.http.port())];
    let usable = local.into_iter().find(|address| !tls || certificate_host(address).is_ok_and(|host| is_held(&host)));
    let address = usable.unwrap_or_else(|| config.advertise.http.clone());
    let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
    let password_file = config.auth.root_password_file.as_ref().map(absolute);
    ConnectionSettings {
        http: vec![HttpAddress { address, tls: Some(tls) }],
        cacert: config.tls.files.as_ref().and_then(|files| files.ca.as_ref()).filter(|_| tls).map(absolute),
        login: password_file.is_some().then(|| "root".to_owned()),
        password_file,
        ..ConnectionSettings::default()
    }
}

fn password_line(generated: Option<&str>) -> String {
    generated.map_or_else(String::new, |password| {
        format!(
            "\n    Generated password: {password}\n\n\
             It is shown only now; `polder container password` prints it again.\n\
             Redis clients send it alone, or as the user root. The console and etcd clients log in as root.\n"
        )
    })
}

fn connection_hints(mode: TlsMode) -> &'static str {
    match mode {
        TlsMode::Off => "",
        TlsMode::Allow | TlsMode::Prefer => "Clients may use TLS or plain text. `polder container ca` prints the CA.\n",
        TlsMode::Require => {
            "Clients must use TLS:\n\n    \
             docker exec CONTAINER polder container ca > ca.crt\n    \
             redis-cli --tls --cacert ca.crt -a PASSWORD\n\n\
             To accept plain text too, as on your own machine, start the container with POLDER_TLS_CLIENTS=prefer.\n"
        }
    }
}

fn ca_text(volume: &Volume) -> Result<String, Failure> {
    let path = existing(volume.ca().join(CA_CERT))?;
    read_text(&path).map_err(|why| Failure::usage(format!("{} {why}", path.display())))
}

fn existing(path: PathBuf) -> Result<PathBuf, Failure> {
    if matches!(path.try_exists(), Ok(false)) {
        let remedy = "run this in a node's container; the file is not created if the node was given its own";
        return Err(Failure::usage(format!("there is no {}\n    {remedy}", path.display())));
    }
    Ok(path)
}
