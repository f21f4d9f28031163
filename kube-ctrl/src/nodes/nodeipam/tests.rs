use super::{NodeIpamController, NodeIpamReconcileInput, Pool};
use crate::config::Config;
use crate::metrics::Metrics;
use crate::runner::{Action, Informers, Reconcile};
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

/// Asserts the pod CIDRs allocated to a node, given the CIDRs of other nodes and the Service CIDR `10.96.0.0/23`.
#[track_caller]
fn check(cidr: &str, others: &[&str], expected: &[&str]) {
    let service_cidrs = vec!["10.96.0.0/23".parse().unwrap()];
    let config = Config { cluster_cidr: cidr.into(), service_cidrs, ..Config::default() };
    let ipam = NodeIpamController::new(
        &Informers::unresponsive(),
        config.pod_cidr_pools().unwrap(),
        &config,
        Metrics::default(),
    );
    ipam.nodes.apply(serde_json::from_value(json!({"spec": {"podCIDRs": others}})).unwrap());
    let view = NodeIpamReconcileInput { node: Default::default(), free: ipam.first_free() };
    match &ipam.plan(&view, jiff::Timestamp::MIN).actions[..] {
        [Action::Patch(patch)] => {
            assert_eq!(patch.body["spec"], json!({"podCIDR": expected[0], "podCIDRs": expected}))
        }
        [Action::Event(note)] => assert_eq!((note.reason, expected.len()), ("CIDRNotAvailable", 0)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn node_ipam_allocates_lowest_non_overlapping_cidrs() {
    check("10.244.7.9/16", &[], &["10.244.0.0/24"]);
    check("10.244.0.0/16", &["10.244.0.0/24", "10.244.2.0/24", "fd00::/64"], &["10.244.1.0/24"]);
    check("10.244.0.0/16", &["10.244.0.0/23", "10.244.2.128/25"], &["10.244.3.0/24"]);
    check("10.244.0.0/16", &["0.0.0.0/0"], &[]);
    check("10.96.0.0/16", &[], &["10.96.2.0/24"]);
    check("fd00::/48,10.0.0.0/16", &["fd00:0::/64"], &["fd00:0:0:1::/64", "10.0.0.0/24"]);
    check("10.0.0.0/16, fd00::/64", &["fd00::/64"], &[]);
}

fn controller() -> NodeIpamController {
    let pools = vec![Pool::parse("10.0.0.0/16", 24).unwrap()];
    NodeIpamController::new(&Informers::unresponsive(), pools, &Config::default(), Metrics::default())
}

#[tokio::test]
async fn node_ipam_reuses_cidr_once_no_node_overlaps_it() {
    let ipam = controller();
    let first_free = || ipam.first_free()[0].unwrap().cidr.to_string();
    let nodes = [("a", "10.0.0.0/23"), ("b", "10.0.1.0/24")].map(|(name, cidr)| {
        serde_json::from_value::<Node>(json!({"metadata": {"name": name}, "spec": {"podCIDR": cidr}}))
            .unwrap()
    });
    for node in &nodes {
        ipam.nodes.apply(node.clone());
    }
    assert_eq!(first_free(), "10.0.2.0/24");
    ipam.nodes.remove(&nodes[1]);
    assert_eq!(first_free(), "10.0.2.0/24");
    ipam.nodes.remove(&nodes[0]);
    assert_eq!(first_free(), "10.0.0.0/24");
}

#[tokio::test]
async fn node_ipam_skips_cidrs_of_relisted_nodes_before_handlers_have_run() {
    let ipam = controller();
    let nodes = [("a", "10.0.0.0/24"), ("b", "10.0.1.0/24")].map(|(name, cidr)| {
        serde_json::from_value::<Node>(json!({"metadata": {"name": name}, "spec": {"podCIDR": cidr}}))
            .unwrap()
    });
    ipam.nodes.replace(nodes.into(), 1);
    // This undoes the work of the change handler.
    ipam.outdated.lock().clear();
    assert_eq!(ipam.first_free()[0].unwrap().cidr.to_string(), "10.0.2.0/24");
}

#[test]
fn node_ipam_rejects_invalid_cluster_cidrs() {
    for cidr in
        ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/25", "10.0.0.0/7", "fd00::/32", "10.0.0.0/16,10.1.0.0/16"]
    {
        assert!(Config { cluster_cidr: cidr.into(), ..Config::default() }.validate().is_err(), "{cidr}");
    }
}
