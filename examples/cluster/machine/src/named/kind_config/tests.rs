use super::*;
use crate::config::BuiltinComponent;
use crate::named::spec::{Mount, NodeRole, Protocol};

fn parse(fields: &str) -> Result<ClusterSpec, Failure> {
    let text = format!("kind: Cluster\napiVersion: {API_VERSION}\n{fields}");
    KindConfig::parse(&text, Path::new("/project"), None).map(|config| config.spec)
}

#[test]
fn kind_config_without_nodes_is_the_default_cluster() {
    let expected = ClusterSpec { standard_storage_class: true, ..ClusterSpec::default() };
    assert_eq!(parse("nodes:\n").unwrap(), expected);
}

#[test]
fn kind_config_sets_nodes_networking_and_features() {
    let text = "
featureGates: {ContainerStopSignals: true, SidecarContainers: true}
runtimeConfig: {api/alpha: false}
networking: {apiServerPort: 7443, podSubnet: 10.9.0.0/16, kubeProxyMode: none, disableDefaultCNI: true}
nodes:
- image: kindest/node:v1.36.1@sha256:00
- role: worker
  labels: {fast: true}
  extraMounts: [{hostPath: ./src, containerPath: /src}]
  extraPortMappings: [{containerPort: 53, hostPort: 5353, protocol: udp}]
";
    let spec = parse(text).unwrap();
    assert_eq!(parse(&text.replace('\n', "\r\n")).unwrap(), spec);

    let worker = &spec.nodes[1];
    assert_eq!(worker.role, NodeRole::Worker);
    assert_eq!(worker.labels["fast"], "true");
    assert_eq!(worker.mounts, [Mount::new("/project/src", "/src")]);
    assert_eq!(worker.ports[0].host.to_string(), "127.0.0.1:5353");
    assert_eq!(worker.ports[0].protocol, Protocol::Udp);

    assert!(spec.cni);
    assert_eq!(spec.api_address.port(), 7443);
    assert_eq!(spec.pod_cidr, "10.9.0.0/16".parse().ok());
    assert_eq!(spec.disable, [BuiltinComponent::KubeProxy]);
    assert_eq!(spec.components.emulated_version.as_deref(), Some("1.36"));
    assert_eq!(
        spec.components.kube_apiserver_arg,
        ["--feature-gates=ContainerStopSignals=true", "--runtime-config=api/alpha=false"]
    );
}

#[test]
fn kind_kubeadm_patches_reach_the_nodes_that_read_them() {
    let text = "
kubeadmConfigPatches:
- '{kind: InitConfiguration, nodeRegistration: {kubeletExtraArgs: {node-labels: ingress-ready=true}}}'
- '{kind: ClusterConfiguration, apiServer: {extraArgs: [{name: event-ttl, value: 2h}]}}'
- '{kind: KubeletConfiguration, evictionHard: {memory.available: 1Mi}}'
kubeadmConfigPatchesJSON6902:
- {kind: ClusterConfiguration, patch: '[{op: add, path: /apiServer/certSANs/-, value: api.test}]'}
nodes:
- role: worker
- role: control-plane
- role: worker
  kubeadmConfigPatches: ['{kind: JoinConfiguration, nodeRegistration: {taints: [{key: a, value: b, effect: NoSchedule}]}}']
";
    let spec = parse(text).unwrap();

    let labelled = spec.nodes.iter().map(|node| node.labels.contains_key("ingress-ready"));
    assert_eq!(Vec::from_iter(labelled), [false, true, false]);
    let taints = spec.nodes.iter().map(|node| node.components.node_taint.concat());
    assert_eq!(Vec::from_iter(taints), ["", "", "a=b:NoSchedule"]);

    assert_eq!(spec.components.kube_apiserver_arg, ["--event-ttl=2h"]);
    assert_eq!(spec.components.kubelet_arg, ["--eviction-hard=memory.available<1Mi"]);
    assert_eq!(spec.tls_san, ["api.test"]);
}

#[test]
fn kind_containerd_mirrors_become_registries() {
    let text = r#"
containerdConfigPatches:
- |
  [plugins."io.containerd.grpc.v1.cri".registry]
  config_path = "/etc/containerd/certs.d"
  mirrors."localhost:5005".endpoint = ["http://images:5000"] # a container
  [plugins.'io.containerd.cri.v1.images'.registry.mirrors.'docker.io']
  endpoint = [
    "https://mirror.test",
  ]
"#;
    let spec = parse(text).unwrap();

    assert_eq!(spec.registry.as_deref(), Some("localhost:5005"));
    assert_eq!(spec.mirrors, [("docker.io".into(), vec!["https://mirror.test".into()])].into());
}

#[test]
fn kind_config_refuses_unsupported_fields_by_name() {
    for (fields, name) in [
        ("nodez: []", "nodez"),
        ("networking: {ipFamily: dual, kubeProxyMode: ipvs}", "networking.ipFamily"),
        ("networking: {ipFamily: dual, kubeProxyMode: ipvs}", "networking.kubeProxyMode"),
        ("networking: {apiServerPort: 70000}", "networking.apiServerPort"),
        ("featureGates: {Unheard: true}", "featureGates.Unheard"),
        ("nodes: [{image: 'kindest/node:v1.21.1'}]", "nodes[0].image"),
        ("nodes: [{image: 'kindest/node:v1.35.0'}, {image: 'kindest/node:v1.36.0'}]", "nodes[1].image"),
        (
            "nodes: [{extraPortMappings: [{containerPort: 1, protocol: SCTP}]}]",
            "extraPortMappings[0]: protocol",
        ),
        (
            "nodes: [{extraMounts: [{hostPath: a, containerPath: /a, propagation: Bidirectional}]}]",
            "propagation",
        ),
        (
            "kubeadmConfigPatches: ['{kind: ClusterConfiguration, etcd: {local: {dataDir: /a}}}']",
            "etcd.local.dataDir",
        ),
        ("kubeadmConfigPatches: [text]", "kubeadmConfigPatches[0]"),
        ("containerdConfigPatches: ['debug.level = 1']", "containerdConfigPatches[0]: debug.level"),
        ("containerdConfigPatches: ['debug = {level = 1}']", "containerdConfigPatches[0]: debug.level"),
        (r#"containerdConfigPatches: ["a = 1\nb c"]"#, "containerdConfigPatches[0]: line 2: "),
    ] {
        let error = parse(fields).unwrap_err().to_string();
        assert!(error.contains(name), "{fields}: {error}");
    }
}
