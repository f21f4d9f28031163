//! Tests of the default configuration, which names no cluster networks.

use super::*;
use BackendAddressDenied::{Internal, Node, NotGranted, PossiblyInternal};

const OTHER_NODE: &str = "198.51.100.8";
const PUBLIC_HOST: &str = "203.0.113.9:80";

fn deny_all() -> [Value; 1] {
    [json!({"podSelector": {}, "policyTypes": ["Ingress"]})]
}

/// Builds the default authorizer, for a cluster in which `team/own` names the pod of `bank/web`.
fn default_authorizer(policies: Option<&[Value]>, pod_cidrs: Option<&[&str]>) -> BackendAddressAuthorizer {
    let caches = caches(policies, slice("team", "own", "10.244.7.5"));
    if let Some(pod_cidrs) = pod_cidrs {
        let node = json!({"metadata": {"name": "n", "uid": "n"}, "spec": {"podCIDRs": pod_cidrs},
            "status": {"addresses": [{"type": "InternalIP", "address": OTHER_NODE}]}});
        caches.nodes.replace(vec![from_json(node)], 1);
    }
    BackendAddressAuthorizer::new(caches, &Config::default(), SharedListenerPorts::default())
}

fn check(authorizer: &BackendAddressAuthorizer, address: &str) -> Result<(), BackendAddressDenied> {
    authorizer.check_address("team", address.parse().unwrap())
}

#[test]
fn default_config_keeps_tenants_from_isolated_pods() {
    let authorizer = default_authorizer(Some(&deny_all()), Some(&["10.244.7.0/24"]));
    assert_eq!(own_endpoint_count(&authorizer), 0);

    for (address, expected) in [
        (POD, Err(NotGranted)),
        ("10.96.0.9:80", Err(NotGranted)),
        ("10.244.7.6:8080", Err(Internal)),
        ("10.9.0.1:8080", Err(PossiblyInternal)),
        (&format!("{OTHER_NODE}:10250"), Err(Node)),
        (PUBLIC_HOST, Ok(())),
    ] {
        assert_eq!(check(&authorizer, address), expected, "{address}");
    }
}

#[test]
fn unknown_pod_cidrs_fail_closed_unless_no_pod_is_isolated() {
    for pod_cidrs in [None, Some(&[][..])] {
        assert_eq!(
            check(&default_authorizer(Some(&deny_all()), pod_cidrs), PUBLIC_HOST),
            Err(PossiblyInternal)
        );
        assert_eq!(check(&default_authorizer(None, pod_cidrs), PUBLIC_HOST), Err(PossiblyInternal));
        assert_eq!(check(&default_authorizer(Some(&[]), pod_cidrs), "10.9.0.1:8080"), Ok(()));
    }
}

#[test]
fn policy_admits_nobody_until_namespaces_are_listed() {
    let selector = json!({"matchExpressions": [{"key": "name", "operator": "NotIn", "values": ["team"]}]});
    let policies = [json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": selector}]}]})];
    let mut caches = caches(Some(&policies), slice("team", "own", "10.244.7.5"));
    caches.namespaces = Default::default();
    assert_eq!(check(&authorizer(caches), POD), Err(NotGranted));
}
