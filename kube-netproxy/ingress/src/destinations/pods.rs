//! Watches pods, to tell whose pod an endpoint names if its slice may be hand-written.
//!
//! Few clusters have such endpoints, so the watch runs only while there are some.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Informer, ReadError, Source, decode};
use parking_lot::RwLock;
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::policy::NetworkPolicyTargetPods;

const BY_IP: &str = "ip";
/// How long a route rebuild waits for the first list. Until that arrives, no pod is known.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// A cache of pods, indexed by IP address.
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

    /// Whether an address is known to belong to a pod outside `namespace`.
    pub(super) fn is_foreign(&self, namespace: &str, ip: IpAddr) -> bool {
        let pods = self.get(ip);
        !pods.is_empty() && pods.iter().all(|pod| pod.metadata.namespace.as_deref() != Some(namespace))
    }

    pub(super) fn awaits_list(&self, ip: IpAddr) -> bool {
        self.is_tracked(ip) && !self.informer.is_synced()
    }

    pub(super) fn notify_on_change(&self, changed: Arc<Notify>) {
        let tracked = self.tracked.clone();
        self.informer.on_change(move |change| {
            let versions = change.old.as_ref().zip(change.new.as_ref());
            let differs =
                versions.is_none_or(|(old, new)| old.labels() != new.labels() || old.status != new.status);
            let mut ips = change.old.iter().chain(&change.new).flat_map(|pod| pod_ips(pod));
            if differs && ips.any(|ip| tracked.read().contains(&ip)) {
                changed.notify_one();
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
        let source =
            Source::all::<Pod>(client.clone(), 14).fields("status.phase!=Succeeded,status.phase!=Failed");
        let informer = pods.informer.clone();
        let task = tokio::spawn(async move { informer.follow(source, decode_labels_and_ips).await });
        let watch = Self { pods, _task: AbortOnDropHandle::new(task) };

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

fn pod_ips(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    let entries = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    entries.filter_map(|entry| entry.ip.parse().ok())
}

fn decode_labels_and_ips(text: &RawValue) -> Result<Pod, ReadError> {
    let Pod { metadata, spec, status } = decode(text)?;
    let uses_host_network = spec.is_some_and(|spec| spec.host_network == Some(true));
    let pod_ips = status.filter(|_| !uses_host_network).and_then(|status| status.pod_ips);
    Ok(Pod {
        metadata: ObjectMeta { annotations: None, managed_fields: None, owner_references: None, ..metadata },
        spec: None,
        status: Some(PodStatus { pod_ips, ..PodStatus::default() }),
    })
}
