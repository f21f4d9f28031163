//! The configuration that a start would have, without starting. Nothing here writes a file.

mod resolution;
mod values;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::role_arguments::name;
use kube_cluster_programs::state_dir;

use crate::join::{self, Joined};
use crate::maintenance::s3;
use crate::maintenance::state::State;
use crate::{JoinRequest, MachineConfig, Runtime, Store, node_name, ranges, store, virtual_ips};
use resolution::Resolution;

/// The value that a setting has at the next start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// As its flag takes it; empty if it is not set.
    pub value: String,
    /// Where the value is kept.
    pub origin: Origin,
    /// Whether the value differs from that of the [`MachineConfig`].
    pub overrides: bool,
}

/// Where a setting's value is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// Only in the [`MachineConfig`], which may have the default.
    Configuration,
    /// A machine that has joined a cluster remembers it from an earlier start.
    Remembered,
    /// The first start has stored it.
    FirstStart,
    /// The cluster stores it.
    Cluster {
        /// The other control plane nodes that state this value.
        owners: Vec<String>,
    },
}

impl fmt::Display for Origin {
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

/// The settings that a start of this machine would have, by the names of their flags; those that are always used as given are left out.
/// Cluster-wide ones are from the machine's copy, which is current while it runs.
///
/// # Errors
/// If a file is damaged, or the configuration contradicts what is stored.
pub async fn effective_settings(machine: MachineConfig) -> Result<BTreeMap<String, Setting>, Failure> {
    Ok(Resolution::of(machine).await?.settings)
}

/// Checks what a start would refuse in the configuration and in the files that it names. `request` is for a start by [`join`](crate::join()).
/// It does not contact the cluster; [`doctor`](crate::doctor()) checks the host.
///
/// # Errors
/// The first mistake.
pub async fn validate_config(machine: MachineConfig, request: Option<&JoinRequest>) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    machine.validate()?;
    state_dir::check(&dir)?;
    State::read(&dir)?;
    let role = Role::of(&dir, request)?;
    if role == Role::Worker {
        machine.roles.check_worker()?;
    }
    let states_addresses =
        machine.cluster.virtual_ip.is_some() || machine.cluster.load_balancer_range.is_some();
    let machine = Resolution::of(machine).await?.machine;
    if role == Role::First && !is_founded(&machine) {
        ranges::first(&machine, drop)?;
    }
    if states_addresses && role != Role::Worker {
        virtual_ips::check(&machine)?;
    }
    check_node(&machine)?;
    if role == Role::Worker { Ok(()) } else { check_control_plane(machine).await }
}

/// The name of this machine's node, if a release that read `node-name: 007` as a number has made it of `typed`.
pub fn earlier_node_name(data_dir: &Path, typed: &str) -> Option<String> {
    let joined = Joined::read(data_dir).ok()?.map(|joined| joined.node_name);
    let stored = joined.or_else(|| node_name::recorded(data_dir).ok()?)?;
    (node_name::as_number(typed)? == stored).then_some(stored)
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    First,
    JoinedControlPlane,
    Worker,
}

impl Role {
    fn of(dir: &Path, request: Option<&JoinRequest>) -> Result<Self, Failure> {
        let Some(request) = request else { return join::refuse_joined(dir).map(|()| Self::First) };
        let has_ca = dir.join("pki/ca.key").exists();
        match (join::has_joined(dir), has_ca) {
            (false, true) if dir.join(join::FORMER_JOIN_FILE).exists() => Ok(Self::First),
            (false, true) => Err(format!("{} belongs to this machine's own cluster", dir.display()).into()),
            (false, false) if request.address.is_none() => {
                Err("this machine has not joined a cluster: give the address, token and ca-hash".into())
            }
            _ if has_ca || request.certificate_key.is_some() => Ok(Self::JoinedControlPlane),
            _ => Ok(Self::Worker),
        }
    }
}

/// Whether the cluster exists. One in memory ends with its process.
fn is_founded(MachineConfig { control_plane, data_dir, .. }: &MachineConfig) -> bool {
    data_dir.join("pki").exists()
        && (control_plane.store != Store::Memory || state_dir::holder(data_dir).is_some())
}

fn check_node(machine: &MachineConfig) -> Result<(), Failure> {
    let kubelet = machine.roles.kubelet()?.document()?;
    let applied = machine.cluster.apply_to_kubelet(&kubelet, &mut kube_node::Config::default());
    applied.map_err(|error| format!("the kubelet's configuration: {error}"))?;
    machine.roles.proxy()?;
    s3::check(&machine.maintenance)?;
    machine.node.images.credential_providers()?;
    if machine.runtime() == Runtime::Embedded {
        machine.node.images.check(&machine.data_dir)?;
        machine.node.cni.check()?;
    }
    Ok(())
}

async fn check_control_plane(mut machine: MachineConfig) -> Result<(), Failure> {
    store::check(&machine)?;
    if let Store::Etcd(urls) = &machine.control_plane.store {
        machine.control_plane.etcd.check(urls)?;
    }
    // The trial API server must neither create the audit log, nor need the encryption keys that a start writes.
    for argument in &mut machine.roles.kube_apiserver_arg {
        if name(argument) == "audit-log-path" {
            *argument = "--audit-log-path=-".to_owned();
        }
    }
    machine.control_plane.store = Store::Memory;
    machine.check_options().await
}
