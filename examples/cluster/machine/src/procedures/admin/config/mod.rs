//! Resolves and validates the configuration of the next start, without starting the machine or writing files.

mod resolution;
mod values;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::etcd::EtcdConnector;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::node_role::cni;
use kube_cluster_programs::node_role::images;
use kube_cluster_programs::role_arguments::name;
use kube_cluster_programs::state_dir;

use crate::components::maintenance::s3;
use crate::components::node::mesh;
use crate::components::virtual_ips;
use crate::config::store_spec::StoreSpec;
use crate::config::{self, JoinRequest, MachineConfig, RuntimeChoice, RuntimeKind, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::host::pod_network::PodNetworkSpec;
use crate::host::{neighbors, rootless};
use crate::resolve::ranges;
use crate::resolve::specs::{ControlPlaneArguments, ProxySpec, VirtualIpSpec};
use crate::state::history::DataDirState;
use crate::state::joined::{self, JoinRecord};
use crate::state::{former_join, last_runtime, node_name, role, store};
use resolution::ConfigPreview;

/// The effective value of a setting at the next start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EffectiveSetting {
    /// The value in the flag's syntax. Empty if the setting is unset.
    pub value: String,
    /// The source of the value.
    pub origin: SettingSource,
    /// Whether the effective value differs from the value in the [`MachineConfig`].
    pub overrides: bool,
}

/// The source of a setting's effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingSource {
    /// The value comes from the [`MachineConfig`], and may be the default.
    Configuration,
    /// A joined machine persisted the value at an earlier start.
    Remembered,
    /// The machine's first start stored the value.
    FirstStart,
    /// The value is stored in the cluster.
    Cluster {
        /// The other control plane nodes whose flags explicitly set this cluster-wide setting.
        owners: Vec<String>,
    },
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configuration => f.write_str("configuration"),
            Self::Remembered => f.write_str("remembered"),
            Self::FirstStart => f.write_str("stored at the first start"),
            Self::Cluster { owners } if owners.is_empty() => f.write_str("cluster"),
            Self::Cluster { owners } => write!(f, "cluster, set by {}", owners.join(", ")),
        }
    }
}

/// Returns the effective settings of this machine's next start, by flag name. Omits settings that are always
/// used as given. Cluster-wide settings come from the machine's cached copy, which is up to date while the
/// machine runs.
///
/// # Errors
/// Returns an error if a file is corrupt, or the configuration conflicts with the stored settings.
pub async fn effective_settings(
    machine: MachineConfig,
) -> Result<BTreeMap<String, EffectiveSetting>, Failure> {
    Ok(ConfigPreview::resolve(machine.normalized_if_valid()).await?.settings)
}

/// Returns the configuration of this machine's next start.
pub(crate) async fn effective_config(machine: MachineConfig) -> Result<MachineConfig, Failure> {
    Ok(ConfigPreview::resolve(machine).await?.machine)
}

/// Validates the configuration and the files that it references, as startup would. `request` is set for a
/// start through [`join`](crate::join()). Does not contact the cluster; [`doctor`](crate::doctor()) checks
/// the host.
///
/// # Errors
/// Returns the first validation error.
pub async fn validate_config(machine: MachineConfig, request: Option<&JoinRequest>) -> Result<(), Error> {
    Ok(check_start(machine, request).await?)
}

async fn check_start(machine: MachineConfig, request: Option<&JoinRequest>) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    let machine = machine.for_start()?;
    DataDir::inspect(&dir)?.check()?;
    neighbors::refuse_copy_of_running(&dir)?;
    DataDirState::read(&dir)?;

    let mode = NodeStartMode::detect(&dir, request)?;
    if request.is_some() {
        machine.node.check_joining_runtime()?;
    }
    if mode == NodeStartMode::Worker {
        machine.roles.check_worker()?;
    }
    mesh::check(&PodNetworkSpec::detect(&machine))?;

    // After the merge, the machine's own virtual IPs cannot be told from those that it inherits.
    let sets_virtual_ips = machine.settings().has_virtual_ips();
    let ConfigPreview { machine, mut rejected, .. } = ConfigPreview::resolve(machine).await?;
    if let Some(rejection) = rejected.pop() {
        return Err(rejection.into());
    }

    if mode == NodeStartMode::FirstControlPlane && !cluster_exists(&machine) {
        ranges::choose_initial(&machine, drop)?;
    }
    if sets_virtual_ips && mode != NodeStartMode::Worker {
        virtual_ips::check(&VirtualIpSpec::new(&machine, &LocalNode::detect(&machine)))?;
    }

    last_runtime::check(&machine)?;
    check_node(&machine)?;
    if mode != NodeStartMode::Worker {
        check_control_plane(&machine).await?;
    }
    Ok(())
}

