use super::*;
use k8s_openapi::ByteString;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::from_value;
use serde_json::json;

const USAGES: [&str; 2] = ["digital signature", "server auth"];

/// Builds a serving CSR from the node `two` with these SANs.
fn csr(common_name: &str, names: &[&str]) -> Csr {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, common_name);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let pem = params.serialize_request(&key).unwrap().pem().unwrap();
    let spec = json!({"request": ByteString(pem.into_bytes()), "signerName": KUBELET_SERVING, "usages": USAGES,
        "username": "system:node:two", "groups": ["system:nodes", "system:authenticated"]});
    from_value(json!({"metadata": {"name": "r"}, "spec": spec})).unwrap()
}

/// Builds a Node. Each address is either an `InternalIP` or written as `TYPE=ADDRESS`.
fn node(name: &str, created: &str, addresses: &[&str]) -> Arc<Node> {
    let typed = |text: &&str| {
        let (type_, address) = text.split_once('=').unwrap_or(("InternalIP", text));
        json!({"type": type_, "address": address})
    };
    let addresses: Vec<_> = addresses.iter().map(typed).collect();
    let metadata = json!({"name": name, "creationTimestamp": created});
    Arc::new(from_value(json!({"metadata": metadata, "status": {"addresses": addresses}})).unwrap())
}

/// Asserts the reason why a CSR from `node` needs manual approval, or that there is none.
#[track_caller]
fn check(
    (common_name, names): (&str, &[&str]),
    node: &Node,
    owners: AddressOwners<'_>,
    servers: &[&str],
    expected: Option<&str>,
) {
    let servers = servers.iter().filter_map(|ip| parse_ip(ip)).collect();
    let nodes = Informer::<Node>::default();
    let services = Informer::<Service>::default();
    address_owners::add_indexes(&nodes, &services);
    nodes.replace(owners.nodes.iter().map(|node| Node::clone(node)).collect(), 1);
    services.replace(owners.services.iter().map(|service| Service::clone(service)).collect(), 1);
    let found = manual_approval_reason(
        &csr(common_name, names),
        node,
        AddressOwners {
            nodes: &sharing_an_address(&nodes, node),
            services: &sharing_an_address(&services, node),
        },
        &servers,
        &ManualApprovalSans::default(),
    );
    let is_expected = match (&found, expected) {
        (Some(found), Some(expected)) => found.to_string().contains(expected),
        (found, expected) => found.is_none() && expected.is_none(),
    };
    assert!(is_expected, "{common_name} {names:?}: {found:?}, not {expected:?}");
}

#[test]
fn security_serving_csr_is_limited_to_own_addresses() {
    // Node `two` also reports another node's IP and the loopback address.
    let two = node("two", "2026-01-02T00:00:00Z", &["192.0.2.2", "192.0.2.3", "127.0.0.1"]);
    let nodes = [two.clone(), node("three", "2026-01-01T00:00:00Z", &["192.0.2.3"])];
    let owners = AddressOwners { nodes: &nodes, services: &[] };
    let check = |common_name: &str, names: &[&str], expected: Option<&str>| {
        check((common_name, names), &two, owners, &["10.96.0.1", "192.0.2.1"], expected);
    };
    check("system:node:two", &["two", "192.0.2.2"], None);
    check("system:node:two", &["192.0.2.2"], None);
    check("system:node:two", &[], Some("subjectAltName is required"));
    check("system:node:three", &["three"], Some("is not the requester"));
    check("system:node:two", &["two", "192.0.2.3"], Some("192.0.2.3 is the address of three"));
    check("system:node:two", &["192.0.2.1"], Some("not the node's address"));
    check("system:node:two", &["127.0.0.1"], Some("not the node's address"));
    for other in ["three", "kubernetes", "kubernetes.default.svc", "localhost"] {
        check("system:node:two", &["two", other], Some("not the node's own name"));
    }
}

