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
    seam::{ImageStatus, RuntimeInfo},
};

/// The newest minor version of Kubernetes whose kubelet this crate implements.
pub(super) const NEWEST_MINOR: u32 = 37;
/// The reason of a Node's `DiskPressure` condition while local volumes fill its disk. The message names them. The
/// status is `True` only if they have left no room for new pods.
pub const VOLUMES_FILL_DISK: &str = "VolumesFillDisk";

/// The maximum number of images listed in the Node status.
const MAX_IMAGES: usize = 50;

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

fn resource_list(config: &Config, c: Capacity) -> BTreeMap<String, Quantity> {
    let cpu = if c.cpu_millis % 1000 == 0 {
        (c.cpu_millis / 1000).to_string()
    } else {
        format!("{}m", c.cpu_millis)
    };
    let list = [
        ("cpu", cpu),
        ("memory", format!("{}Ki", c.memory_bytes / 1024)),
        ("ephemeral-storage", format!("{}Ki", c.disk_bytes / 1024)),
        ("hugepages-2Mi", "0".to_owned()),
        ("pods", config.max_pods.to_string()),
    ];
    list.into_iter().map(|(k, v)| (k.to_owned(), Quantity(v))).collect()
}

/// Returns the node's allocatable resources as an API resource list.
pub(crate) fn allocatable(
    config: &Config,
    c: Capacity,
    enforcement: MemoryEnforcement,
) -> BTreeMap<String, Quantity> {
    resource_list(config, config.allocatable(c, enforcement))
}

/// Builds a patch that makes the extended resources in `allocatable` match those in `capacity`, or returns
/// `None` if they already match. Resources in `device_resources` are skipped, because device plugins manage
/// them.
pub(crate) fn extended_resources_patch(
    status: &NodeStatus,
    device_resources: &DeviceCounts,
) -> Option<Value> {
    let none = BTreeMap::new();
    let also_none = BTreeMap::new();
    let capacity = status.capacity.as_ref().unwrap_or(&none);
    let allocatable = status.allocatable.as_ref().unwrap_or(&also_none);
    let new = capacity.iter().filter(|(name, amount)| allocatable.get(*name) != Some(*amount));
    let gone = allocatable.keys().filter(|name| !capacity.contains_key(*name));
    let changes = new.map(|(name, amount)| (name, json!(amount))).chain(gone.map(|name| (name, Value::Null)));
    let changes: Map<_, _> = changes
        .filter(|(name, _)| is_extended(name) && !device_resources.contains_key(*name))
        .map(|(name, amount)| (name.clone(), amount))
        .collect();
    (!changes.is_empty()).then(|| json!({"status": {"allocatable": changes}}))
}

/// Returns whether a resource is an extended resource, which has a domain outside `kubernetes.io`.
fn is_extended(resource: &str) -> bool {
    resource
        .split_once('/')
        .is_some_and(|(domain, _)| domain != "kubernetes.io" && !domain.ends_with(".kubernetes.io"))
}

/// The total and healthy device counts of each device plugin resource.
pub(crate) type DeviceCounts = BTreeMap<String, [usize; 2]>;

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
            taints: (!config.taints.is_empty()).then(|| config.taints.clone()),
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
    let capacity = config.capacity.unwrap_or(machine.capacity);
    let runtime = &inputs.runtime;
    NodeStatus {
        addresses: Some(addresses(config)),
        capacity: Some(with_devices(resource_list(config, capacity), inputs, 0)),
        allocatable: Some(with_devices(allocatable(config, capacity, machine.memory_enforcement), inputs, 1)),
        conditions: Some(conditions(inputs, old, now)),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: (config.kubelet_port != 0)
                .then(|| DaemonEndpoint { port: i32::from(config.kubelet_port) }),
        }),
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

fn with_devices(
    mut amounts: BTreeMap<String, Quantity>,
    inputs: &NodeStatusInputs,
    index: usize,
) -> BTreeMap<String, Quantity> {
    let devices = inputs.devices.iter();
    amounts.extend(devices.map(|(name, amounts)| (name.clone(), Quantity(amounts[index].to_string()))));
    amounts
}

