//! Builds the Node object and its status. Does no I/O.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{
        ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeSpec,
        NodeStatus, NodeSystemInfo,
    },
    apimachinery::pkg::api::resource::Quantity,
};
use kube::api::ObjectMeta;
use serde_json::{Map, Value, json};

use super::machine::MachineInfo;
use crate::{
    config::{Capacity, Config, MemoryEnforcement},
    pod::status::api_time,
    resources::devices::DeviceCount,
    seam::{ImageStatus, RuntimeInfo},
};

/// The newest minor version of Kubernetes whose kubelet this crate implements.
pub(super) const NEWEST_MINOR: u32 = 37;
/// The reason of a Node's `DiskPressure` condition while local volumes fill its disk. The message names them. The
/// status is `True` only if they have left no room for new pods.
pub const VOLUMES_FILL_DISK: &str = "VolumesFillDisk";

/// The maximum number of images listed in the Node status.
const MAX_IMAGES: usize = 50;
const MAX_NAMES_PER_IMAGE: usize = 5;

/// The features that this kubelet declares to the scheduler and the API server, sorted.
const DECLARED_FEATURES: [&str; 4] = [
    "ExtendWebSocketsToKubelet",
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// Returns the host architecture under its Go and Kubernetes name.
fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

/// Returns the node's labels: the configured ones plus the well-known defaults.
pub(crate) fn labels(config: &Config) -> BTreeMap<String, String> {
    let mut labels = config.labels.clone();
    let own = [
        ("kubernetes.io/hostname", config.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch()),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch()),
    ];
    for (key, value) in own {
        labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    labels
}

fn resource_list(config: &Config, amounts: Capacity) -> BTreeMap<String, Quantity> {
    let Capacity { cpu_millis, memory_bytes, disk_bytes } = amounts;
    let cpu = if cpu_millis % 1000 == 0 { (cpu_millis / 1000).to_string() } else { format!("{cpu_millis}m") };
    let list = [
        ("cpu", cpu),
        ("memory", format!("{}Ki", memory_bytes / 1024)),
        ("ephemeral-storage", format!("{}Ki", disk_bytes / 1024)),
        ("hugepages-2Mi", "0".to_owned()),
        ("pods", config.max_pods.to_string()),
    ];
    list.into_iter().map(|(name, amount)| (name.to_owned(), Quantity(amount))).collect()
}

/// Returns the node's allocatable resources as an API resource list.
pub(crate) fn allocatable(
    config: &Config,
    capacity: Capacity,
    enforcement: MemoryEnforcement,
) -> BTreeMap<String, Quantity> {
    resource_list(config, config.allocatable(capacity, enforcement))
}

/// Builds a patch that makes the extended resources in `allocatable` match those in `capacity`, or returns
/// `None` if they already match. Resources in `device_resources` are skipped, because device plugins manage
/// them.
pub(crate) fn extended_resources_patch(
    status: &NodeStatus,
    device_resources: &DeviceCounts,
) -> Option<Value> {
    let empty = BTreeMap::new();
    let capacity = status.capacity.as_ref().unwrap_or(&empty);
    let allocatable = status.allocatable.as_ref().unwrap_or(&empty);
    let is_synced = |name: &str| is_extended(name) && !device_resources.contains_key(name);

    let mut changes = Map::new();
    for (name, amount) in capacity {
        if is_synced(name) && allocatable.get(name) != Some(amount) {
            changes.insert(name.clone(), json!(amount));
        }
    }
    for name in allocatable.keys() {
        if is_synced(name) && !capacity.contains_key(name) {
            changes.insert(name.clone(), Value::Null);
        }
    }

    if changes.is_empty() {
        return None;
    }
    Some(json!({"status": {"allocatable": changes}}))
}

/// Returns whether a resource is an extended resource, which has a domain outside `kubernetes.io`.
fn is_extended(resource: &str) -> bool {
    resource
        .split_once('/')
        .is_some_and(|(domain, _)| domain != "kubernetes.io" && !domain.ends_with(".kubernetes.io"))
}

/// The total and healthy device counts of each device plugin resource.
pub(crate) type DeviceCounts = BTreeMap<String, DeviceCount>;

/// The runtime state, images, pressure conditions and volumes in use that are collected for each Node status
/// update.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStatusInputs {
    pub(crate) runtime: RuntimeInfo,
    pub(crate) images: Vec<ImageStatus>,
    pub(crate) memory_pressure: bool,
    pub(crate) disk_pressure: bool,
    pub(crate) pid_pressure: bool,
    /// Names the local volumes that fill the disk, if there are any.
    pub(crate) volume_shortage: Option<String>,
    /// The volumes that must stay attached, or `None` if they cannot be listed at the moment.
    pub(crate) volumes_in_use: Option<Vec<String>>,
    pub(crate) devices: DeviceCounts,
    /// Whether the node is shutting down.
    pub(crate) shutting_down: bool,
}

