use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Compiler, compile};
use crate::{
    Config, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol, Ruleset,
};

fn service(name: &str, spec: Value) -> Service {
    serde_json::from_value(json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec})).unwrap()
}

fn slice(name: &str, service: &str, endpoints: Value) -> EndpointSlice {
    let object = json!({
        "metadata": {"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "protocol": "TCP", "port": 8080}, {"name": "dns", "protocol": "UDP", "port": 5353}],
        "endpoints": endpoints,
    });
    serde_json::from_value(object).unwrap()
}

fn config() -> Config {
    Config { node_name: "here".into(), ..Config::default() }
}

fn show(target: &FrontendAction) -> String {
    match target {
        FrontendAction::Balance(backends) => {
            backends.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        }
        FrontendAction::Reject => "reject".into(),
        FrontendAction::Drop => "drop".into(),
    }
}

fn show_frontend(key: &FrontendKey, frontend: &Frontend) -> String {
    let destination = match key.destination {
        Destination::Address(address) => address.to_string(),
        Destination::NodePort(Family::V4) => "node".into(),
        Destination::NodePort(Family::V6) => "node6".into(),
    };
    let mut line = format!("{destination} {:?} {} {}", key.protocol, key.port, show(&frontend.target));
    if let Some(local) = &frontend.local {
        line += &format!(" local {}", show(local));
    }
    if let Some(seconds) = frontend.affinity {
        line += &format!(" affinity {seconds}");
    }
    if frontend.masquerade == Masquerade::Always {
        line += " masquerade";
    }
    line
}

/// Compiles the Service `web` with one EndpointSlice and compares the result, one frontend per line.
#[track_caller]
fn check(spec: Value, endpoints: Value, expected: &[&str]) {
    let ruleset = compile([&service("web", spec)], [&slice("web-1", "web", endpoints)], &config());
    let shown: Vec<_> = ruleset.frontends().map(|(key, frontend)| show_frontend(key, frontend)).collect();
    assert_eq!(shown, expected);
}

/// Returns two endpoints, of which the second is on this node.
fn two_endpoints() -> Value {
    json!([{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "nodeName": "here"}])
}

fn http(more: Value) -> Value {
    let mut spec = json!({"clusterIP": "10.96.0.1", "ports": [{"name": "http", "port": 80}]});
    if let (Some(spec), Some(more)) = (spec.as_object_mut(), more.as_object()) {
        spec.extend(more.clone());
    }
    spec
}

#[test]
fn service_ports_match_by_name_and_protocol() {
    let ports = json!([{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"},
        {"name": "dns", "port": 54}, {"name": "other", "port": 55}, {"name": "x", "port": 56, "protocol": "SMTP"}]);
    check(
        http(json!({"ports": ports})),
        json!([{"addresses": ["10.0.0.1"]}]),
        &[
            "10.96.0.1 Tcp 54 reject",
            "10.96.0.1 Tcp 55 reject",
            "10.96.0.1 Tcp 80 10.0.0.1:8080",
            "10.96.0.1 Udp 53 10.0.0.1:5353",
        ],
    );
}

#[test]
fn services_without_cluster_ip_or_ports_are_skipped() {
    check(http(json!({"clusterIP": "None"})), two_endpoints(), &[]);
    check(
        json!({"type": "ExternalName", "externalName": "a.b", "ports": [{"port": 80}]}),
        two_endpoints(),
        &[],
    );
    check(http(json!({"ports": null})), two_endpoints(), &[]);
}

#[test]
fn ready_endpoints_are_preferred_over_serving_terminating() {
    let endpoint = |n: u8, ready, serving, terminating| {
        json!({"addresses": [format!("10.0.0.{n}")],
            "conditions": {"ready": ready, "serving": serving, "terminating": terminating}})
    };
    let ready = endpoint(1, true, true, false);
    let draining = endpoint(2, false, true, true);
    let dead = endpoint(3, false, false, true);
    let not_yet = endpoint(4, false, true, false);
    let check = |endpoints: Value, target: &str| {
        check(http(json!({})), endpoints, &[&format!("10.96.0.1 Tcp 80 {target}")])
    };
    check(json!([ready, draining, dead, not_yet]), "10.0.0.1:8080");
    check(json!([draining, dead, not_yet]), "10.0.0.2:8080");
    check(json!([dead, not_yet]), "reject");
    check(json!([]), "reject");
    check(json!([{"addresses": ["10.0.0.1"]}]), "10.0.0.1:8080");
    check(
        json!([{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.1"], "conditions": {"ready": false}}]),
        "10.0.0.1:8080",
    );
    check(json!([{"addresses": ["nonsense"]}, {"addresses": []}, {"addresses": ["fd00::1"]}]), "reject");
}

#[test]
fn external_ip_and_node_port_traffic_is_masqueraded() {
    check(
        http(json!({"type": "NodePort", "externalIPs": ["192.0.2.1"],
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}]})),
        two_endpoints(),
        &[
            "10.96.0.1 Tcp 80 10.0.0.1:8080,10.0.0.2:8080",
            "192.0.2.1 Tcp 80 10.0.0.1:8080,10.0.0.2:8080 masquerade",
            "node Tcp 30080 10.0.0.1:8080,10.0.0.2:8080 masquerade",
        ],
    );
}

#[test]
fn external_ips_can_be_left_unserved() {
    let service = |spec| {
        let service = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
        serde_json::from_value::<k8s_openapi::api::core::v1::Service>(service).unwrap()
    };
    let plain = service(json!({"clusterIP": "10.96.0.1", "ports": [{"port": 80}]}));
    let external =
        service(json!({"clusterIP": "10.96.0.1", "ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]}));
    for ignores_external_ips in [false, true] {
        let config = Config { ignores_external_ips, ..config() };
        assert_eq!(compile([&plain], [], &config) == compile([&external], [], &config), ignores_external_ips);
    }
}

#[test]
fn local_traffic_policy_uses_only_local_endpoints() {
    let node_port = json!([{"name": "http", "port": 80, "nodePort": 30080}]);
    let external = http(json!({"externalTrafficPolicy": "Local", "ports": node_port}));
    let both = "10.0.0.1:8080,10.0.0.2:8080";
    let expected = [format!("10.96.0.1 Tcp 80 {both}"), format!("node Tcp 30080 {both} local 10.0.0.2:8080")];
    check(external.clone(), two_endpoints(), &expected.each_ref().map(String::as_str));
    let elsewhere = json!([{"addresses": ["10.0.0.1"], "nodeName": "there"}]);
    let one = ["10.96.0.1 Tcp 80 10.0.0.1:8080", "node Tcp 30080 10.0.0.1:8080 local drop"];
    check(external.clone(), elsewhere.clone(), &one);
    check(external, json!([]), &["10.96.0.1 Tcp 80 reject", "node Tcp 30080 reject local reject"]);

    let internal = http(json!({"internalTrafficPolicy": "Local"}));
    check(internal.clone(), two_endpoints(), &["10.96.0.1 Tcp 80 10.0.0.2:8080"]);
    check(internal.clone(), elsewhere, &["10.96.0.1 Tcp 80 drop"]);
    check(internal, json!([]), &["10.96.0.1 Tcp 80 reject"]);
}

#[test]
fn session_affinity_uses_default_or_configured_timeout() {
    let affinity = http(json!({"sessionAffinity": "ClientIP"}));
    check(affinity, json!([]), &["10.96.0.1 Tcp 80 reject affinity 10800"]);
    let timed = http(
        json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 7}}}),
    );
    check(timed, json!([]), &["10.96.0.1 Tcp 80 reject affinity 7"]);
}

#[test]
fn load_balancer_ip_with_ip_mode_proxy_is_skipped() {
    let mut balanced = service("web", http(json!({"type": "LoadBalancer"})));
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"ip": "192.0.2.2", "ipMode": "Proxy"},
        {"ip": "192.0.2.3", "ipMode": "VIP"}, {"hostname": "lb.example"}]}});
    balanced.status = serde_json::from_value(status).unwrap();
    let ruleset = compile([&balanced], [], &config());
    let addresses: Vec<_> =
        ruleset.frontends().map(|(key, _)| key.destination.address().to_string()).collect();
    assert_eq!(addresses, ["10.96.0.1", "192.0.2.1", "192.0.2.3"]);
}

