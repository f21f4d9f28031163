//! An ordinary machine's settings, in the form in which a named cluster stores them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd::EtcdOptions;
use kube_cluster_programs::failure::ErrorKind;
use kube_node::adapter::cri::CgroupDriver;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{NamedNode, NodeRole};
use crate::Error;
use crate::config::{
    ClusterSettings, ComponentOptions, ControlPlaneConfig, MachineConfig, MaintenanceConfig, NodeConfig,
    StoreChoice,
};

const SECURE_PORT: &str = "secure-port";

/// The settings that a [`MachineConfig`] states. They replace the defaults of a named cluster's nodes, and their
/// lists add to those of the [`ClusterSpec`](super::ClusterSpec).
///
/// Paths are those of a node. The API server's port is the one on the host.
///
/// ```
/// use kube_cluster_machine::MachineConfig;
/// use kube_cluster_machine::named::ClusterSpec;
///
/// let mut config = MachineConfig::new("unused");
/// config.cluster.gateway_api = Some(true);
///
/// let mut spec = ClusterSpec::new(1, 2);
/// spec.settings = config.try_into()?;
/// # Ok::<(), kube_cluster_machine::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct MachineSettings {
    node: NodeConfig,
    roles: ComponentOptions,
    maintenance: MaintenanceConfig,
    /// The stated fields of [`FirstNodeSettings`].
    first_node: Map<String, Value>,
    /// The names in `first_node`. Without them, release 0.1.3 ignores a value that equals its default.
    explicit: BTreeSet<String>,
}

/// The settings that other nodes get from the cluster, under the names of their flags.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct FirstNodeSettings {
    #[serde(flatten)]
    cluster: ClusterSettings,
    service_cidr: Option<IpNet>,
    cluster_cidr: Option<IpNet>,
    load_balancer_cidr: Option<IpNet>,
    secure_port: Option<u16>,
    authorization_mode: Vec<String>,
    static_pods: bool,
    addons_dir: Option<PathBuf>,
    nodes: usize,
    etcd: EtcdOptions,
}

/// The fields of [`FirstNodeSettings`] that the stored list `explicit` never names.
const NOT_CLUSTER_WIDE: [&str; 5] = [SECURE_PORT, "static-pods", "addons-dir", "nodes", "etcd"];

impl TryFrom<MachineConfig> for MachineSettings {
    type Error = Error;

    /// Refuses a setting that a named cluster decides itself. The data directory and the demo are left out.
    fn try_from(config: MachineConfig) -> Result<Self, Error> {
        if let Some(cause) = unsupported(&config) {
            return Err(Error::new(ErrorKind::Refused, cause.to_owned()));
        }

        let defaults = FirstNodeSettings::fields_of(&MachineConfig::new("/"));
        let mut first_node = FirstNodeSettings::fields_of(&config);
        first_node.retain(|name, value| defaults.get(name) != Some(value));

        let MachineConfig { node, roles, maintenance, .. } = config;
        let explicit =
            first_node.keys().filter(|name| !NOT_CLUSTER_WIDE.contains(&name.as_str())).cloned().collect();
        Ok(Self { node, roles, maintenance, first_node, explicit })
    }
}

impl MachineSettings {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn api_port(&self) -> Option<u16> {
        self.first_node.get(SECURE_PORT)?.as_u64()?.try_into().ok()
    }

    /// Refuses the settings that a single node cannot have.
    pub(super) fn check_for_one_node(&self) -> Result<(), Failure> {
        match self.first_node.keys().next() {
            Some(name) => Err(format!("{name} is a setting of the whole cluster").into()),
            None => Ok(()),
        }
    }

    /// Returns the part of a cluster's settings that concerns `node`.
    pub(super) fn part_for(&self, node: &NamedNode) -> Self {
        let mut part = self.clone();
        if let Some(shared) = &mut part.roles.local_storage_path {
            shared.push(&node.name);
        }

        if !node.is_first() {
            part.first_node.clear();
        }
        if node.role() == NodeRole::Worker {
            part.roles = part.roles.for_worker();
            part.maintenance = MaintenanceConfig::default();
        }
        part
    }

