//! Watches pods, to tell whose pod a manually managed endpoint names if no Service selects that pod.
//!
//! Few clusters have such endpoints, so the watch runs only while there are some.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Informer, ReadError, Source, decode};
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::policy::NetworkPolicyTargetPods;

const BY_IP: &str = "ip";
/// How long a route rebuild waits for the first list. Until that arrives, no pod is known.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// A cache of pods, indexed by IP address.
#[derive(Debug, Clone)]
pub(crate) struct PodsByIp(pub(super) Informer<Pod>);

impl Default for PodsByIp {
    fn default() -> Self {
        let informer = Informer::<Pod>::default();
        informer.index(BY_IP, |pod| {
            let ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
            ips.filter_map(|entry| Some(entry.ip.parse::<IpAddr>().ok()?.to_string())).collect()
        });
        Self(informer)
    }
}

impl PodsByIp {
    pub(super) fn get(&self, ip: IpAddr) -> Vec<Arc<Pod>> {
        self.0.by_index(BY_IP, &ip.to_string())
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
        pods.0.on_change(move |change| {
            let versions = change.old.as_ref().zip(change.new.as_ref());
            if versions.is_none_or(|(old, new)| old.labels() != new.labels() || old.status != new.status) {
                changed.notify_one();
            }
        });

        // A finished pod keeps its address in its status while another pod has it.
        let source =
            Source::all::<Pod>(client.clone(), 14).fields("status.phase!=Succeeded,status.phase!=Failed");
        let informer = pods.0.clone();
        let task = tokio::spawn(async move { informer.follow(source, decode_labels_and_ips).await });
        let watch = Self { pods, _task: AbortOnDropHandle::new(task) };

        let _ = tokio::time::timeout(SYNC_TIMEOUT, watch.pods.0.settled()).await;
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