#[test]
fn source_ranges_restrict_load_balancer_ip() {
    let ranges = json!([" 10.1.0.0/16", "10.1.2.0/24", "192.168.0.0/24", "fd00::/8"]);
    let mut balanced =
        service("web", http(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ranges})));
    balanced.status =
        serde_json::from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}})).unwrap();
    let here = Config { node_ips: vec!["192.168.0.9".parse().unwrap()], ..config() };
    let sources = |config: &Config| {
        let ruleset = compile([&balanced], [&slice("web-1", "web", two_endpoints())], config);
        let (key, closed) = ruleset.frontends().nth(1).unwrap();
        assert_eq!(closed.target, FrontendAction::Drop, "for those who do not know of sources");
        let guarded = ruleset.source_range_filter(key).unwrap();
        assert_eq!(guarded.frontend.target.backends().len(), 2);
        guarded.sources.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(sources(&config()), ["10.1.0.0/16", "192.168.0.0/24"]);
    assert_eq!(sources(&here), ["10.1.0.0/16", "192.0.2.1/32", "192.168.0.0/24"]);
    balanced.spec.as_mut().unwrap().load_balancer_source_ranges =
        Some(vec!["0.0.0.0/0".into(), "10.0.0.0/8".into()]);
    let open = compile([&balanced], [], &config());
    assert!(open.frontends().all(|(key, _)| open.source_range_filter(key).is_none()), "everybody");
}

