//! Tests of the rule for backends and mirrors.

use futures::FutureExt;
use k8s_openapi::api::core::v1::Service;
use kube_ctrl_informer::{Cached, Informer};

use super::*;
use crate::backends::external_name::external_name_backend;
use crate::backends::lookups::ServiceLookups;

fn admitting(namespace: &str) -> [Value; 1] {
    let peer = json!({"namespaceSelector": {"matchLabels": {"name": namespace}}});
    [json!({"podSelector": {}, "ingress": [{"from": [peer]}]})]
}

fn insert<K: Cached + DeserializeOwned>(informer: &Informer<K>, object: Value) {
    let existing = informer.list().into_iter().map(Arc::unwrap_or_clone);
    informer.replace(existing.chain([from_json(object)]).collect(), 2);
}

fn insert_pod(caches: &DestinationInformers, namespace: &str, ip: &str) {
    let pod = json!({"metadata": metadata(namespace, ip), "status": {"podIPs": [{"ip": ip}]}});
    insert(&caches.pods.informer, pod);
}

fn is_slice_served(caches: DestinationInformers) -> bool {
    let backends = authorizer(caches);
    let is_served = own_endpoint_count(&backends) > 0;
    assert_eq!(backends.take_refusals().count(), usize::from(!is_served));
    is_served
}

fn is_external_name_served(caches: DestinationInformers, host: &str) -> bool {
    let spec = json!({"type": "ExternalName", "externalName": host});
    let service: Service = from_json(json!({"metadata": metadata("team", "out"), "spec": spec}));
    let reference = from_json(json!({"name": "out", "port": {"number": 80}}));
    let destinations = Arc::new(authorizer(caches));
    let lookups = ServiceLookups { find: &|_, _| ServiceWithSlices::default(), destinations: &destinations };
    !external_name_backend(&service, &reference, &lookups).unwrap().backend.endpoints.is_empty()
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
        if let Some(grant) = &grant {
            insert(&caches.grants, grant.clone());
        }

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
            let caches = caches(Some(policies), slice("team", "own", address));
            insert_pod(&caches, "open", "10.244.7.9");
            assert_eq!(is_slice_served(caches), expected, "{address}");
        }
    }
}

#[test]
fn manual_slice_with_controller_label_is_still_checked() {
    let own = generated_slice("team", "own", "10.244.7.5");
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
            insert_pod(&caches, "open", "10.244.7.9");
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
            insert_pod(&caches, owner, "10.244.7.6");
        }
        assert_eq!(is_slice_served(caches), expected, "{owner:?}");
    }
}

#[test]
fn manual_slice_is_checked_through_external_ip_of_node() {
    for (admitted, port, expected) in [("team", 8080, true), ("bank", 8080, false), ("bank", 8081, true)] {
        let caches = caches(Some(&admitting(admitted)), slice("team", "own", NODE));
        insert_pod(&caches, "open", "10.244.7.9");
        let spec = json!({"selector": {"app": "web"}, "clusterIPs": ["10.96.0.7"], "externalIPs": [NODE],
            "ports": [{"port": port}]});
        insert(&caches.services, json!({"metadata": metadata("bank", "public"), "spec": spec}));
        assert_eq!(is_slice_served(caches), expected, "{admitted} {port}");
    }
}

#[test]
fn forged_slice_of_service_with_selector_is_refused_and_genuine_one_is_not() {
    for address in ["10.244.7.5", "10.96.0.9"] {
        let caches = caches(Some(&admitting("bank")), slice("team", "own", "10.96.0.7"));
        let spec = json!({"selector": {"a": "b"}, "clusterIPs": ["10.96.0.7"], "ports": [{"port": 8080}]});
        let mut forged = generated_slice("team", "forged", address);
        forged["ports"][0]["port"] = json!(80);
        insert(&caches.services, json!({"metadata": metadata("team", "forged"), "spec": spec}));
        insert(&caches.slices, forged);
        insert(&caches.policies, json!({"metadata": metadata("team", "deny"), "spec": {"podSelector": {}}}));
        insert_pod(&caches, "bank", "10.244.7.5");

        let backends = authorizer(caches);
        let count = |namespace, name| {
            crate::backends::destinations::endpoint_ips(&backends.find(namespace, name).slices[0]).count()
        };
        assert_eq!([count("team", "forged"), count("team", "own"), count("bank", "web")], [0, 0, 1]);
        assert_eq!(backends.check_address("bank", POD.parse().unwrap()), Ok(()));
    }
}

/// Returns the caches with a slice of `team` that imitates the controller's.
fn caches_with_forged_slice(address: &str, deleted_at: Option<&str>) -> DestinationInformers {
    let mut forged = generated_slice("team", "forged", address);
    forged["metadata"]["deletionTimestamp"] = json!(deleted_at);

    let caches = caches(Some(&admitting("bank")), forged);
    let spec = json!({"selector": {"a": "b"}, "ports": [{"port": 8080}]});
    insert(&caches.services, json!({"metadata": metadata("team", "forged"), "spec": spec}));
    caches
}

fn served_forged_endpoints(caches: DestinationInformers) -> usize {
    let slices = authorizer(caches).find("team", "forged").slices;
    crate::backends::destinations::endpoint_ips(&slices[0]).count()
}

#[test]
fn forged_slice_that_is_terminating_is_refused() {
    let caches = caches_with_forged_slice("10.244.7.6", Some("2026-01-01T00:00:00Z"));
    insert_pod(&caches, "bank", "10.244.7.6");
    assert_eq!(served_forged_endpoints(caches), 0);
}

#[test]
fn forged_slice_is_refused_while_pods_are_unknown() {
    assert_eq!(served_forged_endpoints(caches_with_forged_slice("10.244.7.5", None)), 0);
}

#[test]
fn refusal_says_that_pods_cannot_be_listed() {
    let caches = caches(Some(&admitting("bank")), slice("team", "own", "10.244.7.6"));
    let backends = authorizer(caches.clone());
    for cause in ["could not list pods", "belongs to no Service"] {
        backends.find("team", "own");
        assert!(format!("{:?}", backends.take_refusals().next()).contains(cause), "{cause}");
        caches.pods.informer.replace(Vec::new(), 1);
    }
}

#[test]
fn only_pods_of_unverified_endpoints_trigger_rebuild() {
    let caches = caches(Some(&admitting("bank")), slice("team", "own", "10.244.7.6"));
    let changed = Arc::new(tokio::sync::Notify::new());
    caches.pods.notify_on_change(changed.clone());
    authorizer(caches.clone());

    for (ip, expected) in [("10.244.7.5", false), ("10.244.7.6", true)] {
        insert_pod(&caches, "bank", ip);
        assert_eq!(changed.notified().now_or_never().is_some(), expected, "{ip}");
    }
}

#[test]
fn manual_slice_is_checked_through_host_port() {
    for (admitted, node, host_port, expected) in [
        ("bank", NODE, 8080, false),
        ("team", NODE, 8080, true),
        ("bank", NODE, 8081, true),
        ("bank", "198.51.100.8", 8080, true),
    ] {
        let caches = caches(Some(&admitting(admitted)), slice("team", "own", NODE));
        let container = json!({"name": "c", "ports": [{"containerPort": 80, "hostPort": host_port}]});
        let pod = json!({"metadata": metadata("bank", "vault"), "spec": {"containers": [container]},
            "status": {"hostIPs": [{"ip": node}]}});
        insert(&caches.pods.informer, pod);

        assert_eq!(is_slice_served(caches), expected, "{admitted} {node} {host_port}");
    }
}