/// Returns `volumesInUse`, keeping the old value if the volumes cannot be listed. An empty list is reported
/// only if the field was set before.
fn volumes_in_use(inputs: &NodeStatusInputs, old: &NodeStatus) -> Option<Vec<String>> {
    let Some(found) = &inputs.volumes_in_use else { return old.volumes_in_use.clone() };
    (!found.is_empty() || old.volumes_in_use.is_some()).then(|| found.clone())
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
    let names = |i: &ImageStatus| i.repo_digests.iter().chain(&i.repo_tags).take(5).cloned().collect();
    let largest = list.into_iter().take(MAX_IMAGES);
    largest
        .map(|i| ContainerImage { names: Some(names(i)), size_bytes: i64::try_from(i.size).ok() })
        .collect()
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

/// A pressure condition's type, whether it is active, and its reason and message when inactive and when active.
type PressureCondition = (&'static str, bool, [&'static str; 2], [&'static str; 2]);

fn conditions(inputs: &NodeStatusInputs, old: &NodeStatus, now: Timestamp) -> Vec<NodeCondition> {
    let pressures: [PressureCondition; 3] = [
        (
            "MemoryPressure",
            inputs.memory_pressure,
            ["KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
            ["KubeletHasInsufficientMemory", "kubelet has insufficient memory available"],
        ),
        (
            "DiskPressure",
            inputs.disk_pressure,
            ["KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
            ["KubeletHasDiskPressure", "kubelet has disk pressure"],
        ),
        (
            "PIDPressure",
            inputs.pid_pressure,
            ["KubeletHasSufficientPID", "kubelet has sufficient PID available"],
            ["KubeletHasInsufficientPID", "kubelet has insufficient PID available"],
        ),
    ];
    let mut conditions: Vec<NodeCondition> = pressures
        .into_iter()
        .map(|(kind, is_active, no, yes)| {
            let [reason, message] = if is_active { yes } else { no };
            match &inputs.volume_shortage {
                Some(volumes) if kind == "DiskPressure" => {
                    condition(kind, is_active, VOLUMES_FILL_DISK, volumes.clone(), old, now)
                }
                _ => condition(kind, is_active, reason, message.to_owned(), old, now),
            }
        })
        .collect();
    let (ready, reason, message) = readiness(inputs);
    conditions.push(condition("Ready", ready, reason, message, old, now));
    let others =
        old.conditions.iter().flatten().filter(|c| !conditions.iter().any(|n| n.type_ == c.type_)).cloned();
    let others: Vec<_> = others.collect();
    conditions.extend(others);
    conditions
}

/// Describes why the runtime's network is not ready.
pub(crate) fn network_error(RuntimeInfo { reason, message, .. }: &RuntimeInfo) -> String {
    format!("container runtime network not ready: NetworkReady=false reason:{reason} message:{message}")
}

fn readiness(inputs: &NodeStatusInputs) -> (bool, &'static str, String) {
    let runtime = &inputs.runtime;
    let detail = format!("reason:{} message:{}", runtime.reason, runtime.message);
    let runtime_error = match (runtime.ready, runtime.network_ready) {
        (true, true) => None,
        (true, false) => Some(network_error(runtime)),
        (false, _) => Some(format!("container runtime not ready: RuntimeReady=false {detail}")),
    };
    let shutdown_error = inputs.shutting_down.then(|| "node is shutting down".to_owned());
    let message = match (runtime_error, shutdown_error) {
        (None, None) => return (true, "KubeletReady", "kubelet is posting ready status".to_owned()),
        (Some(runtime_error), Some(shutdown_error)) => format!("[{runtime_error}, {shutdown_error}]"),
        (one, other) => one.or(other).unwrap_or_default(),
    };
    (false, "KubeletNotReady", message)
}

fn condition(
    kind: &str,
    is_active: bool,
    reason: &str,
    message: String,
    old: &NodeStatus,
    now: Timestamp,
) -> NodeCondition {
    let status = if is_active { "True" } else { "False" };
    let before = old.conditions.iter().flatten().find(|c| c.type_ == kind && c.status == status);
    NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_heartbeat_time: Some(api_time(now)),
        last_transition_time: before
            .and_then(|c| c.last_transition_time.clone())
            .or_else(|| Some(api_time(now))),
    }
}

/// Returns the Node status without its conditions' heartbeat times, so that two statuses can be compared.
pub(crate) fn without_heartbeats(status: &NodeStatus) -> NodeStatus {
    let mut status = status.clone();
    status.conditions.iter_mut().flatten().for_each(|c| c.last_heartbeat_time = None);
    status
}

pub(super) fn newest_version() -> String {
    format!("v1.{NEWEST_MINOR}.0")
}