#[test]
fn source_ranges_annotation_stands_in_for_an_empty_field() {
    for (field, expected) in [(json!([]), "10.1.0.0/16 10.2.0.0/16"), (json!(["10.3.0.0/16"]), "10.3.0.0/16")]
    {
        let mut balanced =
            service("web", http(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": field})));
        let annotations =
            json!({"service.beta.kubernetes.io/load-balancer-source-ranges": "10.1.0.0/16, 10.2.0.0/16"});
        balanced.metadata.annotations = serde_json::from_value(annotations).unwrap();
        balanced.status =
            serde_json::from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}})).unwrap();

        let ruleset = compile([&balanced], [&slice("web-1", "web", two_endpoints())], &config());
        let (key, _) = ruleset.frontends().nth(1).unwrap();
        let sources =
            Vec::from_iter(ruleset.source_range_filter(key).unwrap().sources.iter().map(ToString::to_string));
        assert_eq!(sources.join(" "), expected);
    }
}

#[test]
fn topology_hints_apply_only_if_all_endpoints_have_them() {
    let hinted = |n: u8, nodes: &[&str], zones: &[&str]| {
        let names = |names: &[&str]| names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>();
        json!({"addresses": [format!("10.0.0.{n}")], "hints": {"forNodes": names(nodes), "forZones": names(zones)}})
    };
    let check = |endpoints: Value, expected: &str| {
        let zoned = Config { zone: "a".into(), ..config() };
        let ruleset =
            compile([&service("web", http(json!({})))], [&slice("web-1", "web", endpoints)], &zoned);
        assert_eq!(show(&ruleset.frontends().next().unwrap().1.target), expected);
    };
    check(json!([hinted(1, &["here"], &["a"]), hinted(2, &["there"], &["a"])]), "10.0.0.1:8080");
    check(json!([hinted(1, &[], &["a"]), hinted(2, &["here"], &["b"])]), "10.0.0.1:8080");
    check(json!([hinted(1, &["there"], &["a", "b"]), hinted(2, &["there"], &["b"])]), "10.0.0.1:8080");
    check(json!([hinted(1, &[], &["b"]), hinted(2, &[], &["c"])]), "10.0.0.1:8080,10.0.0.2:8080");
    check(json!([hinted(1, &[], &["a"]), hinted(2, &[], &[])]), "10.0.0.1:8080,10.0.0.2:8080");
    let mut unready = hinted(2, &[], &[]);
    unready["conditions"] = json!({"ready": false});
    check(json!([hinted(1, &[], &["a"]), unready, hinted(3, &[], &["b"])]), "10.0.0.1:8080");
}

