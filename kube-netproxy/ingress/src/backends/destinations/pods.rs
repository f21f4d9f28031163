//! Watches pods, to tell whose pod an endpoint names if its slice may be hand-written.
//!
//! Few clusters have such endpoints, so the watch runs only while there are some.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Informer, ReadError, Source, decode};
use parking_lot::RwLock;
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::address::is_local;
use super::policy::NetworkPolicyTargetPods;

const BY_IP: &str = "ip";
const BY_HOST_PORT: &str = "host port";
/// How long a route rebuild waits for the first list. Until that arrives, no pod is known.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The seed for the jitter of the watch's backoff. Its value is arbitrary.
const POD_SEED: u64 = 14;

/// A cache of pods, indexed by IP address and by host port.
#[derive(Debug, Clone)]
pub(crate) struct PodsByIp {
    pub(super) informer: Informer<Pod>,
    /// Only these addresses can be looked up, so that changes of other pods need no route rebuild.
    tracked: Arc<RwLock<HashSet<IpAddr>>>,
}

impl Default for PodsByIp {
    fn default() -> Self {
        let informer = Informer::<Pod>::default();
        informer.index(BY_IP, |pod| pod_ips(pod).map(|ip| ip.to_string()).collect());
        informer.index(BY_HOST_PORT, |pod| {
            host_ports(pod).filter_map(|port| port.host_port).map(|port| port.to_string()).collect()
        });
        Self { informer, tracked: Arc::default() }
    }
}

impl PodsByIp {
    pub(crate) fn track(&self, ips: HashSet<IpAddr>) {
        *self.tracked.write() = ips;
    }

    pub(super) fn get(&self, ip: IpAddr) -> Vec<Arc<Pod>> {
        if self.is_tracked(ip) { self.informer.by_index(BY_IP, &ip.to_string()) } else { Vec::new() }
    }

    /// Returns the pods that have this port on the node with this address.
    pub(super) fn with_host_port(&self, address: SocketAddr) -> Vec<Arc<Pod>> {
        let ip = address.ip();
        if !self.is_tracked(ip) {
            return Vec::new();
        }

        // A host port answers at all addresses of its node.
        let mut pods = self.informer.by_index(BY_HOST_PORT, &address.port().to_string());
        pods.retain(|pod| host_ips(pod).any(|host| host == ip || (is_local(host) && is_local(ip))));
        pods
    }

    /// Whether an address is known to belong to a pod outside `namespace`.
    pub(super) fn is_foreign(&self, namespace: &str, ip: IpAddr) -> bool {
        let pods = self.get(ip);
        !pods.is_empty() && pods.iter().all(|pod| pod.metadata.namespace.as_deref() != Some(namespace))
    }

    /// Whether the owner of an address is needed, but the first list of pods has not arrived yet.
    pub(super) fn awaits_list(&self, ip: IpAddr) -> bool {
        self.is_tracked(ip) && !self.informer.is_synced()
    }

    /// Notifies `changed` when a pod changes that has a tracked address or a host port.
    pub(super) fn notify_on_change(&self, changed: Arc<Notify>) {
        let tracked = self.tracked.clone();
        self.informer.on_change(move |change| {
            // A cached status has only addresses. Those and the labels are all that an update can change for a check.
            if let Some(old) = &change.old
                && let Some(new) = &change.new
                && old.labels() == new.labels()
                && old.status == new.status
            {
                return;
            }
            for pod in change.old.iter().chain(&change.new) {
                if host_ports(pod).next().is_some() || pod_ips(pod).any(|ip| tracked.read().contains(&ip)) {
                    changed.notify_one();
                    return;
                }
            }
        });
    }

    fn is_tracked(&self, ip: IpAddr) -> bool {
        self.tracked.read().contains(&ip)
    }
}

/// Keeps a [`PodsByIp`] up to date until it is dropped.
pub(crate) struct PodWatch {
    pub(crate) pods: PodsByIp,
    _task: AbortOnDropHandle<()>,
}

impl PodWatch {
    pub(crate) async fn start(client: &Client, changed: Arc<Notify>) -> Self {
        let pods = PodsByIp::default();
        pods.notify_on_change(changed);

        // A finished pod keeps its address in its status while another pod has it.
        let source = Source::all::<Pod>(client.clone(), POD_SEED)
            .fields("status.phase!=Succeeded,status.phase!=Failed");
        let informer = pods.informer.clone();
        let task = tokio::spawn(async move { informer.follow(source, decode_labels_and_addresses).await });
        let watch = Self { pods, _task: AbortOnDropHandle::new(task) };

        // After the timeout, the endpoints in question are refused until the list arrives.
        let _ = tokio::time::timeout(SYNC_TIMEOUT, watch.pods.informer.settled()).await;
        watch
    }
}

pub(super) fn policy_target<'a>(
    pod: &'a Pod,
    address: SocketAddr,
    protocol: &'a str,
) -> NetworkPolicyTargetPods<'a> {
    NetworkPolicyTargetPods {
        namespace: pod.metadata.namespace.as_deref().unwrap_or_default(),
        service: None,
        labels: pod.labels(),
        protocol,
        port: Some(address.port().into()),
        port_name: None,
    }
}

/// Returns the ports of a pod that receive the traffic to one port of its node.
pub(super) fn host_port_targets<'a>(
    pod: &'a Pod,
    host_port: u16,
    protocol: &'a str,
) -> impl Iterator<Item = NetworkPolicyTargetPods<'a>> {
    let ports = host_ports(pod).filter(move |port| {
        port.host_port == Some(host_port.into()) && port.protocol.as_deref().unwrap_or("TCP") == protocol
    });
    ports.map(move |port| NetworkPolicyTargetPods {
        namespace: pod.metadata.namespace.as_deref().unwrap_or_default(),
        service: None,
        labels: pod.labels(),
        protocol,
        port: Some(port.container_port),
        port_name: port.name.as_deref(),
    })
}

fn host_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let specs = pod.spec.iter().filter(|spec| spec.host_network != Some(true));
    let containers = specs.flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    containers.flat_map(|container| container.ports.iter().flatten()).filter(|port| port.host_port > Some(0))
}

fn host_ips(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    let entries = pod.status.iter().flat_map(|status| status.host_ips.iter().flatten());
    entries.filter_map(|entry| entry.ip.parse().ok())
}

fn pod_ips(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    let entries = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    entries.filter_map(|entry| entry.ip.parse().ok())
}

/// Decodes only what the checks need of a pod, which keeps the cache small.
fn decode_labels_and_addresses(text: &RawValue) -> Result<Pod, ReadError> {
    let pod: Pod = decode(text)?;

    let ports: Vec<_> = host_ports(&pod).cloned().collect();
    let mut spec = None;
    if !ports.is_empty() {
        let container = Container { ports: Some(ports), ..Container::default() };
        spec = Some(PodSpec { containers: vec![container], ..PodSpec::default() });
    }

    // The address of a pod in the host's network is its node's.
    let uses_host_network = pod.spec.is_some_and(|spec| spec.host_network == Some(true));
    let status = match pod.status {
        Some(PodStatus { pod_ips, host_ips, .. }) if !uses_host_network => {
            PodStatus { pod_ips, host_ips, ..PodStatus::default() }
        }
        _ => PodStatus::default(),
    };

    let metadata =
        ObjectMeta { annotations: None, managed_fields: None, owner_references: None, ..pod.metadata };
    Ok(Pod { metadata, spec, status: Some(status) })
}