#[test]
fn serving_csr_allows_address_of_load_balancer_on_nodes() {
    let two = node("two", "2026-01-02T00:00:00Z", &["192.0.2.2"]);

    for (type_, mode, expected) in [
        (crate::cloud::ON_NODES_CONDITION, "Proxy", None),
        (crate::cloud::ON_NODES_CONDITION, "VIP", Some("load balancer")),
        ("Other", "Proxy", Some("load balancer")),
    ] {
        let condition = json!({"type": type_, "status": "True", "reason": "", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let balancer = json!({"ingress": [{"ip": "192.0.2.2", "ipMode": mode}]});
        let service = json!({"metadata": {"name": "web", "namespace": "shop"},
            "status": {"loadBalancer": balancer, "conditions": [condition]}});

        let services = [Arc::new(from_value(service).unwrap())];
        let owners = AddressOwners { nodes: &[], services: &services };
        check(("system:node:two", &["two", "192.0.2.2"]), &two, owners, &[], expected);
    }
}

#[test]
fn security_serving_csr_rejects_load_balancer_addresses() {
    let balancer = json!({"ingress": [{"ip": "203.0.113.7"}, {"hostname": "two.balancers.example"}]});
    let service = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": balancer}});
    let services = [Arc::new(from_value(service).unwrap())];
    let addresses = [
        "192.0.2.2",
        "ExternalIP=203.0.113.7",
        "ExternalIP=203.0.113.8",
        "ExternalDNS=two.balancers.example",
    ];
    let two = node("two", "2026-01-02T00:00:00Z", &addresses);
    let check = |requested: &str, expected: Option<&str>| {
        let owners = AddressOwners { nodes: &[], services: &services };
        check(("system:node:two", &["two", requested]), &two, owners, &[], expected);
    };
    check("203.0.113.8", None);
    check("203.0.113.7", Some("203.0.113.7 is the load balancer address of Service shop/web"));
    check("::ffff:203.0.113.7", Some("load balancer"));
    check("two.balancers.example", Some("load balancer"));
}

#[test]
fn serving_csr_dns_names_must_start_with_node_name() {
    let addresses = [
        "Hostname=two.example",
        "InternalDNS=api.example",
        "InternalDNS=two.shop.svc.cluster.local",
        "ExternalDNS=two.a.example",
        "Hostname=192.0.2.9",
        "VirtualIP=192.0.2.8",
    ];
    let two = node("two", "2026-01-02T00:00:00Z", &addresses);
    let nodes = [two.clone(), node("two.a.example", "2026-01-03T00:00:00Z", &["Hostname=two"])];
    let check = |requested: &str, expected: Option<&str>| {
        let owners = AddressOwners { nodes: &nodes, services: &[] };
        check(("system:node:two", &["two", requested]), &two, owners, &[], expected);
    };
    check("two.example", None);
    check("192.0.2.9", None);
    check("192.0.2.8", Some("not the node's address"));
    check("two.a.example", Some("is the name of two.a.example"));
    for foreign in ["two.other", "api.example", "two.shop.svc.cluster.local", "twofold"] {
        check(foreign, Some("not the node's own name"));
    }
}

#[test]
fn security_serving_csr_cannot_impersonate_api_server() {
    for address in ["192.0.2.2", "::ffff:192.0.2.2"] {
        let two = node("two", "2026-01-02T00:00:00Z", &[address]);
        let owners = AddressOwners { nodes: &[], services: &[] };
        check(
            ("system:node:two", &["two"]),
            &two,
            owners,
            &["192.0.2.2"],
            Some("the API server is at 192.0.2.2"),
        );
    }
    let mut other = csr("system:node:kubernetes", &["kubernetes"]);
    other.spec.username = Some("system:node:kubernetes".into());
    let node = node("kubernetes", "2026-01-02T00:00:00Z", &["192.0.2.9"]);
    let found = manual_approval_reason(
        &other,
        &node,
        AddressOwners { nodes: &[], services: &[] },
        &BTreeSet::new(),
        &ManualApprovalSans::default(),
    );
    assert!(found.is_some_and(|why| why.to_string().contains("own name")));
}

#[test]
fn serving_csr_for_reserved_name_needs_manual_approval() {
    let addresses = [
        "192.0.2.2",
        "192.0.2.101",
        "10.96.0.10",
        "Hostname=two.api.test",
        "Hostname=two.lb.test",
        "Hostname=two.lan",
    ];
    let two = node("two", "2026-01-02T00:00:00Z", &addresses);
    let reserved = ManualApprovalSans(
        ["192.0.2.101", "10.96.0.0/12", "TWO.api.test", "*.lb.test"].map(String::from).into(),
    );
    let is_approved = |requested: &&str| {
        let request = csr("system:node:two", &["two", requested]);
        manual_approval_reason(
            &request,
            &two,
            AddressOwners { nodes: &[], services: &[] },
            &BTreeSet::new(),
            &reserved,
        )
        .is_none()
    };
    let requested = [
        "192.0.2.2",
        "192.0.2.101",
        "::ffff:192.0.2.101",
        "10.96.0.10",
        "two.api.test",
        "two.lb.test",
        "two.lan",
    ];
    assert_eq!(Vec::from_iter(requested.into_iter().filter(is_approved)), ["192.0.2.2", "two.lan"]);
}

#[test]
fn serving_csr_requester_must_be_in_nodes_group() {
    let mut request = csr("system:node:two", &["two"]);
    assert_eq!(requesting_node(&request), Some("two"));
    request.spec.groups = Some(vec!["system:authenticated".into()]);
    assert_eq!(requesting_node(&request), None);
}