#[test]
fn zone_change_recompiles_all_services() {
    let endpoints = json!([{"addresses": ["10.0.0.1"], "hints": {"forZones": [{"name": "a"}]}},
        {"addresses": ["10.0.0.2"], "hints": {"forZones": [{"name": "b"}]}}]);
    let mut compiler = Compiler::new(config());
    compiler.set_service(service("web", http(json!({}))));
    compiler.set_slice(slice("web-1", "web", endpoints));
    let mut sizes = vec![];
    for zone in ["", "a", "b", "c"] {
        compiler.set_zone(zone);
        sizes.push(compiler.refresh().frontends().next().unwrap().1.target.backends().len());
    }
    assert_eq!(sizes, [2, 1, 1, 2]);
}

#[test]
fn health_check_node_port_requires_local_external_traffic_policy() {
    let spec = |kind: &str, policy: &str| {
        http(json!({"type": kind, "externalTrafficPolicy": policy, "healthCheckNodePort": 31000}))
    };
    let check = |spec: Value| {
        let mut compiler = Compiler::new(config());
        compiler.set_service(service("web", spec));
        compiler.set_slice(slice("web-1", "web", two_endpoints()));
        compiler.refresh();
        compiler.health_checks().get("default/web").map(|check| (check.port, check.local_endpoints))
    };
    assert_eq!(check(spec("LoadBalancer", "Local")), Some((31000, 1)));
    assert_eq!(check(spec("LoadBalancer", "Cluster")), None);
    assert_eq!(check(spec("NodePort", "Local")), None);
}

#[test]
fn dual_stack_service_has_endpoints_per_family() {
    let dual = service("web", http(json!({"clusterIPs": ["10.96.0.1", "fd00::1"]})));
    let mut six = slice("web-6", "web", json!([{"addresses": ["fd01::1"], "nodeName": "here"}]));
    six.address_type = "IPv6".into();
    let four = slice("web-4", "web", json!([{"addresses": ["10.0.0.1"]}]));
    let ruleset = compile([&dual], [&six, &four], &config());
    let shown: Vec<_> = ruleset.frontends().map(|(key, frontend)| show_frontend(key, frontend)).collect();
    assert_eq!(shown, ["10.96.0.1 Tcp 80 10.0.0.1:8080", "fd00::1 Tcp 80 [fd01::1]:8080"]);
    assert_eq!(ruleset.local_endpoints().map(ToString::to_string).collect::<Vec<_>>(), ["fd01::1"]);
}

#[test]
fn service_proxy_name_and_headless_labels_exclude_service() {
    for label in ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"] {
        let mut web = service("web", http(json!({})));
        let mut compiler = Compiler::new(config());
        compiler.set_service(web.clone());
        assert_eq!(compiler.refresh().len(), 1);
        web.metadata.labels.get_or_insert_default().insert(label.into(), "x".into());
        compiler.set_service(web);
        assert!(compiler.refresh().is_empty(), "{label}");
    }
}

#[test]
fn conflicting_cluster_ip_goes_to_first_service_by_name() {
    let claim = |name| service(name, http(json!({"clusterIP": "10.96.0.9"})));
    let key = FrontendKey {
        destination: Destination::Address("10.96.0.9".parse().unwrap()),
        protocol: Protocol::Tcp,
        port: 80,
    };
    let owner = |ruleset: &Ruleset| ruleset.frontend(&key).map(|frontend| Arc::clone(&frontend.service));
    let mut compiler = Compiler::new(config());
    for name in ["b", "a", "c"] {
        compiler.set_service(claim(name));
        compiler.refresh();
    }
    assert_eq!(owner(compiler.ruleset()).as_deref(), Some("default/a:http"));
    compiler.remove_service("default/a");
    assert_eq!(owner(compiler.refresh()).as_deref(), Some("default/b:http"));
}

/// One random Service or EndpointSlice change.
#[derive(Debug, Clone)]
enum ObjectChange {
    SetService(u8, u8, bool),
    RemoveService(u8),
    SetSlice(u8, u8, Vec<u8>),
    RemoveSlice(u8),
}

