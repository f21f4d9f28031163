use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::*;
use crate::Protocol;

fn pod(namespace: &str, name: &str, host: u8, more: Value) -> Pod {
    let mut pod = json!({"metadata": {"namespace": namespace, "name": name, "labels": {"app": name}},
        "spec": {"nodeName": "here", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8000 + u16::from(host)}]}]},
        "status": {"podIPs": [{"ip": format!("10.0.0.{host}")}], "hostIPs": [{"ip": "192.168.0.1"}]}});
    for (part, fields) in more.as_object().into_iter().flatten() {
        let place = pod[part].as_object_mut().unwrap();
        place.extend(fields.as_object().unwrap().clone());
    }
    serde_json::from_value(pod).unwrap()
}

fn policy(namespace: &str, name: &str, spec: Value) -> NetworkPolicy {
    serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})).unwrap()
}

/// `shop/web`, `shop/db` and `other/web` at 10.0.0.1 to 3; `other` has the label `team=a`.
fn world(policies: &[NetworkPolicy]) -> Policies {
    let mut world = Policies::default();
    world.set_pod(&pod("shop", "web", 1, json!({})));
    world.set_pod(&pod("shop", "db", 2, json!({})));
    world.set_pod(&pod("other", "web", 3, json!({})));
    world.set_namespace(
        &serde_json::from_value(json!({"metadata": {"name": "other", "labels": {"team": "a"}}})).unwrap(),
    );
    policies.iter().for_each(|policy| world.set_policy(policy));
    world
}

fn flow(from: u8, to: u8, port: u16) -> Flow {
    Flow::tcp([10, 0, 0, from].into(), [10, 0, 0, to].into(), port)
}

/// Who of the three reaches the second pod at a port, from the first to the third.
#[track_caller]
fn check(ingress: Value, port: u16, expected: [bool; 3]) {
    let spec = json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": ingress});
    let world = world(&[policy("shop", "p", spec)]);
    let rules = world.rules_for("here");
    assert_eq!([1, 2, 3].map(|from| world.decide(&flow(from, 2, port)).is_allowed()), expected);
    assert_eq!([1, 2, 3].map(|from| rules.allows(&flow(from, 2, port))), expected, "as compiled");
}

#[test]
fn peers_and_ports_are_those_of_the_documentation() {
    let (any, web) = (json!({}), json!({"matchLabels": {"app": "web"}}));
    check(json!([]), 80, [false, true, false]);
    check(json!([{}]), 80, [true, true, true]);
    check(json!([{"from": []}]), 80, [true, true, true]);
    check(json!([{"from": [{"podSelector": any}]}]), 80, [true, true, false]);
    check(json!([{"from": [{"namespaceSelector": any}]}]), 80, [true, true, true]);
    let team = json!({"matchExpressions": [{"key": "team", "operator": "In", "values": ["a", "b"]}]});
    check(json!([{"from": [{"namespaceSelector": team}]}]), 80, [false, true, true]);
    check(json!([{"from": [{"namespaceSelector": team, "podSelector": web}]}]), 80, [false, true, true]);
    check(
        json!([{"from": [{"namespaceSelector": team, "podSelector": {"matchLabels": {"app": "x"}}}]}]),
        80,
        [false, true, false],
    );
    check(
        json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/24", "except": ["10.0.0.3/32"]}}]}]),
        80,
        [true, true, false],
    );
    check(json!([{"from": [{"ipBlock": {"cidr": "nonsense"}}]}]), 80, [false, true, false]);
    let broken = json!({"matchExpressions": [{"key": "a", "operator": "Like"}]});
    check(json!([{"from": [{"podSelector": broken}]}]), 80, [false, true, false]);

    let ports = |ports: Value| json!([{"ports": ports}]);
    check(ports(json!([{"port": 80}])), 80, [true, true, true]);
    check(ports(json!([{"port": 80, "protocol": "UDP"}])), 80, [false, true, false]);
    check(ports(json!([{"port": 70, "endPort": 80}])), 80, [true, true, true]);
    check(ports(json!([{"port": 70, "endPort": 80}])), 81, [false, true, false]);
    check(ports(json!([{"protocol": "TCP"}])), 81, [true, true, true]);
    check(ports(json!([{"port": "http"}])), 8002, [true, true, true]);
    check(ports(json!([{"port": "http"}])), 8001, [false, true, false]);
    check(ports(json!([{"port": "other"}])), 8002, [false, true, false]);
}

