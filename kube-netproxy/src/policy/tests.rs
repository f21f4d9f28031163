use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::ingress_proxy::ingress_proxy_denial;
use super::*;
use crate::Protocol;

fn pod(namespace: &str, name: &str, host: u8, overrides: Value) -> Pod {
    let mut pod = json!({"metadata": {"namespace": namespace, "name": name, "labels": {"app": name}},
        "spec": {"nodeName": "here", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8000 + u16::from(host)}]}]},
        "status": {"podIPs": [{"ip": format!("10.0.0.{host}")}], "hostIPs": [{"ip": "192.168.0.1"}]}});
    for (part, fields) in overrides.as_object().into_iter().flatten() {
        let section = pod[part].as_object_mut().unwrap();
        section.extend(fields.as_object().unwrap().clone());
    }
    serde_json::from_value(pod).unwrap()
}

fn policy(namespace: &str, name: &str, spec: Value) -> NetworkPolicy {
    serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})).unwrap()
}

/// Returns the pods `shop/web`, `shop/db` and `other/web` (10.0.0.1 to 10.0.0.3) with the given policies.
/// Namespace `other` has the label `team=a`.
fn cluster_with(policies: &[NetworkPolicy]) -> Policies {
    let mut state = Policies::default();
    state.set_pod(&pod("shop", "web", 1, json!({})));
    state.set_pod(&pod("shop", "db", 2, json!({})));
    state.set_pod(&pod("other", "web", 3, json!({})));
    state.set_namespace(
        &serde_json::from_value(json!({"metadata": {"name": "other", "labels": {"team": "a"}}})).unwrap(),
    );
    for policy in policies {
        state.set_policy(policy);
    }
    state
}

fn flow(from: u8, to: u8, port: u16) -> Flow {
    Flow::tcp([10, 0, 0, from].into(), [10, 0, 0, to].into(), port)
}

/// Asserts which of the three pods, in order, can reach `shop/db` on `port` under the given ingress rules.
#[track_caller]
fn assert_ingress(ingress: Value, port: u16, expected: [bool; 3]) {
    let spec = json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": ingress});
    let state = cluster_with(&[policy("shop", "p", spec)]);
    let rules = state.rules_for("here");
    assert_eq!([1, 2, 3].map(|from| state.decide(&flow(from, 2, port)).is_allowed()), expected);
    assert_eq!([1, 2, 3].map(|from| rules.allows(&flow(from, 2, port))), expected, "as compiled");
}

#[test]
fn ingress_peers_and_ports_match_documented_semantics() {
    let any = json!({});
    let web = json!({"matchLabels": {"app": "web"}});
    assert_ingress(json!([]), 80, [false, true, false]);
    assert_ingress(json!([{}]), 80, [true, true, true]);
    assert_ingress(json!([{"from": []}]), 80, [true, true, true]);
    assert_ingress(json!([{"from": [{"podSelector": any}]}]), 80, [true, true, false]);
    assert_ingress(json!([{"from": [{"namespaceSelector": any}]}]), 80, [true, true, true]);
    let team = json!({"matchExpressions": [{"key": "team", "operator": "In", "values": ["a", "b"]}]});
    assert_ingress(json!([{"from": [{"namespaceSelector": team}]}]), 80, [false, true, true]);
    assert_ingress(
        json!([{"from": [{"namespaceSelector": team, "podSelector": web}]}]),
        80,
        [false, true, true],
    );
    assert_ingress(
        json!([{"from": [{"namespaceSelector": team, "podSelector": {"matchLabels": {"app": "x"}}}]}]),
        80,
        [false, true, false],
    );
    assert_ingress(
        json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/24", "except": ["10.0.0.3/32"]}}]}]),
        80,
        [true, true, false],
    );
    assert_ingress(json!([{"from": [{"ipBlock": {"cidr": "nonsense"}}]}]), 80, [false, true, false]);
    let broken = json!({"matchExpressions": [{"key": "a", "operator": "Like"}]});
    assert_ingress(json!([{"from": [{"podSelector": broken}]}]), 80, [false, true, false]);

    let ports = |ports: Value| json!([{"ports": ports}]);
    assert_ingress(ports(json!([{"port": 80}])), 80, [true, true, true]);
    assert_ingress(ports(json!([{"port": 80, "protocol": "UDP"}])), 80, [false, true, false]);
    assert_ingress(ports(json!([{"port": 70, "endPort": 80}])), 80, [true, true, true]);
    assert_ingress(ports(json!([{"port": 70, "endPort": 80}])), 81, [false, true, false]);
    assert_ingress(ports(json!([{"protocol": "TCP"}])), 81, [true, true, true]);
    assert_ingress(ports(json!([{"port": "http"}])), 8002, [true, true, true]);
    assert_ingress(ports(json!([{"port": "http"}])), 8001, [false, true, false]);
    assert_ingress(ports(json!([{"port": "other"}])), 8002, [false, true, false]);
}

