use super::*;
use crate::Certificate;
use rustls::pki_types::pem::PemObject;

fn year() -> Validity {
    Validity::from_now(CLIENT_LIFETIME).unwrap()
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

fn key(pem: &str) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap()
}

#[test]
fn a_node_certificate_names_each_host_once() {
    let ca = Authority::create(year()).unwrap();
    let node = ca.node(&["DB1.example.", "db1.example", "10.0.0.1", "fd00::1", "*.db.example"], year()).unwrap();
    let found = Certificate::parse(&der(&node.certificate)).unwrap();
    assert_eq!((found.allows_server, found.allows_client, found.common_name.as_str()), (true, true, NODE_NAME));
    assert_eq!(found.hosts, ["db1.example", "10.0.0.1", "fd00::1", "*.db.example"]);
    assert_eq!(found.issuer_name, Certificate::parse(ca.certificate()).unwrap().common_name);
    for host in ["", "a b", "a..b", "10.0.1", "*", "bücher.example", "a:1"] {
        assert!(matches!(ca.node(&[host], year()), Err(IssueError::Host(_))), "{host}");
    }
}

#[test]
fn a_client_is_never_a_node() {
    let ca = Authority::create(year()).unwrap();
    let found = Certificate::parse(&der(&ca.client("zoë", year()).unwrap().certificate)).unwrap();
    assert_eq!((found.allows_server, found.allows_client, found.common_name.as_str()), (false, true, "zoë"));
    for name in ["node", "NODE", "node ", " node", "node\0", "no\u{200b}de", "", &"x".repeat(65)] {
        assert!(ca.client(name, year()).is_err(), "{name:?}");
    }
}

#[test]
fn a_signing_request_contributes_only_its_key() {
    let mut greedy = CertificateParams::new(["bank.example".to_owned()]).unwrap();
    (greedy.is_ca, greedy.distinguished_name) = (IsCa::Ca(BasicConstraints::Unconstrained), subject("root"));
    let request = greedy.serialize_request(&new_key().unwrap()).unwrap().pem().unwrap();
    let ca = Authority::create(year()).unwrap();
    let found = Certificate::parse(&der(&ca.sign_node(&request, &["n4"], year()).unwrap())).unwrap();
    assert_eq!(
        (found.is_authority, found.common_name.as_str(), found.hosts),
        (false, NODE_NAME, vec!["n4".to_owned()])
    );
    assert!(matches!(ca.sign_node("text", &["n4"], year()), Err(IssueError::Request)));
}

#[test]
fn the_key_selects_its_ca_in_a_bundle() {
    let [old, new] = [(); 2].map(|()| Authority::create(year()).unwrap());
    let bundle = [old.certificate().clone(), new.certificate().clone()];
    let new_key = key(&new.export().key);
    assert_eq!(Authority::new(&bundle, &new_key).unwrap().certificate(), new.certificate());
    assert!(matches!(Authority::new(&bundle[..1], &new_key), Err(IssueError::KeyMismatch)));
    let leaf = old.client("ada", year()).unwrap();
    assert!(matches!(Authority::new(&[der(&leaf.certificate)], &key(&leaf.key)), Err(IssueError::NotCa)));
}

#[test]
fn no_certificate_outlives_its_ca() {
    let ca = Authority::create(Validity::from_now(DAY).unwrap()).unwrap();
    let expiry = |der: &[u8]| Certificate::parse(der).unwrap().expires;
    assert_eq!(expiry(&der(&ca.client("ada", year()).unwrap().certificate)), expiry(ca.certificate()));
    let now = SystemTime::now();
    let expired = Authority::create(Validity { from: now - 2 * DAY, until: now - DAY }).unwrap();
    assert!(matches!(expired.client("ada", year()), Err(IssueError::CaExpired(_))));
    assert!(Validity::from_now(Duration::ZERO).is_err() && Validity::from_now(Duration::MAX).is_err());
}

#[test]
fn revocations_accumulate_and_other_lists_stay() {
    let [ca, other] = [(); 2].map(|()| Authority::create(year()).unwrap());
    let [ada, bob] = ["ada", "bob"].map(|user| der(&ca.client(user, year()).unwrap().certificate));
    let lists = |pem: String| -> Vec<_> {
        CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()).map(|list| list.unwrap()).collect()
    };
    let first = lists(ca.revoke(&lists(other.revoke(&[], &[]).unwrap()), std::slice::from_ref(&ada)).unwrap());
    let second = lists(ca.revoke(&first, &[ada.clone(), bob]).unwrap());
    let count = |list: &CertificateRevocationListDer<'_>| {
        x509_parser::parse_x509_crl(list).unwrap().1.iter_revoked_certificates().count()
    };
    assert_eq!(second.iter().map(count).collect::<Vec<_>>(), [2, 0]);
    assert!(matches!(other.revoke(&[], &[ada]), Err(IssueError::OtherIssuer)));
}

#[test]
fn a_pin_covers_the_whole_bundle() {
    let [ours, theirs] = [(); 2].map(|()| Authority::create(year()).unwrap().export().certificate);
    let bundle = |pem: &str| Authorities::parse(pem.as_bytes()).unwrap();
    let pin = Pin::parse(&Pin::of(&der(&ours)).to_string()).unwrap();
    assert!(pin.verify(&bundle(&ours)).is_some());
    assert!(pin.verify(&bundle(&theirs)).is_none() && pin.verify(&bundle(&(ours + &theirs))).is_none());
}

#[test]
fn debug_output_has_no_key() {
    let ca = Authority::create(year()).unwrap();
    let issued = ca.export();
    let secret = issued.key.lines().nth(1).unwrap();
    assert!(!format!("{ca:?} {issued:?}").contains(secret));
}