#[test]
fn names_of_ports_mean_what_the_receiver_says() {
    let spec =
        json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": "http"}]}]});
    let world = world(&[policy("shop", "p", spec)]);
    let rules = world.rules_for("here");
    for (to, port, allowed) in [(2, 8002, true), (2, 8003, false), (3, 8003, true), (9, 8009, false)] {
        assert_eq!(world.decide(&flow(1, to, port)).is_allowed(), allowed, "{to} {port}");
        assert_eq!(rules.allows(&flow(1, to, port)), allowed, "{to} {port}, as compiled");
    }
}

#[test]
fn a_policy_is_about_what_it_names_or_has_rules_for() {
    let about = |spec: Value| {
        let world = world(&[policy("shop", "p", spec)]);
        let rules = world.rules_for("here");
        (rules.ingress.len(), rules.egress.len())
    };
    assert_eq!(about(json!({})), (2, 0));
    assert_eq!(about(json!({"egress": [{}]})), (2, 2));
    assert_eq!(about(json!({"policyTypes": ["Egress"]})), (0, 2));
    assert_eq!(about(json!({"podSelector": {"matchLabels": {"app": "db"}}})), (1, 0));
    assert_eq!(
        about(json!({"podSelector": {"matchExpressions": [{"key": "a", "operator": "Like"}]}})),
        (2, 0)
    );
}

#[test]
fn verdicts_name_the_policies() {
    let deny = policy("shop", "quiet", json!({"podSelector": {}}));
    let allow = policy(
        "shop",
        "web",
        json!({"podSelector": {}, "ingress": [{"ports": [{"port": 1}]}, {"ports": [{"port": 80}]}]}),
    );
    let mut world = world(&[deny, allow]);
    let say = |world: &Policies, port| world.decide(&flow(3, 2, port)).to_string();
    assert_eq!(
        say(&world, 80),
        "allowed: other/web may send it, as no policy is about that; shop/db may receive it by rule 1 of shop/web"
    );
    let denied = "denied: other/web may send it, as no policy is about that; shop/db may not receive it: no rule of shop/quiet, shop/web allows it";
    assert_eq!(say(&world, 81), denied);
    world.remove_policy("shop/web");
    world.remove_policy("shop/quiet");
    assert!(world.decide(&flow(3, 2, 81)).is_allowed() && world.rules_for("here").is_empty());
}

#[test]
fn the_node_and_the_pod_itself_are_never_held_back() {
    let world = world(&[policy("shop", "p", json!({"policyTypes": ["Ingress", "Egress"]}))]);
    assert!(world.decide(&Flow::tcp([192, 168, 0, 1].into(), [10, 0, 0, 2].into(), 80)).is_allowed());
    assert!(world.decide(&Flow::tcp([10, 0, 0, 2].into(), [192, 168, 0, 1].into(), 80)).is_allowed());
    assert!(!world.decide(&Flow::tcp([192, 168, 0, 2].into(), [10, 0, 0, 2].into(), 80)).is_allowed());
    assert!(world.decide(&flow(2, 2, 80)).is_allowed());
}

#[test]
fn security_28_a_policy_outlives_its_namespace_as_long_as_pods_do() {
    let mut world = world(&[policy("shop", "p", json!({}))]);
    let held = |world: &Policies| world.rules_for("here").ingress.len();
    world.retire_policy("shop/p");
    world.remove_namespace("shop");
    assert_eq!(held(&world), 2);
    world.remove_pod("shop/web");
    assert_eq!((held(&world), world.policies.len()), (1, 1));
    world.remove_pod("shop/db");
    assert_eq!(world.policies.len(), 0);
    world.retire_policy("shop/none");
}

