//! Converts kind's cluster file to a [`ClusterSpec`]. Does no I/O.
//!
//! The errors are validation messages, which the user sees after the name of the refused field.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use ipnet::{IpNet, Ipv4Net};
use kube_cluster_programs::binaries::kube_apiserver;
use kube_cluster_programs::role_arguments::check_feature_gate;

use super::document::{KindCluster, KindMount, KindNetworking, KindNode, KindPortMapping, text};
use crate::config::BuiltinComponent;
use crate::named::spec::{ClusterSpec, Mount, NodeRole, NodeSpec, PortMapping, Protocol};

const IMAGE_REMEDY: &str = "to run the latest version instead, set KUBE_KIND_IMAGE=any";

/// Features that files often enable, and that every served version has.
const STABLE_FEATURES: [&str; 8] = [
    "CustomResourceValidationExpressions",
    "DynamicResourceAllocation",
    "EphemeralContainers",
    "InPlacePodVerticalScaling",
    "PodSecurity",
    "SidecarContainers",
    "TTLAfterFinished",
    "ValidatingAdmissionPolicy",
];

/// A conversion in progress. It continues after a refusal, so that the user sees all of them at once.
pub(super) struct Conversion {
    pub(super) spec: ClusterSpec,
    refusals: Vec<String>,
}

impl Conversion {
    pub(super) fn run(cluster: &KindCluster, working_dir: &Path) -> Result<ClusterSpec, Vec<String>> {
        let spec = ClusterSpec { standard_storage_class: true, ..ClusterSpec::new(0, 0) };
        let mut conversion = Self { spec, refusals: Vec::new() };

        for (index, node) in cluster.nodes.iter().enumerate() {
            conversion.add_node(&format!("nodes[{index}]"), node, working_dir);
        }
        conversion.set_networking(&cluster.networking);
        conversion.set_features(cluster);
        conversion.apply_kubeadm_patches(cluster);
        conversion.apply_containerd_patches(cluster);

        if conversion.refusals.is_empty() { Ok(conversion.spec) } else { Err(conversion.refusals) }
    }

    pub(super) fn refuse(&mut self, field: &str, cause: &str) {
        self.refusals.push(format!("{field}: {cause}"));
    }

    /// Records an error as the refusal of `field`.
    pub(super) fn check<T>(&mut self, field: &str, result: Result<T, impl ToString>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(cause) => {
                self.refuse(field, &cause.to_string());
                None
            }
        }
    }

    fn add_node(&mut self, field: &str, node: &KindNode, working_dir: &Path) {
        let mut spec = NodeSpec::new(node.role.unwrap_or(NodeRole::ControlPlane));
        spec.labels = node.labels.iter().map(|(key, value)| (key.clone(), text(value))).collect();

        for (index, port) in node.extra_port_mappings.iter().enumerate() {
            match port_mapping(port) {
                Ok(mapping) => spec.ports.push(mapping),
                Err(cause) => self.refuse(&format!("{field}.extraPortMappings[{index}]"), &cause),
            }
        }
        for (index, extra) in node.extra_mounts.iter().enumerate() {
            match mount(extra, working_dir) {
                Ok(mount) => spec.mounts.push(mount),
                Err(cause) => self.refuse(&format!("{field}.extraMounts[{index}]"), &cause),
            }
        }
        self.spec.nodes.push(spec);

        if !matches!(node.image.as_str(), "" | "any")
            && let Err(cause) = self.set_version(&node.image)
        {
            self.refuse(&format!("{field}.image"), &format!("{cause}; {IMAGE_REMEDY}"));
        }
    }

    /// Sets the cluster's Kubernetes version to the major and minor version in the tag of a node's image.
    fn set_version(&mut self, image: &str) -> Result<(), String> {
        let (_, tag) = image
            .split_once("kindest/node:v")
            .ok_or("nodes run no image, and only kindest/node:vVERSION selects a Kubernetes version")?;
        let version = tag.split(['.', '@']).take(2).collect::<Vec<_>>().join(".");
        kube_apiserver::emulated_version(&version).map_err(|error| error.to_string())?;

        let chosen = self.spec.components.emulated_version.get_or_insert_with(|| version.clone());
        if *chosen != version {
            return Err(format!("all nodes have one version, and another asks for {chosen}"));
        }
        Ok(())
    }

    fn set_networking(&mut self, networking: &KindNetworking) {
        if !matches!(networking.ip_family.as_str(), "" | "ipv4") {
            self.refuse("networking.ipFamily", "only ipv4 is supported");
        }

        match networking.kube_proxy_mode.as_str() {
            // `iptables` is kind's default, so it asks for no more than an absent field does.
            "" | "iptables" | "nftables" => {}
            "none" => self.spec.disable.push(BuiltinComponent::KubeProxy),
            _ => self.refuse("networking.kubeProxyMode", "Services are implemented with nftables"),
        }

        let address = host_address(networking.api_server_address, networking.api_server_port);
        if let Some(address) = self.check("networking.apiServerPort", address) {
            self.spec.api_address = address;
        }

        self.spec.pod_cidr = self.check("networking.podSubnet", subnet(&networking.pod_subnet)).flatten();
        self.spec.service_cidr =
            self.check("networking.serviceSubnet", subnet(&networking.service_subnet)).flatten();
        self.spec.cni = networking.disable_default_cni;
        self.spec.dns_search.clone_from(&networking.dns_search);
    }

    fn set_features(&mut self, cluster: &KindCluster) {
        for (gate, is_on) in &cluster.feature_gates {
            let setting = format!("{gate}={is_on}");
            if enables_stable_feature(&setting) {
                continue;
            }
            self.check(&format!("featureGates.{gate}"), check_feature_gate(&setting));

            let components = &mut self.spec.components;
            for arguments in [
                &mut components.kube_apiserver_arg,
                &mut components.kube_controller_manager_arg,
                &mut components.kube_scheduler_arg,
                &mut components.kubelet_arg,
                &mut components.kube_proxy_arg,
            ] {
                arguments.push(format!("--feature-gates={setting}"));
            }
        }

        for (api, value) in &cluster.runtime_config {
            self.spec.components.kube_apiserver_arg.push(format!("--runtime-config={api}={}", text(value)));
        }
    }
}