    pub(super) fn apply(&self, config: &mut MachineConfig) -> Result<(), Failure> {
        config.node = merged(&config.node, &self.node)?;
        config.roles = merged(&config.roles, &self.roles)?;
        config.maintenance = merged(&config.maintenance, &self.maintenance)?;

        let disabled = config.cluster.disable.clone();
        let mut fields = FirstNodeSettings::fields_of(config);
        fields.extend(self.first_node.clone());
        serde_json::from_value::<FirstNodeSettings>(fields.into())?.write_to(config)?;

        // A stated list of disabled components has replaced the spec's, but is meant to add to it.
        let missing: Vec<_> =
            disabled.into_iter().filter(|part| !config.cluster.disable.contains(part)).collect();
        config.cluster.disable.extend(missing);
        Ok(())
    }
}

impl FirstNodeSettings {
    #[rustfmt::skip]
    fn fields_of(config: &MachineConfig) -> Map<String, Value> {
        // A new field does not compile until it is carried here, or refused in `unsupported`.
        let ControlPlaneConfig {
            etcd, secure_port, authorization_modes, static_pods, addons_dir, simulated_nodes: nodes,
            store: _, advertise_address: _, kubeconfig: _, demo: _, member_address: _,
        } = config.control_plane.clone();

        let settings = Self {
            cluster: config.cluster.clone(),
            service_cidr: config.ranges.services.first().copied(),
            cluster_cidr: config.ranges.pods.first().copied(),
            load_balancer_cidr: config.ranges.load_balancers,
            authorization_mode: authorization_modes.iter().map(ToString::to_string).collect(),
            secure_port, static_pods, addons_dir, nodes, etcd,
        };
        serde_json::from_value(json!(settings)).unwrap_or_default()
    }

    fn write_to(self, config: &mut MachineConfig) -> Result<(), Failure> {
        config.cluster = self.cluster;
        config.ranges.services = self.service_cidr.into_iter().collect();
        config.ranges.pods = self.cluster_cidr.into_iter().collect();
        config.ranges.load_balancers = self.load_balancer_cidr;

        let modes = self.authorization_mode.iter().map(|mode| mode.parse());
        config.control_plane.authorization_modes = modes.collect::<Result<_, _>>()?;
        config.control_plane.static_pods = self.static_pods;
        config.control_plane.addons_dir = self.addons_dir;
        config.control_plane.simulated_nodes = self.nodes;
        config.control_plane.etcd = self.etcd;
        Ok(())
    }
}

fn unsupported(config: &MachineConfig) -> Option<&'static str> {
    let MachineConfig { node, control_plane, maintenance, .. } = config;
    let has_s3 = maintenance.target.backup_s3_url.is_some() || maintenance.target.backup_s3_region.is_some();

    let refusals = [
        (node.name.is_some(), "--node-name: nodes are named after their cluster"),
        (!node.ips.is_empty(), "--node-ip: a named cluster gives each node its address"),
        (node.runtime.is_some(), "--runtime: nodes run the embedded runtime"),
        (config.cgroup_driver() != CgroupDriver::Cgroupfs, "--cgroup-driver: nodes run no CRI runtime"),
        (node.kubelet_port == Some(0), "--kubelet-port 0: a start waits for the kubelet's API"),
        (node.tunnel.is_some(), "--node-tunnel: all nodes are on one network"),
        (control_plane.store != StoreChoice::Embedded, "--store: the control plane nodes hold the store"),
        (control_plane.advertise_address.is_some(), "--advertise-address: other machines cannot join"),
        (control_plane.kubeconfig.is_some(), "--kubeconfig: only `create` chooses the kubeconfig"),
        (!config.cidrs().secondary().is_empty(), "a named cluster does not support IPv6"),
        (has_s3, "--backup-s3-url, --backup-s3-region: nodes get no S3 credentials"),
        (!config.backends.is_empty(), "a named cluster cannot use custom backends"),
    ];
    refusals.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause)
}

/// Returns `base` with the values that are set in `stated`. Lists are concatenated.
pub(super) fn merged<T: Serialize + DeserializeOwned>(base: &T, stated: &T) -> Result<T, Failure> {
    let mut value = serde_json::to_value(base)?;
    merge(&mut value, serde_json::to_value(stated)?);
    Ok(serde_json::from_value(value)?)
}

fn merge(base: &mut Value, stated: Value) {
    match (base, stated) {
        (_, Value::Null) => {}
        (Value::Array(base), Value::Array(stated)) => base.extend(stated),
        (Value::Object(base), Value::Object(stated)) => {
            for (key, value) in stated {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, stated) => *base = stated,
    }
}