impl NodeStatusInputs {
    pub(crate) fn is_ready(&self) -> bool {
        self.runtime.ready && self.runtime.network_ready && !self.shutting_down
    }
}

/// Builds the initial Node object for registration.
pub(crate) fn initial_node(config: &Config) -> Node {
    Node {
        metadata: ObjectMeta {
            name: Some(config.node_name.clone()),
            labels: Some(labels(config)),
            annotations: Some(BTreeMap::from([(
                "volumes.kubernetes.io/controller-managed-attach-detach".to_owned(),
                "true".to_owned(),
            )])),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            taints: if config.taints.is_empty() { None } else { Some(config.taints.clone()) },
            provider_id: config.provider_id.clone(),
            ..NodeSpec::default()
        }),
        status: None,
    }
}

/// Builds the Node status. Unchanged conditions keep their transition times from `old`.
pub(crate) fn status(
    config: &Config,
    machine: &MachineInfo,
    inputs: &NodeStatusInputs,
    old: &NodeStatus,
    now: Timestamp,
) -> NodeStatus {
    let amounts = config.capacity.unwrap_or(machine.capacity);
    let mut capacity = resource_list(config, amounts);
    let mut allocatable = allocatable(config, amounts, machine.memory_enforcement);
    for (name, DeviceCount { total, healthy }) in &inputs.devices {
        capacity.insert(name.clone(), Quantity(total.to_string()));
        allocatable.insert(name.clone(), Quantity(healthy.to_string()));
    }

    let kubelet_endpoint = match config.kubelet_port {
        0 => None,
        port => Some(DaemonEndpoint { port: port.into() }),
    };

    let runtime = &inputs.runtime;
    NodeStatus {
        addresses: Some(addresses(config)),
        capacity: Some(capacity),
        allocatable: Some(allocatable),
        conditions: Some(conditions(inputs, old, now)),
        daemon_endpoints: Some(NodeDaemonEndpoints { kubelet_endpoint }),
        declared_features: Some(DECLARED_FEATURES.map(str::to_owned).into()),
        images: Some(images(&inputs.images)),
        node_info: Some(NodeSystemInfo {
            architecture: arch().to_owned(),
            boot_id: machine.boot_id.clone(),
            container_runtime_version: format!("{}://{}", runtime.name, runtime.version),
            kernel_version: machine.kernel.clone(),
            kubelet_version: config.version.clone().unwrap_or_else(newest_version),
            kube_proxy_version: String::new(),
            machine_id: machine.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: machine.os_image.clone(),
            system_uuid: machine.system_uuid.clone(),
            ..NodeSystemInfo::default()
        }),
        volumes_in_use: volumes_in_use(inputs, old),
        ..NodeStatus::default()
    }
}

/// Returns `volumesInUse`, keeping the old value if the volumes cannot be listed. An empty list is reported
/// only if the field was set before.
fn volumes_in_use(inputs: &NodeStatusInputs, old: &NodeStatus) -> Option<Vec<String>> {
    match &inputs.volumes_in_use {
        None => old.volumes_in_use.clone(),
        Some(found) if found.is_empty() && old.volumes_in_use.is_none() => None,
        Some(found) => Some(found.clone()),
    }
}

fn addresses(config: &Config) -> Vec<NodeAddress> {
    let ips = config
        .node_ips
        .iter()
        .map(|ip: &IpAddr| NodeAddress { address: ip.to_string(), type_: "InternalIP".to_owned() });
    let name = NodeAddress { address: config.node_name.clone(), type_: "Hostname".to_owned() };
    ips.chain([name]).collect()
}

fn images(list: &[ImageStatus]) -> Vec<ContainerImage> {
    let mut list: Vec<&ImageStatus> = list.iter().collect();
    list.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.id.cmp(&b.id)));
    list.into_iter().take(MAX_IMAGES).map(container_image).collect()
}

fn container_image(image: &ImageStatus) -> ContainerImage {
    let names = image.repo_digests.iter().chain(&image.repo_tags).take(MAX_NAMES_PER_IMAGE);
    ContainerImage { names: Some(names.cloned().collect()), size_bytes: i64::try_from(image.size).ok() }
}

