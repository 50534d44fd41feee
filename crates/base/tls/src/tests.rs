//! Files as they look while they are written, and reloads that take only a part of them.

use crate::issue::{self, Authority, Issued};
use crate::{Authorities, Certificate, Credentials, Files, NODE_NAME, Problem, Validity, pem};
use rustls::pki_types::UnixTime;
use std::time::Duration;
use stdx::WallMs;

const HOUR: Duration = Duration::from_hours(1);

fn authority() -> Authority {
    Authority::create(issue::Validity::from_now(HOUR).unwrap()).unwrap()
}

fn node(authority: &Authority, hosts: &[&str]) -> Issued {
    authority.node(hosts, issue::Validity::from_now(HOUR).unwrap()).unwrap()
}

fn now() -> WallMs {
    WallMs(UnixTime::now().as_secs() * 1000)
}

#[test]
fn a_file_that_is_cut_short_is_refused_unless_it_ends_between_two_blocks() {
    let first = authority().export().certificate;
    let both = first.clone() + &authority().export().certificate;
    for length in 0..=both.len() {
        let cut = &both[..length];
        let expected = [&first, &both].iter().position(|whole| whole.trim() == cut.trim()).map(|at| at + 1);
        let parsed = Authorities::parse(cut.as_bytes()).ok().map(|parsed| parsed.certificates().len());
        assert_eq!(parsed, expected, "{length} of {} bytes", both.len());
    }
}

#[test]
fn hosts_are_covered_as_clients_match_them() {
    let issued = node(&authority(), &["db.example", "::1"]);
    let mut certificate = Certificate::parse(&pem::certificates(issued.certificate.as_bytes()).unwrap()[0]).unwrap();
    certificate.hosts.push("*.svc.example".to_owned());
    for host in ["DB.example", "db.example.", "[::1]", "0:0::1", "a.svc.example"] {
        assert!(certificate.covers(host), "{host}");
    }
    for host in ["example", "127.0.0.1", "svc.example", "a.b.svc.example", NODE_NAME] {
        assert!(!certificate.covers(host), "{host}");
    }
}

#[test]
fn a_pair_of_another_ca_is_loaded_only_together_with_that_ca() {
    let folder = tempfile::tempdir().unwrap();
    let [cert, key, ca] = ["node.crt", "node.key", "ca.crt"].map(|name| folder.path().join(name));
    let files = Files {
        for_clients: None,
        cert,
        key,
        ca: Some(ca.clone()),
        crl: None,
        peer_names: Some(vec![NODE_NAME.to_owned()]),
    };
    let write = |pair: &Issued, trusted: &Authority| {
        std::fs::write(&files.cert, &pair.certificate).unwrap();
        std::fs::write(&files.key, &pair.key).unwrap();
        std::fs::write(&ca, trusted.export().certificate).unwrap();
        files.read()
    };
    let (old, new) = (authority(), authority());
    let (old_pair, new_pair) = (node(&old, &["old"]), node(&new, &["new"]));
    let first = Credentials::load(&files, &write(&old_pair, &old), now()).unwrap();
    let reload = |pair, trusted| {
        let (credentials, errors) = first.reload(&files, &write(pair, trusted), now());
        let credentials = credentials.unwrap();
        let validity = credentials.validity(&pem::certificates(old_pair.certificate.as_bytes()).unwrap(), now());
        let problems: Vec<_> = errors.into_iter().map(|error| error.problem).collect();
        (credentials.certificate().hosts.join(","), validity, problems)
    };
    let untrusted = Problem::RefusedByPeers("the certificate is not signed by a trusted CA".to_owned());
    assert_eq!(reload(&new_pair, &old), ("old".into(), Validity::Valid, vec![untrusted]));
    assert_eq!(reload(&old_pair, &new), ("old".into(), Validity::Valid, vec![Problem::DropsOwnAuthority]));
    assert_eq!(reload(&new_pair, &new), ("new".into(), Validity::Untrusted, vec![]));
}
