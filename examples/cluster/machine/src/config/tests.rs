use serde_json::json;

use super::{ClusterSettings, MachineConfig};

#[test]
fn valid_config_is_normalized_for_start() {
    let requested = MachineConfig::example(|machine| {
        machine.node.name = Some("One".into());
        machine.cluster.cluster_domain = "K8s.Example.".into();
        machine.roles.kubelet_arg = vec!["max-pods=50".into()];
        machine.roles.kube_apiserver_arg = vec!["event-ttl=2h".into()];
        machine.roles.kube_proxy_arg = vec![String::new()];
    });

    let config = requested.normalized().unwrap();
    assert_eq!(config.node.name.as_deref(), Some("one"));
    assert_eq!(config.cluster.cluster_domain, "k8s.example");
    assert_eq!(config.roles.kubelet().unwrap().document().unwrap()["maxPods"], 50);
    assert_eq!(config.roles.kube_apiserver_arg, ["--event-ttl=2h"]);
    assert_eq!(config.roles.kube_proxy_arg, [""], "an empty argument clears the saved list");

    assert_eq!(config.normalized().unwrap().roles, config.roles);
}

#[test]
fn default_value_is_owned_only_if_flag_is_set_explicitly() {
    let settings = ClusterSettings { gateway_api: true, ..ClusterSettings::default() };
    let declared = settings.declared(&["pod-network".to_owned()].into());
    assert_eq!(json!(declared), json!({"gateway-api": true, "pod-network": "auto"}));
}