#[test]
fn egress_named_port_resolves_on_destination_pod() {
    let spec =
        json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": "http"}]}]});
    let state = cluster_with(&[policy("shop", "p", spec)]);
    let rules = state.rules_for("here");
    for (to, port, allowed) in [(2, 8002, true), (2, 8003, false), (3, 8003, true), (9, 8009, false)] {
        assert_eq!(state.decide(&flow(1, to, port)).is_allowed(), allowed, "{to} {port}");
        assert_eq!(rules.allows(&flow(1, to, port)), allowed, "{to} {port}, as compiled");
    }
}

#[test]
fn policy_types_default_from_rules() {
    let isolated_counts = |spec: Value| {
        let state = cluster_with(&[policy("shop", "p", spec)]);
        let rules = state.rules_for("here");
        (rules.ingress.len(), rules.egress.len())
    };
    assert_eq!(isolated_counts(json!({})), (2, 0));
    assert_eq!(isolated_counts(json!({"egress": [{}]})), (2, 2));
    assert_eq!(isolated_counts(json!({"policyTypes": ["Egress"]})), (0, 2));
    assert_eq!(isolated_counts(json!({"podSelector": {"matchLabels": {"app": "db"}}})), (1, 0));
    assert_eq!(
        isolated_counts(json!({"podSelector": {"matchExpressions": [{"key": "a", "operator": "Like"}]}})),
        (2, 0)
    );
}

#[test]
fn policy_verdict_lists_policies_that_allow_or_deny() {
    let deny = policy("shop", "quiet", json!({"podSelector": {}}));
    let allow = policy(
        "shop",
        "web",
        json!({"podSelector": {}, "ingress": [{"ports": [{"port": 1}]}, {"ports": [{"port": 80}]}]}),
    );
    let mut state = cluster_with(&[deny, allow]);
    let verdict_text = |state: &Policies, port| state.decide(&flow(3, 2, port)).to_string();
    assert_eq!(
        verdict_text(&state, 80),
        "allowed: other/web may send it, as no policy is about that; shop/db may receive it by rule 1 of shop/web"
    );
    let denied = "denied: other/web may send it, as no policy is about that; shop/db may not receive it: no rule of shop/quiet, shop/web allows it";
    assert_eq!(verdict_text(&state, 81), denied);
    state.remove_policy("shop/web");
    state.remove_policy("shop/quiet");
    assert!(state.decide(&flow(3, 2, 81)).is_allowed() && state.rules_for("here").is_empty());
}

#[test]
fn policy_always_allows_traffic_from_node_and_self_but_not_to_node() {
    let state = cluster_with(&[policy("shop", "p", json!({"policyTypes": ["Ingress", "Egress"]}))]);
    assert!(state.decide(&Flow::tcp([192, 168, 0, 1].into(), [10, 0, 0, 2].into(), 80)).is_allowed());
    assert!(!state.decide(&Flow::tcp([10, 0, 0, 2].into(), [192, 168, 0, 1].into(), 80)).is_allowed());
    assert!(!state.decide(&Flow::tcp([192, 168, 0, 2].into(), [10, 0, 0, 2].into(), 80)).is_allowed());
    assert!(state.decide(&flow(2, 2, 80)).is_allowed());
}

#[test]
fn security_policy_outlives_namespace_until_pods_are_gone() {
    let mut state = cluster_with(&[policy("shop", "p", json!({}))]);
    let isolated_count = |state: &Policies| state.rules_for("here").ingress.len();
    state.retire_policy("shop/p");
    state.remove_namespace("shop");
    assert_eq!(isolated_count(&state), 2);
    state.remove_pod("shop/web");
    assert_eq!((isolated_count(&state), state.policies.len()), (1, 1));
    state.remove_pod("shop/db");
    assert_eq!(state.policies.len(), 0);
    state.retire_policy("shop/none");
}

