//! The role, and what a gateway derives from its addresses.

use super::{accept, load_text};
use cluster::{Role, gateway_number};

const GATEWAY: &str = "role = \"gateway\"\njoin.address = \"10.0.0.1:8379\"\nprotected_mode = false\n\
                       listen = { redis = \"*:6379\", redis_cluster = \"*:7379\", peer = \"*:8379\", http = \"*:9379\", etcd = \"*:2379\" }\n";

fn refused(toml: &str, reason: &str) {
    let errors = load_text(toml, &[], &[]).expect_err(toml);
    assert!(errors.contains(reason) && errors.ends_with("\n1 configuration error"), "{errors}");
}

#[test]
fn a_gateway_takes_its_number_from_its_advertised_address() {
    let config = accept(&format!("{GATEWAY}advertise_host = \"gw.example\"\ndata_dir = \"/dev/null/none\""));
    assert_eq!((config.node.0, config.advertise.role), (gateway_number("gw.example:8379"), Role::Gateway));
    assert_eq!(config.advertise.etcd, "gw.example:2379");
    let config = accept(&format!("{GATEWAY}advertise_host = \"fd00::7\"\nnode = 70"));
    assert_eq!((config.node.0, config.advertise.peer.as_str()), (70, "[fd00::7]:8379"));
}

#[test]
fn mistakes_of_a_gateway_are_named() {
    refused("role = \"gateway\"", "a gateway needs `join.address`");
    refused("role = \"proxy\"", "is none of the choices");
    refused(GATEWAY, "say how others reach this node: advertise_host = ");
    refused(&format!("{GATEWAY}advertise_host = \"0.0.0.0\""), "is the wildcard");
    refused(&format!("{GATEWAY}advertise_host = \"gw:8379\""), "`advertise_host`");
}

#[test]
fn the_kind_of_join_token_matches_the_role() {
    let join = |subject: &str| {
        format!("join = {{ address = \"127.0.0.1:1\", token = \"{subject}.blue.{}\" }}\n", "0a".repeat(20))
    };
    let config = accept(&join("gateways"));
    assert!(config.is_gateway() && config.cluster == "blue" && config.node.0 == gateway_number("127.0.0.1:8379"));
    refused(&(join("gateways") + "role = \"storage\""), "`join.token` is for gateways");
    refused(&(join("4") + "role = \"gateway\""), "polder cluster token --gateways");
}

/// Initial members must compute the same first map, and each knows only its own role.
#[test]
fn the_list_of_peers_has_no_roles() {
    let config = accept("role = \"control\"");
    assert_eq!((config.advertise.role, config.peers[&1].role), (Role::Control, Role::All));
}
