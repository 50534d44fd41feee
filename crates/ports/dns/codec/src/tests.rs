//! Questions to a small catalog. hickory decodes every response, and `exchange` checks what must hold for all of them.

use crate::{Cache, Catalog, Missing, Transport, UDP_BYTES_MAX, Zone};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType, RecordType::*};
use registry::{Node, Service, Status, View};
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::Rng;

type Instance = (Node, Service, Status);

struct Server {
    zone: Zone,
    view: View,
    cache: Cache,
    rng: Rng,
}

/// An instance on its own node. Without `address` it has the node's, 192.0.2.1.
fn instance(node: &str, name: &str, address: &str, tags: &[&str]) -> Instance {
    let node = Node { name: node.into(), address: "192.0.2.1".into(), ..Node::default() };
    let (id, tags) = (format!("{name}@{address}"), tags.iter().map(ToString::to_string).collect());
    let service = Service { id, name: name.into(), address: address.into(), tags, port: 80, ..Service::default() };
    (node, Service { weight_passing: 3, weight_warning: 1, ..service }, Status::Passing)
}

fn many(count: u32) -> impl Iterator<Item = Instance> {
    (0..count).map(|n| instance("many", "many", &std::net::Ipv4Addr::from(0x0A00_0000 + n).to_string(), &[]))
}

fn catalog() -> Vec<Instance> {
    let with = |status, (node, service, _): Instance| (node, service, status);
    let mut instances = vec![
        instance("Db.Rack1", "web", "", &["v1.2", "Blue", "blue"]),
        with(Status::Warning, instance("b", "Web", "2001:db8::1", &[])),
        with(Status::Critical, instance("b", "web", "192.0.2.9", &["red"])),
        instance("has space", "spaced", "", &[]),
        instance(&"n".repeat(64), "long", "", &[]),
        instance("b", "url", "http://db.example/", &[]),
        instance("b", "db", "db.example", &[]),
        instance("b", "alias", "web.service.consul.", &[]),
        instance("b", "dangling", "none.service.consul", &[]),
        instance("b", "loop", "loop.service.consul", &[]),
        instance("polder-node-1", "polder", "", &["dns"]),
    ];
    instances.extend(many(40));
    instances
}

fn question(name: &str, record_type: RecordType, payload_bytes: Option<u16>) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    let name = Name::from_labels(name.split('.').map(str::as_bytes)).unwrap();
    message.add_query(Query::query(name, record_type));
    message.edns = payload_bytes.map(|bytes| Edns::new().set_max_payload(bytes).clone());
    message
}

impl Server {
    fn new(instances: impl IntoIterator<Item = Instance>) -> Server {
        let zone = Zone::new("consul", "dc1", Duration::ZERO).unwrap();
        Server { zone, view: View::of_instances(1, instances), cache: Cache::default(), rng: Rng::new(1) }
    }

    fn exchange(&mut self, packet: &[u8], transport: Transport) -> Option<Message> {
        let query = self.zone.read(packet)?;
        let catalog = Catalog { view: &self.view, cache: &self.cache, is_default: true };
        let catalog = query.namespace().is_none_or(|name| name == "registry").then_some(catalog);
        let mut bytes = Vec::new();
        self.zone.respond(&query, catalog.ok_or(Missing::Unknown), transport, &mut self.rng, &mut bytes);
        let accepted = Message::from_vec(packet).map_or(512, |request| request.max_payload().into());
        let limit = if transport == Transport::Udp { UDP_BYTES_MAX.min(accepted) } else { u16::MAX.into() };
        assert!(bytes.len() <= limit, "{} bytes for {packet:?}", bytes.len());
        assert_eq!(bytes[..2], packet[..2], "the id is echoed");
        assert!(self.zone.read(&bytes).is_none(), "a response is never answered");
        let response = Message::from_vec(&bytes).unwrap();
        assert!(!response.recursion_available);
        Some(response)
    }

    fn ask(&mut self, request: &Message, transport: Transport) -> Message {
        self.exchange(&request.to_vec().unwrap(), transport).unwrap()
    }