/// The Node condition types that the kubelet owns.
pub(crate) const KUBELET_CONDITIONS: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];

/// The status of each kubelet-owned Node condition, by type.
pub(crate) type NodeConditionStatuses = BTreeMap<String, String>;

pub(crate) fn kubelet_conditions(status: &NodeStatus) -> NodeConditionStatuses {
    let own =
        status.conditions.iter().flatten().filter(|item| KUBELET_CONDITIONS.contains(&item.type_.as_str()));
    own.map(|item| (item.type_.clone(), item.status.clone())).collect()
}

/// Returns the kubelet's conditions, followed by those that other components have set in `old`.
fn conditions(inputs: &NodeStatusInputs, old: &NodeStatus, now: Timestamp) -> Vec<NodeCondition> {
    let previous = old.conditions.as_deref().unwrap_or_default();
    let mut conditions = vec![
        memory_condition(inputs),
        disk_condition(inputs),
        pid_condition(inputs),
        ready_condition(inputs),
    ];

    for condition in &mut conditions {
        let unchanged =
            previous.iter().find(|old| old.type_ == condition.type_ && old.status == condition.status);
        let since = unchanged.and_then(|old| old.last_transition_time.clone());
        condition.last_transition_time = Some(since.unwrap_or_else(|| api_time(now)));
        condition.last_heartbeat_time = Some(api_time(now));
    }

    let others = previous.iter().filter(|old| !KUBELET_CONDITIONS.contains(&old.type_.as_str()));
    conditions.extend(others.cloned());
    conditions
}

fn memory_condition(inputs: &NodeStatusInputs) -> NodeCondition {
    let (reason, message) = if inputs.memory_pressure {
        ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available")
    } else {
        ("KubeletHasSufficientMemory", "kubelet has sufficient memory available")
    };
    condition("MemoryPressure", inputs.memory_pressure, reason, message)
}

fn disk_condition(inputs: &NodeStatusInputs) -> NodeCondition {
    let (reason, message) = match &inputs.volume_shortage {
        Some(volumes) => (VOLUMES_FILL_DISK, volumes.as_str()),
        None if inputs.disk_pressure => ("KubeletHasDiskPressure", "kubelet has disk pressure"),
        None => ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    };
    condition("DiskPressure", inputs.disk_pressure, reason, message)
}

fn pid_condition(inputs: &NodeStatusInputs) -> NodeCondition {
    let (reason, message) = if inputs.pid_pressure {
        ("KubeletHasInsufficientPID", "kubelet has insufficient PID available")
    } else {
        ("KubeletHasSufficientPID", "kubelet has sufficient PID available")
    };
    condition("PIDPressure", inputs.pid_pressure, reason, message)
}

fn ready_condition(inputs: &NodeStatusInputs) -> NodeCondition {
    let runtime = &inputs.runtime;
    let mut problems = Vec::new();
    if !runtime.ready {
        problems.push(format!(
            "container runtime not ready: RuntimeReady=false reason:{} message:{}",
            runtime.reason, runtime.message
        ));
    } else if !runtime.network_ready {
        problems.push(network_error(runtime));
    }
    if inputs.shutting_down {
        problems.push("node is shutting down".to_owned());
    }

    let (reason, message) = match problems.as_slice() {
        [] => ("KubeletReady", "kubelet is posting ready status".to_owned()),
        [problem] => ("KubeletNotReady", problem.clone()),
        several => ("KubeletNotReady", format!("[{}]", several.join(", "))),
    };
    condition("Ready", problems.is_empty(), reason, &message)
}

/// Describes why the runtime's network is not ready.
pub(crate) fn network_error(runtime: &RuntimeInfo) -> String {
    let RuntimeInfo { reason, message, .. } = runtime;
    format!("container runtime network not ready: NetworkReady=false reason:{reason} message:{message}")
}

/// Builds a condition without its timestamps.
fn condition(kind: &str, is_active: bool, reason: &str, message: &str) -> NodeCondition {
    let status = if is_active { "True" } else { "False" };
    NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        ..NodeCondition::default()
    }
}

/// Returns the Node status without its conditions' heartbeat times, so that two statuses can be compared.
pub(crate) fn without_heartbeats(status: &NodeStatus) -> NodeStatus {
    let mut status = status.clone();
    for condition in status.conditions.iter_mut().flatten() {
        condition.last_heartbeat_time = None;
    }
    status
}

pub(super) fn newest_version() -> String {
    format!("v1.{NEWEST_MINOR}.0")
}
