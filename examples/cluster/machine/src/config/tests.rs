use super::MachineConfig;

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
