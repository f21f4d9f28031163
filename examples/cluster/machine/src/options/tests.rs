use serde_json::{Value, json};

use super::*;

fn flags(typed: &str) -> Result<Flags, String> {
    Flags::try_parse_from(format!("cluster --store memory {typed}").split_whitespace())
        .map_err(|error| error.to_string())
}

fn kubelet(typed: &str) -> Result<kube_node::Config, String> {
    let mut config = kube_node::Config { node_name: "one".into(), ..Default::default() };
    super::super::host_setup::configure(&mut config, &flags(&format!("--runtime fake {typed}"))?)
        .map_err(|error| error.to_string())?;
    Ok(config)
}

#[test]
fn without_arguments_the_roles_have_their_defaults() {
    let flags = flags("").unwrap();
    let (config, usual) =
        (flags.api_server_options().unwrap().config().unwrap(), kube_api::Config::default());
    let told = |c: kube_api::Config| {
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
    assert_eq!(told(config), told(usual));
    let config = flags.controller_options().unwrap().settings.config().unwrap();
    let usual =
        kube_ctrl::Config { cluster_cidr: "10.244.0.0/16".into(), clock: config.clock, ..Default::default() };
    assert_eq!(format!("{config:?}"), format!("{usual:?}"));
    assert_eq!(flags.options.proxy().unwrap(), kube_netproxy::Config::default());
}

#[test]
fn the_kubelet_gets_labels_taints_and_fields() {
    let config = kubelet("--node-label a=b,node.kubernetes.io/c --node-taint d=e:NoSchedule --kubelet-arg max-pods=7 --system-reserved cpu=1").unwrap();
    assert_eq!((config.node_name.as_str(), config.max_pods, config.reserved.cpu_millis), ("one", 7, 1000));
    assert_eq!(json!(config.labels), json!({"a": "b", "node.kubernetes.io/c": ""}));
    assert_eq!(json!(config.taints), json!([{"key": "d", "value": "e", "effect": "NoSchedule"}]));
}

#[test]
fn what_cannot_be_honoured_is_refused() {
    for (typed, expected) in [
        ("--node-label node-role.kubernetes.io/worker=", "kubectl label"),
        ("--node-label a=b!", "valid label"),
        ("--node-taint a=b", "NoSchedule"),
        ("--kube-apiserver-arg oidc-isuer-url=x", "\"oidc-issuer-url\""),
        ("--kube-apiserver-arg secure-port=1", "takes no flag"),
        ("--kube-apiserver-arg event-ttl=long", "invalid value 'long'"),
        ("--kube-controller-manager-arg cluster-cidr=10.0.0.0/8", "itself"),
        ("--kube-scheduler-arg kubeconfig=/k", "itself"),
        ("--kubelet-arg port=1", "port"),
        ("--kubelet-arg cpu-manager-policy=static", "cpuManagerPolicy"),
    ] {
        let error = kubelet(typed).expect_err(typed);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_manifest_follows_the_options_and_keeps_other_edits() {
    let container = json!({"image": kube_cluster_programs::demo_image::ROLES, "command": ["kube-apiserver", "--authorization-mode=RBAC", "--v=2"]});
    let edited = json!({"metadata": {}, "spec": {"containers": [container], "volumes": [{"name": "mine"}]}})
        .to_string();
    let with = |text: &str, typed: &str| {
        patch_manifest(text.to_owned(), "kube-apiserver", &manifest_patches(&flags(typed).unwrap())).unwrap()
    };
    let spec = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap()["spec"].take();
    let typed = "--disable metrics-server --kube-apiserver-arg authorization-config=/etc/a.yaml --kube-apiserver-arg audit-log-path=/var/log/k/audit.log";
    let amended = with(&edited, typed);
    let command = [
        "kube-apiserver",
        "--v=2",
        "--authorization-config=/etc/a.yaml",
        "--audit-log-path=/var/log/k/audit.log",
        "--wait-for-etcd",
    ];
    assert_eq!(spec(&amended)["containers"][0]["command"], json!(command));
    let mounts = json!([{"name": "option-0", "mountPath": "/etc/a.yaml", "readOnly": true}, {"name": "option-1", "mountPath": "/var/log/k", "readOnly": false}]);
    assert_eq!(spec(&amended)["containers"][0]["volumeMounts"], mounts);
    let commented = format!("# mine\n{amended}");
    assert_eq!(with(&commented, typed), commented);
    let back = spec(&with(&amended, ""));
    assert_eq!(
        back["containers"][0]["command"],
        json!([
            "kube-apiserver",
            "--v=2",
            "--authorization-mode=RBAC",
            "--builtin-metrics",
            "--wait-for-etcd"
        ])
    );
    assert_eq!(back["volumes"], json!([{"name": "mine"}]));
}