/// Returns the stored node name if an earlier release derived it from `configured` by parsing the value as a
/// number, as with `node-name: 007`. Returns `None` if the records cannot be read.
pub fn earlier_node_name(data_dir: &Path, configured: &str) -> Option<String> {
    let stored = match JoinRecord::read(data_dir).ok()? {
        Some(joined) => joined.node_name,
        None => node_name::recorded(data_dir).ok().flatten()?,
    };
    let as_number = config::node_name::as_number(configured)?;
    (as_number == stored).then_some(stored)
}

/// A reason why a machine that has not joined a cluster could not start through `cluster join`.
#[derive(Debug, thiserror::Error)]
enum CannotJoin {
    #[error("{} belongs to this machine's own cluster", .dir.display())]
    OwnCluster { dir: PathBuf },
    #[error("this machine has not joined a cluster: give the address, token and ca-hash")]
    NoAddress,
}

/// The role in which the machine would start.
#[derive(Clone, Copy, PartialEq)]
enum NodeStartMode {
    FirstControlPlane,
    JoinedControlPlane,
    Worker,
}

impl NodeStartMode {
    fn detect(dir: &Path, request: Option<&JoinRequest>) -> Result<Self, Failure> {
        let Some(request) = request else {
            role::refuse_joined(dir)?;
            return Ok(Self::FirstControlPlane);
        };

        let has_ca = dir.join("pki/ca.key").exists();
        if !joined::has_joined(dir) {
            // After a restore, a machine that had joined still starts with `cluster join`, but runs its own cluster.
            if has_ca && dir.join(former_join::FORMER_JOIN_FILE).exists() {
                return Ok(Self::FirstControlPlane);
            }
            if has_ca {
                return Err(CannotJoin::OwnCluster { dir: dir.to_owned() }.into());
            }
            if request.address.is_none() {
                return Err(CannotJoin::NoAddress.into());
            }
        }

        if has_ca || request.certificate_key.is_some() {
            Ok(Self::JoinedControlPlane)
        } else {
            Ok(Self::Worker)
        }
    }
}

/// Returns whether the cluster has already been created. An in-memory cluster exists only while its process runs.
fn cluster_exists(MachineConfig { control_plane, data_dir, .. }: &MachineConfig) -> bool {
    data_dir.join("pki").exists()
        && !super::is_only_prepared(data_dir)
        && (control_plane.store != StoreChoice::Memory || state_dir::holder(data_dir).is_some())
}

fn check_node(machine: &MachineConfig) -> Result<(), Failure> {
    let kubelet = machine.roles.kubelet()?.document()?;
    let applied = machine.settings().apply_to_kubelet(&kubelet, &mut kube_node::Config::default());
    applied.map_err(|error| format!("the kubelet's configuration: {error}"))?;
    ProxySpec::new(machine, &LocalNode::detect(machine)).rules_config()?;
    s3::check(&machine.maintenance)?;
    images::credential_providers(&machine.node.images)?;

    if machine.node.runtime == Some(RuntimeChoice::Rootless) {
        rootless::check_options(machine)?;
    }
    if machine.runtime_kind() == RuntimeKind::Embedded {
        images::check(&machine.node.images, &machine.data_dir)?;
        cni::check(&machine.node.cni)?;
    }
    Ok(())
}

async fn check_control_plane(machine: &MachineConfig) -> Result<(), Failure> {
    store::check(&StoreSpec::new(machine))?;
    if let StoreChoice::Etcd(urls) = &machine.control_plane.store {
        EtcdConnector::new(machine.control_plane.etcd.clone(), None).check(urls)?;
    }

    // The API server that is built for validation must not create the audit log, or need the encryption keys
    // that startup writes.
    let mut arguments =
        ControlPlaneArguments { manages_encryption: false, ..ControlPlaneArguments::new(machine) };
    for argument in &mut arguments.roles.kube_apiserver_arg {
        if name(argument) == "audit-log-path" {
            *argument = "--audit-log-path=-".to_owned();
        }
    }

    arguments.check().await
}
