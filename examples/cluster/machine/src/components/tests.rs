//! Tests that a machine's configuration reaches its components.

use serde_json::json;

use super::host_setup;
use crate::config::{CustomBackends, MachineConfig, RuntimeChoice, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::resolve::specs::{ControlPlaneArguments, KubeletSpec, ProxySpec};

type MachineConfigMutator = fn(&mut MachineConfig);

fn kubelet_config(change: MachineConfigMutator) -> Result<kube_node::Config, String> {
    let mut machine = MachineConfig::example(change);
    machine.node.runtime = Some(RuntimeChoice::Fake);
    let mut config = kube_node::Config { node_name: "one".into(), ..Default::default() };

    machine.validate().map_err(|error| error.to_string())?;
    let spec = KubeletSpec::new(&machine, &LocalNode::detect(&machine));
    host_setup::configure(&mut config, &spec).map_err(|error| error.to_string())?;
    Ok(config)
}

#[test]
fn components_use_defaults_without_extra_arguments() {
    let machine = MachineConfig::new("/data");
    let config = ControlPlaneArguments::new(&machine).api_server_options().unwrap().config().unwrap();
    let defaults = kube_api::Config::default();
    let summary = |c: kube_api::Config| {
        format!(
            "{:?}",
            (
                c.issuer,
                c.node_ports,
                c.event_ttl,
                c.request_timeout,
                c.node_address_types,
                c.max_requests_inflight,
                c.dial_endpoints
            )
        )
    };
    assert_eq!(summary(config), summary(defaults));
    let config =
        ControlPlaneArguments::new(&machine).controller_options().unwrap().settings.config().unwrap();
    let defaults =
        kube_ctrl::Config { cluster_cidr: "10.244.0.0/16".into(), clock: config.clock, ..Default::default() };
    assert_eq!(format!("{config:?}"), format!("{defaults:?}"));
    let proxy = ProxySpec::new(&machine, &LocalNode::detect(&machine));
    assert_eq!(proxy.rules_config().unwrap(), kube_netproxy::Config::default());
}

#[test]
fn kubelet_config_gets_labels_taints_and_arguments() {
    let config = kubelet_config(|machine| {
        machine.roles.node_label = vec!["a=b".into(), "node.kubernetes.io/c".into()];
        machine.roles.node_taint = vec!["d=e:NoSchedule".into()];
        machine.roles.kubelet_arg = vec!["--max-pods=7".into()];
        machine.cluster.system_reserved = Some([("cpu".into(), "1".into())].into());
    })
    .unwrap();
    assert_eq!(
        (config.eviction_hard, config.image_gc_high_percent),
        (kube_node::EvictionHard::default(), 85)
    );
    assert_eq!((config.node_name.as_str(), config.max_pods, config.reserved.cpu_millis), ("one", 7, 1000));
    assert_eq!(json!(config.labels), json!({"a": "b", "node.kubernetes.io/c": ""}));
    assert_eq!(json!(config.taints), json!([{"key": "d", "value": "e", "effect": "NoSchedule"}]));
}

#[test]
fn invalid_or_unsupported_component_settings_are_rejected() {
    let cases: [(MachineConfigMutator, &str); 12] = [
        (|machine| machine.roles.node_label.push("node-role.kubernetes.io/worker=".into()), "kubectl label"),
        (|machine| machine.roles.node_label.push("a=b!".into()), "valid label"),
        (|machine| machine.roles.node_taint.push("a=b".into()), "NoSchedule"),
        (|machine| machine.roles.kube_apiserver_arg.push("--oidc-isuer-url=x".into()), "\"oidc-issuer-url\""),
        (|machine| machine.roles.kube_apiserver_arg.push("--secure-port=1".into()), "takes no flag"),
        (|machine| machine.roles.kube_apiserver_arg.push("--event-ttl=long".into()), "invalid value 'long'"),
        (
            |machine| machine.roles.kube_controller_manager_arg.push("--cluster-cidr=10.0.0.0/8".into()),
            "itself",
        ),
        (|machine| machine.roles.kube_scheduler_arg.push("--kubeconfig=/k".into()), "itself"),
        (|machine| machine.roles.kubelet_arg.push("--port=1".into()), "port"),
        (|machine| machine.roles.kubelet_arg.push("--cpu-manager-policy=static".into()), "cpuManagerPolicy"),
        (
            |machine| {
                (machine.control_plane.static_pods, machine.backends) =
                    (true, CustomBackends::default().cluster(|builder| builder))
            },
            "static pods",
        ),
        (
            |machine| {
                (machine.control_plane.store, machine.backends) =
                    (StoreChoice::Memory, CustomBackends::default().store(|_| async { Err("unused".into()) }))
            },
            "store of its own",
        ),
    ];
    for (change, expected) in cases {
        let error = kubelet_config(change).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn cluster_domain_sets_token_issuer_unless_user_does() {
    let issuer = |arguments: &[&str]| {
        let mut machine =
            MachineConfig::example(|machine| machine.cluster.cluster_domain = Some("k8s.example".into()));
        machine.roles.kube_apiserver_arg = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        ControlPlaneArguments::new(&machine).api_server_options().unwrap().config().unwrap().issuer
    };
    assert_eq!(issuer(&[]), "https://kubernetes.default.svc.k8s.example");
    assert_eq!(issuer(&["--service-account-issuer=https://a"]), "https://a");
}