    /// The response code, the sorted answers, and the type of each authority record.
    fn show(&mut self, name: &str, record_type: RecordType) -> String {
        let response = self.ask(&question(name, record_type, None), Transport::Udp);
        let answers: BTreeSet<String> = response.answers.iter().map(|record| record.data.to_string()).collect();
        let authority = response.authorities.iter().map(|record| record.record_type().to_string());
        let parts = [format!("{:?}", response.response_code)].into_iter().chain(answers).chain(authority);
        parts.collect::<Vec<_>>().join(", ")
    }

    fn check(&mut self, cases: &[(&str, RecordType, &str)]) {
        for (name, record_type, expected) in cases {
            assert_eq!(self.show(name, *record_type), *expected, "{name} {record_type}");
        }
    }
}

#[test]
fn services_nodes_and_addresses() {
    let both = "NoError, 1 1 80 20010db8000000000000000000000001.addr.dc1.consul., 1 3 80 c0000201.addr.dc1.consul.";
    Server::new(catalog()).check(&[
        ("WEB.service.consul", A, "NoError, 192.0.2.1"),
        ("web.service.dc1.consul", AAAA, "NoError, 2001:db8::1"),
        ("web.service.registry.dc1.consul", ANY, "NoError, 192.0.2.1, 2001:db8::1"),
        ("web.service.registry.ns.dc1.dc.consul", SRV, both),
        ("_web._tcp.consul", SRV, both),
        ("_web._blue.service.consul", SRV, "NoError, 1 3 80 c0000201.addr.dc1.consul."),
        ("v1.2.web.service.consul", ANY, "NoError, 192.0.2.1"),
        ("db.rack1.node.consul", A, "NoError, 192.0.2.1"),
        ("c0000205.addr.consul", A, "NoError, 192.0.2.5"),
        ("consul", NS, "NoError, polder-node-1.node.dc1.consul."),
        ("consul", SOA, "NoError, ns.consul. hostmaster.consul. 1 3600 600 86400 0"),
    ]);
}

#[test]
fn names_that_dns_cannot_carry() {
    Server::new(catalog()).check(&[
        ("spaced.service.consul", SRV, "NoError, 1 3 80 c0000201.addr.dc1.consul."),
        ("long.service.consul", SRV, "NoError, 1 3 80 c0000201.addr.dc1.consul."),
        ("url.service.consul", SRV, "NXDomain, SOA"),
    ]);
}

#[test]
fn aliases() {
    Server::new(catalog()).check(&[
        ("db.service.consul", A, "NoError, db.example."),
        ("db.service.consul", SRV, "NoError, 1 3 80 db.example."),
        ("alias.service.consul", A, "NoError, 192.0.2.1, web.service.consul."),
        ("alias.service.consul", CNAME, "NoError, web.service.consul."),
        ("dangling.service.consul", A, "NXDomain, none.service.consul., SOA"),
        ("loop.service.consul", A, "ServFail, loop.service.consul."),
    ]);
}

#[test]
fn negative_answers() {
    Server::new(catalog()).check(&[
        ("many.service.consul", AAAA, "NoError, SOA"),
        ("web.service.consul", TXT, "NoError, SOA"),
        ("c0000205.addr.consul", AAAA, "NoError, SOA"),
        ("red.web.service.consul", A, "NXDomain, SOA"),
        ("none.node.consul", A, "NXDomain, SOA"),
        ("zz.addr.consul", A, "NXDomain, SOA"),
        ("web.service.other.ns.consul", A, "NXDomain, SOA"),
        ("dc2.consul", A, "NXDomain, SOA"),
        ("web.service.dc2.consul", A, "ServFail"),
        ("www.example", A, "Refused"),
        ("xconsul", A, "Refused"),
        ("consul", AXFR, "Refused"),
    ]);
}

/// A resolver that minimises its questions (RFC 9156) asks for every ancestor, and stops at NXDOMAIN.
#[test]
fn no_ancestor_of_a_name_is_denied() {
    let mut server = Server::new(catalog());
    for scope in ["", "dc1.", "registry.dc1.", "registry.ns.", "dc1.dc.", "registry.ns.dc1.dc."] {
        for subject in ["v1.2.web.service", "_web._blue.service", "_web._tcp", "db.rack1.node", "c0000205.addr"] {
            let name = format!("{subject}.{scope}consul");
            assert!(server.show(&name, A).starts_with("NoError, 192"), "{name}");
            for (dot, _) in name.match_indices('.') {
                assert!(server.show(&name[dot + 1..], A).starts_with("NoError"), "{}", &name[dot + 1..]);
            }
        }
    }
}

