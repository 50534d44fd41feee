//! The view after single events, and the instance that a caller of the agent API means.

use super::*;
use crate::{Error, Origin, keys};
use layer::KeyValue;
use prost::Message;

/// Applies one event at the next revision, and returns the topics that it changes.
fn apply(view: &mut View, key: &str, value: Option<Vec<u8>>) -> BTreeSet<Topic> {
    let (revision, mut changes) = (view.revision() + 1, Changes::default());
    let put = value.map(|value| KeyValue { value: value.into(), mod_revision: revision, ..KeyValue::default() });
    view.apply(key.as_bytes(), put.as_ref(), revision, &mut changes);
    view.advance(revision);
    changes.topics
}

fn web_on(node: &str) -> InstanceKey {
    InstanceKey { node: node.to_owned(), id: "web".to_owned() }
}

fn web(registered_from: &str, tags: &[&str]) -> Option<Vec<u8>> {
    let (tags, registered_from) = (tags.iter().map(|tag| (*tag).to_owned()).collect(), registered_from.to_owned());
    Some(Service { id: "web".into(), name: "Web".into(), tags, registered_from, ..Service::default() }.encode_to_vec())
}

/// A view with an instance on each node, and the address that registered it.
fn view_of(instances: &[(&str, &str)]) -> View {
    let mut view = View::load(1, []);
    for (name, registered_from) in instances {
        let node = Node { name: (*name).to_owned(), address: (*name).to_owned(), ..Node::default() };
        apply(&mut view, &keys::node(name), Some(node.encode_to_vec()));
        apply(&mut view, &web_on(name).path(), web(registered_from, &["v1"]));
    }
    view
}

#[test]
fn the_list_of_services_changes_with_every_instance() {
    let mut view = view_of(&[("a", "a"), ("b", "b")]);
    let mut changes_list = |node, value| apply(&mut view, &web_on(node).path(), value).contains(&Topic::Services);
    assert!(changes_list("a", web("elsewhere", &["v1"])));
    assert!(changes_list("a", web("a", &["v1", "v2"])));
    assert!(changes_list("b", None));
    assert!(changes_list("a", None));
}

#[test]
fn a_check_changes_its_services_health_and_a_nodes_deletion_removes_everything() {
    let mut view = view_of(&[("a", "a")]);
    let check = Check { id: "c".into(), service_id: "web".into(), ..Check::default() };
    let topics = apply(&mut view, &web_on("a").check("c").path(), Some(check.encode_to_vec()));
    assert_eq!(
        topics,
        [Topic::Checks, Topic::Service("web".into()), Topic::health("WEB"), Topic::Node("a".into())].into()
    );
    assert_eq!(view.counts(), (1, 1));
    apply(&mut view, &keys::node("a"), None);
    assert_eq!((view.counts(), view.bytes(), view.services().count()), ((0, 0), 0, 0));
    assert_eq!(view.index(&Topic::service("web")), view.revision());
}

#[test]
fn records_that_an_etcd_client_has_damaged_count_as_absent() {
    let mut view = view_of(&[("a", "a"), ("b", "b")]);
    apply(&mut view, &web_on("a").path(), Some(b"\xff".to_vec()));
    apply(&mut view, &InstanceKey { id: "other".into(), ..web_on("b") }.path(), web("b", &[]));
    apply(&mut view, &web_on("unknown").path(), web("b", &[]));
    assert_eq!(view.all_instances().map(InstanceRef::key).collect::<Vec<_>>(), [web_on("b")]);
}

#[test]
fn a_caller_never_means_the_instance_that_another_host_registered_itself() {
    let meant = |instances: &[(&str, &str)], host: &str, node: Option<&str>| {
        let origin = Origin { host: host.to_owned(), agent: None, node: node.map(str::to_owned) };
        origin.instance(&view_of(instances), &layer::Permissions::ALL, "web").map(|key| key.node)
    };
    let all = [("a", "a"), ("b", "deployer"), ("c", "proxy")];
    assert_eq!(meant(&all, "a", Some("c")), Ok("c".into()));
    assert_eq!(meant(&all, "b", None), Ok("b".into()));
    assert_eq!(meant(&all, "deployer", None), Ok("b".into()));
    assert!(matches!(meant(&all, "other", None), Err(Error::NotFound(_))));
    assert!(matches!(meant(&[("b", "deployer"), ("c", "deployer")], "deployer", None), Err(Error::Ambiguous(_))));
    assert!(matches!(meant(&[("a", "consul-agent@a")], "other", None), Err(Error::NotFound(_))));
}

#[test]
fn a_registration_replaces_the_callers_instance_on_the_node_of_its_address() {
    let view = view_of(&[("a", "a"), ("b", "a"), ("c", "c"), ("d", "consul-agent@a")]);
    let service = crate::Service { id: "web".to_owned(), ..Default::default() };
    assert_eq!(Origin { host: "a".to_owned(), ..Origin::default() }.strays(&view, &service), [web_on("b")]);
}

#[test]
fn a_caller_without_permission_learns_no_host() {
    let (view, origin) = (view_of(&[("a", "a")]), Origin { host: "other".to_owned(), ..Origin::default() });
    let nothing = layer::Permissions::of(Default::default());
    assert_eq!(origin.instance(&view, &nothing, "web"), origin.instance(&view_of(&[]), &nothing, "web"));
}
