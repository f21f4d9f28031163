//! The result of scheduling a pod, as observed through the API server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use kube_cluster::Failure;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::harness::{POLL_INTERVAL, RawApiClient, SchedulerHarness};
use super::volumes;

/// The timeout for a scheduler to bind a pod or set its `PodScheduled` condition.
const DECISION_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the events and evictions that follow a scheduling decision.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The observed result of scheduling one pod.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SchedulingOutcome {
    pub(super) node: Option<String>,
    pub(super) nominated: Option<String>,
    /// The node that the pod was bound to after preemption.
    pub(super) node_after_preemption: Option<String>,
    /// The status, reason and message of the `PodScheduled` condition.
    pub(super) condition: [String; 3],
    /// The type, reason, action and note of each Event about the pod.
    pub(super) events: BTreeSet<[String; 4]>,
    /// The volumes and devices assigned to the pod's PVCs and ResourceClaims, by claim name.
    pub(super) claims: BTreeMap<String, String>,
    /// The terminating or deleted pods by `namespace/name`, with the `DisruptionTarget` condition of those
    /// that still exist.
    pub(super) victims: BTreeMap<String, String>,
}

impl SchedulingOutcome {
    /// Waits until the scheduler of `side` has processed a newly created pod, and returns the outcome.
    pub(super) async fn observe(
        side: &SchedulerHarness,
        pod: &Value,
        before: &BTreeSet<String>,
    ) -> Result<Self, Failure> {
        let api = side.api();
        let mut changes = Box::pin(api.watch(pod).await?);
        let start = Instant::now();
        let mut current = pod.clone();
        let gated = pod["spec"]["schedulingGates"].is_array();
        let max_wait = if gated { SETTLE_TIMEOUT / 10 } else { DECISION_TIMEOUT };
        while current["spec"]["nodeName"].is_null() && condition(&current, "PodScheduled").is_null() {
            volumes::bind(api).await?;
            match timeout(POLL_INTERVAL, changes.next()).await {
                Ok(change) => current = change.ok_or("the watch has ended")??,
                Err(_) if start.elapsed() > max_wait && gated => break,
                Err(_) if start.elapsed() > max_wait => {
                    return Ok(Self {
                        condition: [String::new(), String::new(), "(nothing happens)".to_owned()],
                        ..Self::default()
                    });
                }
                Err(_) => {}
            }
        }
        Self::collect(api, &current, before).await
    }

    /// Waits for the events and evictions that follow a scheduling decision, and builds the outcome.
    async fn collect(api: &RawApiClient, pod: &Value, before: &BTreeSet<String>) -> Result<Self, Failure> {
        let scheduled = condition(pod, "PodScheduled");
        let gated = pod["spec"]["schedulingGates"].is_array();
        let nominated = pod["status"]["nominatedNodeName"]
            .as_str()
            .map(str::to_owned)
            .filter(|_| scheduled["status"] == "False");
        let node = pod["spec"]["nodeName"].as_str().map(str::to_owned);
        let start = Instant::now();
        let (mut events, mut victims);
        loop {
            events = pod_events(api, pod).await?;
            victims = list_victims(api, before).await?;
            let is_complete = gated || !events.is_empty() && (nominated.is_none() || !victims.is_empty());
            if is_complete || start.elapsed() > SETTLE_TIMEOUT {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut node_after_preemption = None;
        if nominated.is_some() {
            // More victims may follow, and the preemptor is bound once they are gone.
            let has_terminating_victims = victims.values().any(|state| state != "gone");
            while start.elapsed() < SETTLE_TIMEOUT * if has_terminating_victims { 1 } else { 3 } / 3
                && node_after_preemption.is_none()
            {
                sleep(POLL_INTERVAL).await;
                node_after_preemption = api
                    .get(&path(pod))
                    .await?
                    .and_then(|pod| pod["spec"]["nodeName"].as_str().map(str::to_owned));
            }
            victims = list_victims(api, before).await?;
        }
        let condition = ["status", "reason", "message"].map(|field| text(&scheduled[field]));
        let claims = claim_allocations(api, pod).await?;
        Ok(Self { node, nominated, node_after_preemption, condition, events, claims, victims })
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the API path of a pod.
pub(super) fn path(pod: &Value) -> String {
    let metadata = &pod["metadata"];
    format!("/api/v1/namespaces/{}/pods/{}", text(&metadata["namespace"]), text(&metadata["name"]))
}

fn condition(pod: &Value, kind: &str) -> Value {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.into_iter().flatten().find(|condition| condition["type"] == kind).cloned().unwrap_or_default()
}

/// Returns the `namespace/name` keys of all pods.
pub(super) async fn list_pod_keys(api: &RawApiClient) -> Result<BTreeSet<String>, Failure> {
    Ok(api.list("/api/v1/pods").await?.iter().map(key).collect())
}

fn key(object: &Value) -> String {
    format!("{}/{}", text(&object["metadata"]["namespace"]), text(&object["metadata"]["name"]))
}

/// Returns the terminating pods, and the pods in `before` that have been deleted.
async fn list_victims(
    api: &RawApiClient,
    before: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, Failure> {
    let current_pods = api.list("/api/v1/pods").await?;
    let current_keys: BTreeSet<_> = current_pods.iter().map(key).collect();
    let gone = before.difference(&current_keys).map(|key| (key.clone(), "gone".to_owned()));
    let terminating = current_pods.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_string());
    let disruption_reason = |pod: &Value| {
        let condition = condition(pod, "DisruptionTarget");
        format!("{} {}", text(&condition["reason"]), text(&condition["message"]))
    };
    Ok(gone.chain(terminating.map(|pod| (key(pod), disruption_reason(pod)))).collect())
}

async fn pod_events(api: &RawApiClient, pod: &Value) -> Result<BTreeSet<[String; 4]>, Failure> {
    let path = format!("/apis/events.k8s.io/v1/namespaces/{}/events", text(&pod["metadata"]["namespace"]));
    let events = api.list(&path).await?;
    let matching = events.iter().filter(|event| event["regarding"]["uid"] == pod["metadata"]["uid"]);
    Ok(matching.map(|event| ["type", "reason", "action", "note"].map(|field| text(&event[field]))).collect())
}

/// Returns the volume of each of the pod's PVCs and the device allocation of each of its ResourceClaims.
async fn claim_allocations(api: &RawApiClient, pod: &Value) -> Result<BTreeMap<String, String>, Failure> {
    let namespace = text(&pod["metadata"]["namespace"]);
    let mut allocations = BTreeMap::new();
    for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
        let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
        if let Some(claim) = api.get(&path).await? {
            let selected = &claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"];
            allocations.insert(name.to_owned(), format!("{} for {selected}", claim["spec"]["volumeName"]));
        }
    }
    for claim in pod["spec"]["resourceClaims"].as_array().into_iter().flatten() {
        let Some(name) = claim["resourceClaimName"].as_str() else { continue };
        let path = format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims/{name}");
        if let Some(claim) = api.get(&path).await? {
            let mut allocation = claim["status"]["allocation"].clone();
            allocation["allocationTimestamp"].take();
            let users = claim["status"]["reservedFor"].as_array().map_or(0, Vec::len);
            allocations.insert(format!("devices of {name}"), json!([allocation, users]).to_string());
        }
    }
    Ok(allocations)
}