#[test]
fn truncation_keeps_srv_records_with_their_addresses() {
    let mut server = Server::new(many(10_000));
    for (record_type, payload_bytes, transport, answers) in [
        (A, None, Transport::Udp, 29),
        (A, Some(1232), Transport::Udp, 74),
        (A, None, Transport::Tcp, 4093),
        (SRV, None, Transport::Udp, 7),
        (SRV, Some(u16::MAX), Transport::Udp, 135),
        (SRV, None, Transport::Tcp, 886),
    ] {
        let response = server.ask(&question("many.service.consul", record_type, payload_bytes), transport);
        assert_eq!((response.answers.len(), response.truncation), (answers, transport == Transport::Udp));
        let targets = response.answers.iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some(&srv.target),
            _ => None,
        });
        assert!(targets.eq(response.additionals.iter().map(|record| &record.name)));
    }
}

#[test]
fn answers_follow_the_view() {
    let mut server = Server::new([instance("A", "web", "192.0.2.2", &[])]);
    server.check(&[("web.service.consul", A, "NoError, 192.0.2.2"), ("b.node.consul", A, "NXDomain, SOA")]);
    server.view = View::of_instances(2, [instance("B", "web", "192.0.2.3", &[])]);
    server.check(&[("web.service.consul", A, "NoError, 192.0.2.3"), ("b.node.consul", A, "NoError, 192.0.2.1")]);
    server.view = View::default();
    server.check(&[("web.service.consul", A, "ServFail"), ("none.service.consul", A, "ServFail")]);
}

#[test]
fn unsupported_requests() {
    let code = |change: fn(&mut Message)| {
        let mut request = question("web.service.consul", A, Some(1232));
        change(&mut request);
        u16::from(Server::new(catalog()).ask(&request, Transport::Udp).response_code)
    };
    assert_eq!(code(|request| _ = request.edns.as_mut().unwrap().set_version(1)), ResponseCode::BADVERS.into());
    assert_eq!(code(|request| request.metadata.op_code = OpCode::Notify), ResponseCode::NotImp.into());
    assert_eq!(code(|request| request.queries[0].query_class = DNSClass::CH), ResponseCode::Refused.into());
    assert_eq!(code(|request| request.queries.clear()), ResponseCode::FormErr.into());
    assert_eq!(code(|request| request.queries.push(Query::new())), ResponseCode::FormErr.into());
}

/// A property test: questions from the zone's vocabulary, half of them damaged, under the checks of `exchange`.
#[test]
fn any_packet_gets_a_valid_response_or_none() {
    const LABELS: &str = "web many alias loop db rack1 _web _tcp _ blue service service node addr dc1 ns dc registry é";
    let long = "x".repeat(60);
    let labels: Vec<&str> = LABELS.split(' ').chain([long.as_str()]).collect();
    let (mut server, mut rng, mut codes) = (Server::new(catalog()), Rng::new(2), BTreeSet::new());
    for _ in 0..50_000 {
        let mut name: Vec<&str> = (0..rng.below(5)).map(|_| labels[rng.below(labels.len() as u64) as usize]).collect();
        name.push("consul");
        let record_type = [A, AAAA, SRV, ANY, NS, SOA, CNAME][rng.below(7) as usize];
        let payload_bytes = rng.one_in(2).then(|| rng.below(3000) as u16);
        let mut packet = question(&name.join("."), record_type, payload_bytes).to_vec().unwrap();
        for _ in 0..rng.below(2) * rng.range(1, 4) {
            let at = rng.below(packet.len() as u64) as usize;
            match rng.below(8) {
                0 => packet.truncate(at + 1),
                1 => packet.insert(at, rng.next_u64() as u8),
                _ => packet[at] = rng.next_u64() as u8,
            }
        }
        let transport = if rng.one_in(4) { Transport::Tcp } else { Transport::Udp };
        codes.insert(server.exchange(&packet, transport).map(|response| u16::from(response.response_code)));
    }
    let expected = [0, 1, 2, 3, 4, 5, 16].map(Some).into_iter().chain([None]);
    assert_eq!(codes, expected.collect(), "every outcome occurred");
}