pub(super) fn enables_stable_feature(setting: &str) -> bool {
    setting.trim().strip_suffix("=true").is_some_and(|gate| STABLE_FEATURES.contains(&gate))
}

pub(super) fn subnet(cidr: &str) -> Result<Option<IpNet>, String> {
    if cidr.is_empty() {
        return Ok(None);
    }

    let net: Ipv4Net = cidr.parse().map_err(|_| format!("{cidr} is not one IPv4 CIDR"))?;
    Ok(Some(net.trunc().into()))
}

/// Both 0 and -1 ask for a free port.
fn host_address(ip: Option<IpAddr>, port: i32) -> Result<SocketAddr, String> {
    let port =
        if port == -1 { 0 } else { u16::try_from(port).map_err(|_| format!("{port} is not a port"))? };
    Ok(SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port))
}

fn port_mapping(port: &KindPortMapping) -> Result<PortMapping, String> {
    let protocol = match port.protocol.to_uppercase().as_str() {
        "" | "TCP" => Protocol::Tcp,
        "UDP" => Protocol::Udp,
        other => return Err(format!("protocol {other} is not supported, only TCP and UDP")),
    };
    if port.container_port == 0 {
        return Err("containerPort is required".into());
    }

    let host = host_address(port.listen_address, port.host_port)?;
    Ok(PortMapping { host, node_port: port.container_port, protocol })
}

fn mount(mount: &KindMount, working_dir: &Path) -> Result<Mount, String> {
    if mount.host_path.as_os_str().is_empty() || mount.container_path.as_os_str().is_empty() {
        return Err("hostPath and containerPath are required".into());
    }
    if mount.selinux_relabel {
        return Err("selinuxRelabel is not supported".into());
    }
    if !matches!(mount.propagation.as_str(), "" | "None" | "HostToContainer") {
        return Err(format!(
            "propagation {} is not supported: a node's mounts never reach the host",
            mount.propagation
        ));
    }
    if mount.container_path.starts_with("/etc/containerd") {
        return Err("nodes do not run containerd; for a local registry, use --registry".into());
    }

    Ok(Mount {
        host: working_dir.join(&mount.host_path).components().collect(),
        node: mount.container_path.clone(),
        read_only: mount.read_only,
    })
}