#[test]
fn an_address_belongs_to_who_got_it_last() {
    let mut world = world(&[policy("shop", "p", json!({"podSelector": {"matchLabels": {"app": "db"}}}))]);
    assert!(!world.decide(&flow(3, 2, 80)).is_allowed());
    // The old pod's object is still there when the next one gets its address.
    let new = NewPod {
        namespace: "shop".into(),
        name: "new".into(),
        ips: vec![[10, 0, 0, 2].into()],
        ..NewPod::default()
    };
    world.admit(new, "here");
    assert!(world.decide(&flow(3, 2, 80)).is_allowed());
    world.set_pod(&pod("shop", "db", 2, json!({"metadata": {"annotations": {"a": "b"}}})));
    assert_eq!(world.decide(&flow(3, 2, 80)).receiver.as_deref(), Some("shop/new"));
    // The cluster tells of the new one, at first without its address.
    world.set_pod(&pod(
        "shop",
        "new",
        2,
        json!({"status": {"podIPs": []}, "metadata": {"labels": {"app": "db"}}}),
    ));
    assert!(!world.decide(&flow(3, 2, 80)).is_allowed());
    world.remove_pod("shop/db");
    assert_eq!(world.decide(&flow(3, 2, 80)).receiver.as_deref(), Some("shop/new"));
}

#[test]
fn pods_without_a_network_of_their_own_are_no_pods() {
    let mut world = world(&[policy("shop", "p", json!({"podSelector": {}}))]);
    world.set_pod(&pod("shop", "db", 2, json!({"spec": {"hostNetwork": true}})));
    world.set_pod(&pod("shop", "web", 1, json!({"status": {"phase": "Succeeded"}})));
    assert!(world.rules_for("here").is_empty());
    assert_eq!(
        world.decide(&Flow::new([10, 0, 0, 3].into(), [10, 0, 0, 2].into(), Protocol::Udp, 1)).receiver,
        None
    );
}

/// Whether `shop/web` reaches these ports of its node: DNS, ingress, a Gateway, the API server.
#[track_caller]
fn check_node(egress: Value, expected: [bool; 4]) {
    let mut world = world(&[policy("shop", "p", json!({"policyTypes": ["Egress"], "egress": egress}))]);
    world.restrict_egress_to_node();
    let labels = json!({"kubernetes.io/metadata.name": "kube-system"});
    world.set_namespace(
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
        world.set_endpoint_slice(&serde_json::from_value(slice).unwrap());
    }
    let flows =
        [10053, 8080, 40000, 6443].map(|port| Flow::tcp([10, 0, 0, 1].into(), [192, 168, 0, 1].into(), port));
    assert_eq!(flows.map(|flow| world.decide(&flow).is_allowed()), expected);
    assert_eq!(flows.map(|flow| world.rules_for("here").allows(&flow)), expected, "as compiled");
}

#[test]
fn built_in_dns_and_ingress_are_pods_and_the_node_is_an_address() {
    let system = json!({"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}});
    let app = |name: &str| json!([{"namespaceSelector": system, "podSelector": {"matchLabels": {"k8s-app": name}}}]);
    let block = |cidr: &str| json!([{"ipBlock": {"cidr": cidr}}]);
    check_node(json!([]), [false; 4]);
    check_node(json!([{}]), [true; 4]);
    check_node(json!([{"to": app("kube-dns"), "ports": [{"port": 53}]}]), [true, false, false, false]);
    check_node(json!([{"to": app("kube-dns"), "ports": [{"port": 53, "protocol": "UDP"}]}]), [false; 4]);
    check_node(json!([{"to": app("kube-dns")}]), [true, false, false, false]);
    check_node(json!([{"ports": [{"port": "dns-tcp"}, {"port": 81}]}]), [true, false, true, false]);
    check_node(json!([{"to": app("ingress"), "ports": [{"port": 80}]}]), [false, true, false, false]);
    check_node(json!([{"to": [{"namespaceSelector": {}}]}]), [true, true, true, false]);
    check_node(json!([{"to": [{"podSelector": {}}]}]), [false; 4]);
    check_node(json!([{"to": block("0.0.0.0/0"), "ports": [{"port": 53}]}]), [true, false, false, false]);
    check_node(json!([{"to": block("10.0.0.0/8")}]), [false; 4]);
    check_node(
        json!([{"to": block("192.168.0.1/32"), "ports": [{"port": 6443}]}]),
        [false, false, false, true],
    );
}
