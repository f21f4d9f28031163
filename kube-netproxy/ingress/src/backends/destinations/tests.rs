//! Tests of which addresses a namespace may make the proxy connect to. No test connects to the addresses that
//! it checks.

mod backends;
mod defaults;

use std::sync::Arc;

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{BackendAddressAuthorizer, BackendAddressDenied, DestinationInformers};
use crate::backends::backend::Backend;
use crate::config::Config;
use crate::protocol::listener_key::SharedListenerPorts;
use crate::resources::service::ServiceWithSlices;

const POD: &str = "10.244.7.5:8080";
const NODE: &str = "198.51.100.7";

fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn metadata(namespace: &str, name: &str) -> Value {
    json!({"namespace": namespace, "name": name, "uid": format!("{namespace}-{name}"), "resourceVersion": "1"})
}

fn slice(namespace: &str, service: &str, address: &str) -> Value {
    let mut metadata = metadata(namespace, service);
    metadata["labels"] = json!({"kubernetes.io/service-name": service});
    json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": [address]}]})
}

/// Builds a slice that looks like the controller's.
fn generated_slice(namespace: &str, service: &str, address: &str) -> Value {
    let mut slice = slice(namespace, service, address);
    slice["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] =
        "endpointslice-controller.k8s.io".into();
    slice["endpoints"][0]["targetRef"] = json!({"kind": "Pod", "namespace": namespace, "name": "p"});
    slice
}

/// Builds a checker where `bank/web` selects one pod and `team/own` has the manually managed slice `own`.
/// `policies` are the NetworkPolicies of `bank`, or `None` if they have not synced.
fn checker(policies: Option<&[Value]>, own: Value) -> BackendAddressAuthorizer {
    authorizer(caches(policies, own)).for_authentication()
}

fn caches(policies: Option<&[Value]>, own: Value) -> DestinationInformers {
    let caches = DestinationInformers::default();
    let ports = json!([{"port": 80, "targetPort": "http"}]);
    let web = json!({"metadata": metadata("bank", "web"), "spec": {"selector": {"app": "web"}, "ports": ports, "clusterIPs": ["10.96.0.9"]},
        "status": {"loadBalancer": {"ingress": [{"ip": "198.51.100.80"}]}}});
    let bare = |namespace, name| json!({"metadata": metadata(namespace, name), "spec": {"ports": ports}});
    caches
        .services
        .replace([web, bare("team", "own"), bare("default", "kubernetes")].map(from_json).into(), 1);
    let managed = generated_slice("bank", "web", "10.244.7.5");
    caches.slices.replace([managed, own, slice("default", "kubernetes", NODE)].map(from_json).into(), 1);
    let namespace =
        |name| from_json(json!({"metadata": {"name": name, "uid": name, "labels": {"name": name}}}));
    caches.namespaces.replace(["team", "kube-system"].map(namespace).into(), 1);
    if let Some(policies) = policies {
        let policy = |(index, spec): (usize, &Value)| {
            from_json(json!({"metadata": metadata("bank", &index.to_string()), "spec": spec}))
        };
        caches.policies.replace(policies.iter().enumerate().map(policy).collect(), 1);
    }
    caches
}

fn authorizer(caches: DestinationInformers) -> BackendAddressAuthorizer {
    let config = Config {
        cluster_networks: ["10.244.0.0/16", "10.96.0.0/12"].map(|range| range.parse().unwrap()).into(),
        gateway_endpoint: NODE.parse().ok(),
        ..Config::default()
    };
    caches.pods.track(caches.unverified_ips(&config));
    BackendAddressAuthorizer::new(caches, &config, SharedListenerPorts { http: Some(80), https: Some(443) })
}

fn with_policies(policies: Option<&[Value]>) -> BackendAddressAuthorizer {
    checker(policies, slice("team", "own", "10.244.7.5"))
}

fn check_service(
    destinations: &BackendAddressAuthorizer,
    from: &str,
    namespace: &str,
    name: &str,
    endpoint: &str,
) -> Result<(), BackendAddressDenied> {
    destinations.check_endpoint(
        from,
        &destinations.find(namespace, name).service.unwrap(),
        endpoint.parse().unwrap(),
    )
}

fn own_endpoint_count(destinations: &BackendAddressAuthorizer) -> usize {
    let ServiceWithSlices { service, slices } = destinations.find("team", "own");
    let port = Some(ServiceBackendPort { number: Some(80), name: None });
    let reference = IngressServiceBackend { name: "own".into(), port };
    Backend::from_service("team", &reference, service.as_ref().map(Arc::as_ref), &slices).endpoints.len()
}

#[test]
fn network_policies_apply_to_pod_and_service_addresses() {
    let from = |peer: Value| json!({"podSelector": {}, "ingress": [{"from": [peer]}]});
    let to = |port: Value| json!({"podSelector": {}, "ingress": [{"ports": [port]}]});
    let [team, system] = ["team", "kube-system"].map(|name| json!({"matchLabels": {"name": name}}));
    let deny_all = json!({"podSelector": {}, "policyTypes": ["Ingress"]});
    let front = json!({"matchLabels": {"tier": "front"}});
    for (policies, is_admitted) in [
        (vec![], true),
        (vec![deny_all.clone()], false),
        (vec![json!({"podSelector": {}, "policyTypes": ["Egress"]})], true),
        (vec![json!({"podSelector": {"matchLabels": {"app": "db"}}})], true),
        (vec![json!({"podSelector": front})], false),
        (vec![deny_all.clone(), json!({"podSelector": front, "ingress": [{}]})], false),
        (vec![deny_all, json!({"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [{}]})], true),
        (vec![from(json!({"podSelector": {}}))], false),
        (vec![from(json!({"namespaceSelector": team}))], true),
        (vec![from(json!({"namespaceSelector": team, "podSelector": front}))], false),
        (
            vec![from(
                json!({"namespaceSelector": system, "podSelector": {"matchLabels": {"k8s-app": "ingress"}}}),
            )],
            true,
        ),
        (vec![from(json!({"ipBlock": {"cidr": "198.51.100.0/24"}}))], true),
        (vec![from(json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["198.51.100.0/24"]}}))], false),
        (vec![to(json!({"port": 8000, "endPort": 8100}))], true),
        (vec![to(json!({"port": "http"}))], true),
        (vec![to(json!({"port": 80}))], false),
        (vec![to(json!({"port": 8080, "protocol": "UDP"}))], false),
    ] {
        let destinations = with_policies(Some(&policies));
        let expected = is_admitted.ok_or(BackendAddressDenied::Isolated);
        assert_eq!(check_service(&destinations, "team", "bank", "web", POD), expected, "{policies:?}");
        assert_eq!(check_service(&destinations, "bank", "bank", "web", POD), Ok(()));
        for address in [POD, "[::ffff:10.244.7.5]:8080", "10.96.0.9:80", "198.51.100.80:80"] {
            assert_eq!(
                destinations.check_address("team", address.parse().unwrap()),
                expected,
                "{address} {policies:?}"
            );
        }
        assert_eq!(own_endpoint_count(&destinations), usize::from(is_admitted), "{policies:?}");
    }
}

#[test]
fn cross_namespace_destinations_are_denied_until_policies_sync() {
    let destinations = with_policies(None);
    assert_eq!(check_service(&destinations, "team", "bank", "web", POD), Err(BackendAddressDenied::Isolated));
    assert_eq!(check_service(&destinations, "bank", "bank", "web", POD), Ok(()));
}

#[test]
fn node_and_unknown_cluster_addresses_are_denied() {
    let destinations = with_policies(Some(&[]));
    for (address, expected) in [
        ("127.0.0.1:80", Err(BackendAddressDenied::Special)),
        ("[::ffff:127.0.0.1]:80", Err(BackendAddressDenied::Special)),
        ("0.0.0.0:80", Err(BackendAddressDenied::Special)),
        ("169.254.0.1:80", Err(BackendAddressDenied::Special)),
        ("[fe80::1]:80", Err(BackendAddressDenied::Special)),
        ("198.51.100.7:10250", Err(BackendAddressDenied::Node)),
        ("198.51.100.7:443", Ok(())),
        ("10.244.7.6:80", Err(BackendAddressDenied::Internal)),
        ("10.96.7.1:443", Err(BackendAddressDenied::Internal)),
        ("198.51.100.99:8443", Ok(())),
    ] {
        assert_eq!(destinations.check_address("team", address.parse().unwrap()), expected, "{address}");
    }
    assert_eq!(
        check_service(&destinations, "team", "default", "kubernetes", "198.51.100.7:8080"),
        Err(BackendAddressDenied::Node)
    );
    assert!(super::address::is_local([127, 0, 0, 1].into()));
}

#[test]
fn loopback_endpoints_as_fqdn_or_mapped_address_are_ignored() {
    for (kind, address, expected) in
        [("FQDN", "127.0.0.1", 0), ("IPv6", "::ffff:127.0.0.1", 0), ("IPv4", NODE, 1)]
    {
        let mut own = slice("team", "own", address);
        own["addressType"] = kind.into();
        assert_eq!(own_endpoint_count(&checker(Some(&[]), own)), expected, "{address}");
    }
}

#[test]
fn manual_udp_endpoint_needs_policy_for_udp() {
    for (protocol, endpoints) in [("TCP", 0), ("UDP", 1)] {
        let mut own = slice("team", "own", "10.244.7.5");
        own["ports"][0]["protocol"] = json!("UDP");
        let policy =
            json!({"podSelector": {}, "ingress": [{"ports": [{"port": 8080, "protocol": protocol}]}]});
        let slices = checker(Some(&[policy]), own).find("team", "own").slices;
        assert_eq!(super::index::endpoint_ips(&slices[0]).count(), endpoints, "{protocol}");
    }
}