#[test]
fn reused_pod_ip_belongs_to_newest_pod() {
    let mut state =
        cluster_with(&[policy("shop", "p", json!({"podSelector": {"matchLabels": {"app": "db"}}}))]);
    assert!(!state.decide(&flow(3, 2, 80)).is_allowed());
    // The old Pod object still exists when the new pod gets its IP.
    let new = NewPod {
        namespace: "shop".into(),
        name: "new".into(),
        ips: vec![[10, 0, 0, 2].into()],
        ..NewPod::default()
    };
    state.admit(new, "here");
    assert!(state.decide(&flow(3, 2, 80)).is_allowed());
    state.set_pod(&pod("shop", "db", 2, json!({"metadata": {"annotations": {"a": "b"}}})));
    assert_eq!(state.decide(&flow(3, 2, 80)).receiver.as_deref(), Some("shop/new"));
    // The watch delivers the new pod, at first without its IP.
    state.set_pod(&pod(
        "shop",
        "new",
        2,
        json!({"status": {"podIPs": []}, "metadata": {"labels": {"app": "db"}}}),
    ));
    assert!(!state.decide(&flow(3, 2, 80)).is_allowed());
    state.remove_pod("shop/db");
    assert_eq!(state.decide(&flow(3, 2, 80)).receiver.as_deref(), Some("shop/new"));
}

#[test]
fn policy_ignores_host_network_and_terminated_pods() {
    let mut state = cluster_with(&[policy("shop", "p", json!({"podSelector": {}}))]);
    state.set_pod(&pod("shop", "db", 2, json!({"spec": {"hostNetwork": true}})));
    state.set_pod(&pod("shop", "web", 1, json!({"status": {"phase": "Succeeded"}})));
    assert!(state.rules_for("here").is_empty());
    assert_eq!(
        state.decide(&Flow::new([10, 0, 0, 3].into(), [10, 0, 0, 2].into(), Protocol::Udp, 1)).receiver,
        None
    );
}

/// Asserts which ports of its node `shop/web` can reach: DNS, ingress, a Gateway and the API server.
#[track_caller]
fn assert_egress_to_node(egress: Value, expected: [bool; 4]) {
    let mut state =
        cluster_with(&[policy("shop", "p", json!({"policyTypes": ["Egress"], "egress": egress}))]);
    let labels = json!({"kubernetes.io/metadata.name": "kube-system"});
    state.set_namespace(
        &serde_json::from_value(json!({"metadata": {"name": "kube-system", "labels": labels}})).unwrap(),
    );
    for (namespace, service, ports) in [
        ("kube-system", "kube-dns", json!([{"name": "dns-tcp", "port": 10053}])),
        (
            "kube-system",
            "cluster-ingress",
            json!([{"name": "http", "port": 8080}, {"name": "port-81-40000", "port": 40000}]),
        ),
        ("shop", "kube-dns", json!([{"name": "dns-tcp", "port": 6443}])),
    ] {
        let labels = json!({"kubernetes.io/service-name": service, "endpointslice.kubernetes.io/managed-by": "cluster"});
        let slice = json!({"metadata": {"namespace": namespace, "name": service, "labels": labels},
            "addressType": "IPv4", "endpoints": [{"addresses": ["192.168.0.1"]}], "ports": ports});
        state.set_endpoint_slice(&serde_json::from_value(slice).unwrap());
    }
    let flows =
        [10053, 8080, 40000, 6443].map(|port| Flow::tcp([10, 0, 0, 1].into(), [192, 168, 0, 1].into(), port));
    assert_eq!(flows.map(|flow| state.decide(&flow).is_allowed()), expected);
    assert_eq!(flows.map(|flow| state.rules_for("here").allows(&flow)), expected, "as compiled");
}