fn step() -> impl Strategy<Value = ObjectChange> {
    prop_oneof![
        (0..4_u8, 0..3_u8, any::<bool>())
            .prop_map(|(name, address, local)| ObjectChange::SetService(name, address, local)),
        (0..4_u8).prop_map(ObjectChange::RemoveService),
        (0..6_u8, 0..4_u8, proptest::collection::vec(0..8_u8, 0..5))
            .prop_map(|(n, owner, hosts)| ObjectChange::SetSlice(n, owner, hosts)),
        (0..6_u8).prop_map(ObjectChange::RemoveSlice),
    ]
}

fn make_service(name: u8, address: u8, local: bool) -> Service {
    let policy = if local { "Local" } else { "Cluster" };
    let ports = json!([{"name": "http", "port": 80, "nodePort": 30000 + u16::from(name)}]);
    service(
        &name.to_string(),
        http(
            json!({"clusterIP": format!("10.96.0.{address}"), "externalTrafficPolicy": policy, "ports": ports}),
        ),
    )
}

fn make_slice(name: u8, owner: u8, hosts: &[u8]) -> EndpointSlice {
    let endpoint = |host: &u8| json!({"addresses": [format!("10.0.0.{host}")], "nodeName": if host.is_multiple_of(2) { "here" } else { "there" }});
    slice(&name.to_string(), &owner.to_string(), json!(hosts.iter().map(endpoint).collect::<Vec<_>>()))
}

/// Returns a ruleset's frontends and local endpoints, independent of its change history.
fn snapshot(ruleset: &Ruleset) -> (Vec<String>, Vec<std::net::IpAddr>) {
    let frontends = ruleset
        .frontends()
        .map(|(key, frontend)| format!("{} {}", frontend.service, show_frontend(key, frontend)));
    (frontends.collect(), ruleset.local_endpoints().copied().collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Incremental compilation gives the same ruleset as compiling the final objects at once, in any order. A
    /// dataplane that follows the change journal ends up with the same rules as one that starts from the
    /// final ruleset.
    #[test]
    fn incremental_compilation_matches_full_compilation(steps in proptest::collection::vec(step(), 1..40), stride in 1..5_usize) {
        let mut compiler = Compiler::new(config());
        let (mut services, mut slices) = (std::collections::BTreeMap::new(), std::collections::BTreeMap::new());
        let mut mirror = std::collections::BTreeMap::new();
        let mut base = None;
        for (at, step) in steps.iter().enumerate() {
            match step {
                ObjectChange::SetService(name, address, local) => {
                    let service = make_service(*name, *address, *local);
                    services.insert(*name, service.clone());
                    compiler.set_service(service);
                }
                ObjectChange::RemoveService(name) => {
                    services.remove(name);
                    compiler.remove_service(&format!("default/{name}"));
                }
                ObjectChange::SetSlice(name, owner, hosts) => {
                    let slice = make_slice(*name, *owner, hosts);
                    slices.insert(*name, slice.clone());
                    compiler.set_slice(slice);
                }
                ObjectChange::RemoveSlice(name) => {
                    slices.remove(name);
                    compiler.remove_slice(&format!("default/{name}"));
                }
            }
            if at % stride == 0 || at + 1 == steps.len() {
                let ruleset = compiler.refresh();
                apply_changes(&mut mirror, ruleset, base);
                base = Some(ruleset.version());
            }
        }
        let forward = compile(services.values(), slices.values(), &config());
        let backward = compile(services.values().rev(), slices.values().rev(), &config());
        prop_assert_eq!(snapshot(&forward), snapshot(&backward));
        prop_assert_eq!(snapshot(&forward), snapshot(compiler.ruleset()));
        prop_assert_eq!(&forward, compiler.ruleset());
        let expected: std::collections::BTreeMap<_, _> = forward.frontends().map(|(key, frontend)| (*key, frontend.clone())).collect();
        prop_assert_eq!(mirror, expected);
    }
}

fn apply_changes(
    mirror: &mut std::collections::BTreeMap<FrontendKey, Arc<Frontend>>,
    ruleset: &Ruleset,
    base: Option<crate::Version>,
) {
    let keys =
        ruleset.changed_frontends(base).unwrap_or_else(|| ruleset.frontends().map(|(key, _)| *key).collect());
    for key in keys {
        match ruleset.frontend(&key) {
            Some(frontend) => mirror.insert(key, frontend.clone()),
            None => mirror.remove(&key),
        };
    }
}
