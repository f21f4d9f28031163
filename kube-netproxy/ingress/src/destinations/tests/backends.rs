//! Tests of the rule for backends and mirrors.

use k8s_openapi::api::core::v1::Service;
use kube_ctrl_informer::{Cached, Informer};

use super::*;
use crate::access::IngressReferenceLookups;
use crate::destinations::external_name_backend;

fn admitting(namespace: &str) -> [Value; 1] {
    let peer = json!({"namespaceSelector": {"matchLabels": {"name": namespace}}});
    [json!({"podSelector": {}, "ingress": [{"from": [peer]}]})]
}

fn insert<K: Cached + DeserializeOwned>(informer: &Informer<K>, object: Value) {
    let existing = informer.list().into_iter().map(Arc::unwrap_or_clone);
    informer.replace(existing.chain([from_json(object)]).collect(), 2);
}

fn is_slice_served(caches: DestinationInformers) -> bool {
    let backends = authorizer(caches).for_backends();
    let is_served = own_endpoint_count(&backends) > 0;
    assert_eq!(backends.take_refusals().count(), usize::from(!is_served));
    is_served
}

fn is_external_name_served(caches: DestinationInformers, host: &str) -> bool {
    let spec = json!({"type": "ExternalName", "externalName": host});
    let service: Service = from_json(json!({"metadata": metadata("team", "out"), "spec": spec}));
    let reference = from_json(json!({"name": "out", "port": {"number": 80}}));
    let destinations = Arc::new(authorizer(caches));
    let lookups = IngressReferenceLookups {
        find: &|_, _| (None, Vec::new()),
        users: &|_, _| None,
        destinations: &destinations,
    };
    !external_name_backend(&service, &reference, &lookups).unwrap().0.endpoints.is_empty()
}

#[test]
fn backend_in_other_namespace_needs_policy_or_reference_grant() {
    let grant = |owner, from, to| {
        Some(json!({"metadata": metadata(owner, "grant"), "spec": {
            "from": [{"group": "networking.k8s.io", "kind": "Ingress", "namespace": from}],
            "to": [{"group": "", "kind": "Service", "name": to}]}}))
    };
    for (admitted, grant, expected) in [
        ("team", None, true),
        ("kube-system", None, false),
        ("kube-system", grant("bank", "team", "web"), true),
        ("kube-system", grant("bank", "team", "other"), false),
        ("kube-system", grant("bank", "other", "web"), false),
        ("kube-system", grant("team", "team", "web"), false),
    ] {
        let caches = caches(Some(&admitting(admitted)), slice("team", "own", "10.244.7.5"));
        grant.iter().for_each(|grant| insert(&caches.grants, grant.clone()));

        for host in ["web.bank.svc", "own.team.svc", "10.96.0.9", "198.51.100.80"] {
            assert_eq!(
                is_external_name_served(caches.clone(), host),
                expected,
                "{host} {admitted} {grant:?}"
            );
        }
        assert_eq!(is_slice_served(caches), expected, "{admitted} {grant:?}");
    }
}

#[test]
fn manual_slice_may_name_nodes_and_outside_hosts_but_no_metadata_address() {
    for (address, expected) in [
        (NODE, true),
        ("198.51.100.99", true),
        ("100.100.100.200", false),
        ("fd00:ec2::254", false),
        ("169.254.169.254", false),
    ] {
        for policies in [&[][..], &admitting("bank")] {
            assert_eq!(
                is_slice_served(caches(Some(policies), slice("team", "own", address))),
                expected,
                "{address}"
            );
        }
    }
}

#[test]
fn manual_slice_with_controller_label_is_still_checked() {
    let mut own = slice("team", "own", "10.244.7.5");
    own["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] =
        "endpointslice-controller.k8s.io".into();
    assert!(!is_slice_served(caches(Some(&admitting("bank")), own)));
}

#[test]
fn manual_slice_is_checked_through_node_ports_and_other_services() {
    let ports = json!([{"port": 8080, "nodePort": 8080}]);
    for (namespace, spec, address) in [
        ("bank", json!({"selector": {"app": "web"}, "clusterIPs": ["10.96.0.7"], "ports": ports}), NODE),
        ("team", json!({"clusterIPs": ["10.96.0.7"], "ports": ports}), NODE),
        ("team", json!({"clusterIPs": ["10.96.0.7"], "ports": ports}), "10.96.0.7"),
        (
            "team",
            json!({"selector": {"a": "b"}, "externalIPs": ["10.244.7.5"], "ports": ports}),
            "10.244.7.5",
        ),
    ] {
        for admitted in ["team", "bank"] {
            let caches = caches(Some(&admitting(admitted)), slice("team", "own", address));
            insert(&caches.services, json!({"metadata": metadata(namespace, "hop"), "spec": spec}));
            insert(&caches.slices, slice(namespace, "hop", "10.244.7.5"));
            assert_eq!(is_slice_served(caches), admitted == "team", "{spec} {address}");
        }
    }
}

#[test]
fn manual_slice_is_checked_for_pod_without_service() {
    for (owner, expected) in
        [(Some("team"), true), (Some("open"), true), (Some("bank"), false), (None, false)]
    {
        let caches = caches(Some(&admitting("kube-system")), slice("team", "own", "10.244.7.6"));
        if let Some(owner) = owner {
            let status = json!({"podIPs": [{"ip": "10.244.7.6"}]});
            insert(&caches.pods.0, json!({"metadata": metadata(owner, "p"), "status": status}));
        }
        assert_eq!(is_slice_served(caches), expected, "{owner:?}");
    }
}
