use serde_json::json;

use super::{ClusterSettings, MachineConfig, NodeConfig};

#[test]
fn valid_config_is_normalized_for_start() {
    let requested = MachineConfig::example(|machine| {
        machine.node.name = Some("One".into());
        machine.cluster.cluster_domain = Some("K8s.Example.".into());
        machine.roles.kubelet_arg = vec!["max-pods=50".into()];
        machine.roles.kube_apiserver_arg = vec!["event-ttl=2h".into()];
        machine.roles.kube_proxy_arg = vec![String::new()];
    });

    let config = requested.normalized().unwrap();
    assert_eq!(config.node.name.as_deref(), Some("one"));
    assert_eq!(config.settings().cluster_domain, "k8s.example");
    assert_eq!(config.roles.kubelet().unwrap().document().unwrap()["maxPods"], 50);
    assert_eq!(config.roles.kube_apiserver_arg, ["--event-ttl=2h"]);
    assert_eq!(config.roles.kube_proxy_arg, [""], "an empty argument clears the saved list");

    assert_eq!(config.normalized().unwrap().roles, config.roles);
}

#[test]
fn setting_is_owned_if_set_even_to_its_default() {
    let settings =
        ClusterSettings { ingress_http_port: Some(80), gateway_api: Some(false), ..Default::default() };

    assert_eq!(json!(settings.declared()), json!({"gateway-api": false, "ingress-http-port": 80}));
    assert!(ClusterSettings::default().declared().is_empty());
}

#[test]
fn node_ips_are_stored_under_one_key_each() {
    let stored = json!({"nodeIp": "192.0.2.1", "secondNodeIp": "2001:db8::1"});
    let node: NodeConfig = serde_json::from_value(stored.clone()).unwrap();

    assert_eq!(json!(node.ips), json!(["192.0.2.1", "2001:db8::1"]));
    for key in ["nodeIp", "secondNodeIp"] {
        assert_eq!(json!(node)[key], stored[key]);
    }
}