#[test]
fn egress_policy_matches_builtin_dns_as_pod_and_node_by_ip_block() {
    let system = json!({"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}});
    let app = |name: &str| json!([{"namespaceSelector": system, "podSelector": {"matchLabels": {"k8s-app": name}}}]);
    let block = |cidr: &str| json!([{"ipBlock": {"cidr": cidr}}]);
    assert_egress_to_node(json!([]), [false; 4]);
    assert_egress_to_node(json!([{}]), [true; 4]);
    assert_egress_to_node(
        json!([{"to": app("kube-dns"), "ports": [{"port": 53}]}]),
        [true, false, false, false],
    );
    assert_egress_to_node(
        json!([{"to": app("kube-dns"), "ports": [{"port": 53, "protocol": "UDP"}]}]),
        [false; 4],
    );
    assert_egress_to_node(json!([{"to": app("kube-dns")}]), [true, false, false, false]);
    assert_egress_to_node(
        json!([{"ports": [{"port": "dns-tcp"}, {"port": 81}]}]),
        [true, false, true, false],
    );
    assert_egress_to_node(
        json!([{"to": app("ingress"), "ports": [{"port": 80}]}]),
        [false, true, false, false],
    );
    assert_egress_to_node(json!([{"to": [{"namespaceSelector": {}}]}]), [true, true, true, false]);
    assert_egress_to_node(json!([{"to": [{"podSelector": {}}]}]), [false; 4]);
    assert_egress_to_node(
        json!([{"to": block("0.0.0.0/0"), "ports": [{"port": 53}]}]),
        [true, false, false, false],
    );
    assert_egress_to_node(json!([{"to": block("10.0.0.0/8")}]), [false; 4]);
    assert_egress_to_node(
        json!([{"to": block("192.168.0.1/32"), "ports": [{"port": 6443}]}]),
        [false, false, false, true],
    );
}

/// Asserts whether these ingress rules admit the built-in ingress proxy to port 8002 of `shop/db`, which runs on `here`.
#[track_caller]
fn assert_proxy(ingress: Value, expected: bool) {
    let mut state = cluster_with(&[policy("shop", "p", json!({"podSelector": {}, "ingress": ingress}))]);
    let system = json!({"name": "kube-system", "labels": {"kubernetes.io/metadata.name": "kube-system"}});
    state.set_namespace(&serde_json::from_value(json!({"metadata": system})).unwrap());
    for (name, host) in [("here", 1), ("there", 2)] {
        let node = json!({"metadata": {"name": name}, "spec": {"podCIDRs": [format!("10.{host}.0.0/24")]},
            "status": {"addresses": [{"type": "InternalIP", "address": format!("192.168.0.{host}")}]}});
        state.set_node(&serde_json::from_value(node).unwrap());
    }

    let db = flow(1, 2, 8002).to;
    assert_eq!(ingress_proxy_denial(&state, (db, 8002).into(), Protocol::Tcp).is_none(), expected);

    let compiled =
        PolicyRules { ingress: state.rules_for("here").ingress_proxy.allowed, ..Default::default() };
    assert_eq!(compiled.allows(&flow(9, 2, 8002)), expected, "as compiled");
    assert!(!expected || state.rules_for("there").ingress_proxy.remote_pods.contains(&db));
}

#[test]
fn ingress_proxy_is_a_pod_of_kube_system_with_the_addresses_of_all_nodes() {
    let from = |peer: Value| json!([{"from": [peer]}]);
    let labelled = |labels: Value| json!({"namespaceSelector": {}, "podSelector": {"matchLabels": labels}});
    let block = |cidr: &str| from(json!({"ipBlock": {"cidr": cidr}}));

    assert_proxy(json!([]), false);
    assert_proxy(json!([{}]), true);
    assert_proxy(from(json!({"namespaceSelector": {}})), true);
    assert_proxy(from(json!({"namespaceSelector": {"matchLabels": {"team": "a"}}})), false);
    assert_proxy(from(json!({"podSelector": {}})), false);
    assert_proxy(from(labelled(json!({"app.kubernetes.io/name": "ingress-nginx"}))), true);
    assert_proxy(from(labelled(json!({"k8s-app": "kube-dns"}))), false);

    assert_proxy(block("192.168.0.1/32"), true);
    assert_proxy(block("192.168.0.2/32"), true);
    assert_proxy(block("10.2.0.0/32"), true);
    assert_proxy(block("192.168.0.3/32"), false);
    assert_proxy(from(json!({"ipBlock": {"cidr": "192.168.0.0/24", "except": ["192.168.0.0/30"]}})), false);

    assert_proxy(json!([{"ports": [{"port": "http"}]}]), true);
    assert_proxy(json!([{"ports": [{"port": 80}]}]), false);
    assert_proxy(json!([{"ports": [{"port": 8002, "protocol": "UDP"}]}]), false);
}

#[test]
fn rule_of_ingress_proxy_denial_admits_the_proxy() {
    let state = cluster_with(&[policy("shop", "p", json!({"podSelector": {}}))]);
    let denial = ingress_proxy_denial(&state, ([10, 0, 0, 2], 8002).into(), Protocol::Tcp).unwrap();
    assert_eq!(&*denial.policy, "shop/p");

    let rule: Value = denial.rule_to_add.parse().unwrap();
    assert_proxy(json!([rule]), true);
    assert_ingress(json!([rule]), 8002, [false, true, false]);
}

#[test]
fn pod_at_first_address_of_pod_cidr_is_not_the_ingress_proxy() {
    let mut state = cluster_with(&[policy("shop", "p", json!({"podSelector": {}}))]);
    let node = json!({"metadata": {"name": "here"}, "spec": {"podCIDRs": ["10.0.0.0/24"]}});
    state.set_node(&serde_json::from_value(node).unwrap());
    assert_eq!(state.rules_for("here").ingress_proxy.tunnel_ips.len(), 1);

    state.set_pod(&pod("other", "first", 0, json!({})));
    assert!(state.rules_for("here").ingress_proxy.tunnel_ips.is_empty());
}

#[test]
fn enforcer_config_without_node_name_is_invalid() {
    let error = super::EnforcerConfig::default().validate().unwrap_err();
    assert!(matches!(error, crate::Error::Invalid { field: "node_name", .. }), "{error}");
}
