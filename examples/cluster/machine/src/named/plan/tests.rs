use super::*;
use crate::config::BuiltinComponent;
use crate::named::{HostPorts, Mount};

#[test]
fn named_cluster_starts_with_a_control_plane_node() {
    let mut spec = ClusterSpec::new(2, 1);
    spec.nodes.reverse();

    let nodes = nodes("a", &spec, Path::new("/a"));
    let described = Vec::from_iter(nodes.iter().map(|node| format!("{} {}", node.name, node.is_first())));
    assert_eq!(described, ["a-control-plane true", "a-control-plane2 false", "a-worker false"]);
}

#[test]
fn named_cluster_name_is_a_short_dns_name() {
    check_name("dev-1.37").unwrap();
    for name in ["", "..", "a/b", "Dev", ".a", "-a", &"a".repeat(48)] {
        assert!(check_name(name).is_err(), "{name}");
    }
}

fn machines(spec: &ClusterSpec) -> Vec<MachineConfig> {
    spec.validate().unwrap();
    nodes("a", spec, Path::new("/a")).iter().map(|node| spec.machine(node).unwrap()).collect()
}

#[test]
fn named_cluster_serves_rancher_classes_only_in_place_of_kind() {
    for standard_storage_class in [false, true] {
        let spec = ClusterSpec { standard_storage_class, ..ClusterSpec::new(2, 0) };
        for machine in machines(&spec) {
            let joined = crate::state::joined::JoinRecord::example().apply(machine);
            assert_eq!(joined.serves_rancher_classes, standard_storage_class);
        }
    }
}

#[test]
fn named_worker_skips_control_plane_arguments() {
    let mut spec = ClusterSpec::new(1, 1);
    spec.components.kube_apiserver_arg = vec!["--event-ttl=2h".into()];
    spec.components.kubelet_arg = vec!["--max-pods=20".into()];
    spec.components.metrics_bind_address = Some([0; 4].into());
    spec.nodes[1].components.kubelet_arg = vec!["--pod-max-pids=300".into()];

    let machines = machines(&spec);
    assert_eq!(machines[0].roles, spec.components);
    assert_eq!(machines[1].roles.kubelet_arg, ["--max-pods=20", "--pod-max-pids=300"]);
    assert_eq!(machines[1].roles.metrics_bind_address, spec.components.metrics_bind_address);
}

#[test]
fn machine_settings_reach_the_nodes_that_use_them() {
    let stated = MachineConfig::example(|config| {
        config.cluster.disable = vec![BuiltinComponent::Ingress];
        config.cluster.image_gc_high_threshold = Some(85);
        config.control_plane.secure_port = Some(7443);
        config.node.kubelet_port = Some(10350);
        config.roles.emulated_version = Some("1.36".into());
    });
    let mut spec = ClusterSpec::new(2, 1);
    spec.disable = vec![BuiltinComponent::KubeProxy];
    spec.settings = stated.try_into().unwrap();

    let [first, second, worker] = &machines(&spec)[..] else { panic!("three nodes") };
    assert_eq!(first.settings().disable, [BuiltinComponent::Ingress, BuiltinComponent::KubeProxy]);
    assert_eq!(first.settings().image_gc_high_threshold, 85);
    assert_eq!(first.settings().eviction_hard.len(), 1);
    assert_eq!((spec.api_port(), first.control_plane.secure_port()), (7443, 6443));

    assert!(second.cluster.declared().is_empty());
    assert_eq!(second.roles.emulated_version.as_deref(), Some("1.36"));
    assert_eq!((worker.kubelet_port(), &worker.roles.emulated_version), (10350, &None));

    spec.nodes[2].settings = spec.settings.clone();
    assert!(spec.validate().unwrap_err().to_string().contains("whole cluster"));
}

#[test]
fn machine_settings_keep_their_stored_format() {
    let stored = serde_json::json!({"explicit": ["cluster-cidr", "ingress-http-port"],
        "firstNode": {"cluster-cidr": "10.244.0.0/16", "ingress-http-port": 80, "secure-port": 7443}});
    let mut spec = ClusterSpec::new(1, 0);
    spec.settings = serde_json::from_value(stored.clone()).unwrap();

    let first = spec.first_machine().unwrap();
    assert_eq!((first.cluster.ingress_http_port, first.ranges.pods.len()), (Some(80), 1));

    let config = MachineConfig::example(|config| {
        config.ranges.pods = first.ranges.pods;
        config.cluster.ingress_http_port = Some(80);
        config.control_plane.secure_port = Some(7443);
    });
    let written = serde_json::json!(crate::named::MachineSettings::try_from(config).unwrap());
    assert_eq!([&written["explicit"], &written["firstNode"]], [&stored["explicit"], &stored["firstNode"]]);
}

#[test]
fn kind_volume_mount_gets_a_directory_for_each_node() {
    let mut spec = ClusterSpec::new(1, 1);
    spec.nodes[1].mounts.push(Mount::new("/kept", mounts::VOLUMES));

    let paths = Vec::from_iter(machines(&spec).iter().map(MachineConfig::local_storage_path));
    assert_eq!(paths, ["/var/lib/kube/volumes", "/var/local-path-provisioner/a-worker"].map(Path::new));
}

#[test]
fn nodes_keep_names_and_addresses_when_others_come_and_go() {
    let mut spec = ClusterSpec::new(1, 2);
    spec.pin_nodes();
    spec.nodes.remove(1);
    spec.add_node(NodeSpec::new(NodeRole::ControlPlane)).unwrap();
    spec.add_node(NodeSpec::new(NodeRole::Worker)).unwrap();

    let nodes = nodes("a", &spec, Path::new("/a"));
    let described = Vec::from_iter(nodes.iter().map(|node| format!("{} {}", node.name, node.ip.octets()[3])));
    assert_eq!(described, ["a-control-plane 2", "a-control-plane2 3", "a-worker2 4", "a-worker3 5"]);
}

#[test]
fn spec_of_an_earlier_release_keeps_its_host_ports_and_volume_paths() {
    let stored: ClusterSpec = serde_json::from_str(r#"{"demo": false}"#).unwrap();
    assert_eq!(
        stored,
        ClusterSpec { host_ports: HostPorts::Standard, honors_volume_mount: false, ..ClusterSpec::default() }
    );
}
