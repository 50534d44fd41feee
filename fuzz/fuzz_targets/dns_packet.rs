//! DNS packets under hostile bytes, answered from a small catalog over both transports.
//!
//! Held: nothing panics; a response decodes, has the request's id, fits the size that the request accepts, and is not answered itself.
#![no_main]

use dns::{Cache, Catalog, Transport, UDP_BYTES_MAX, Zone};
use hickory_proto::op::Message;
use libfuzzer_sys::fuzz_target;
use registry::{Node, Service, Status, View};
use std::sync::LazyLock;
use std::time::Duration;
use stdx::Rng;

static SERVER: LazyLock<(Zone, View, Cache)> = LazyLock::new(|| {
    let odd = [("web", ""), ("web", "2001:db8::1"), ("db", "db.example"), ("loop", "loop.service.consul")];
    let many = (0..40).map(|n| ("web", format!("192.0.2.{n}")));
    let instances = odd.map(|(name, address)| (name, address.to_owned())).into_iter().chain(many).map(instance);
    let zone = Zone::new("consul", "dc1", Duration::ZERO).expect("the domain is valid");
    (zone, View::of_instances(1, instances), Cache::default())
});

fn instance((name, address): (&str, String)) -> (Node, Service, Status) {
    let node = Node { name: "A.rack".into(), address: "192.0.2.1".into(), ..Node::default() };
    let (id, tags) = (format!("{name}@{address}"), vec!["v1.2".into()]);
    (node, Service { id, name: name.into(), address, tags, weight_passing: 1, ..Service::default() }, Status::Passing)
}

fuzz_target!(|packet: &[u8]| {
    let (zone, view, cache) = &*SERVER;
    let Some(query) = zone.read(packet) else { return };
    let accepted = Message::from_vec(packet).map_or(512, |request| request.max_payload().into());
    for (transport, limit) in [(Transport::Udp, UDP_BYTES_MAX.min(accepted)), (Transport::Tcp, u16::MAX.into())] {
        let mut response = Vec::new();
        zone.respond(&query, Ok(Catalog { view, cache, is_default: true }), transport, &mut Rng::new(1), &mut response);
        assert!(response.len() <= limit, "the response fits");
        assert_eq!(response[..2], packet[..2], "the id is echoed");
        assert!(zone.read(&response).is_none(), "a response is not answered");
        Message::from_vec(&response).expect("the response decodes");
    }
});
