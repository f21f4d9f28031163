//! Calls each kubelet through the API server, on the route that logs, exec and metrics take.

use std::time::Duration;

use futures::future::join_all;
use http::StatusCode;
use jiff::Timestamp;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_programs::reach;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::clocks::ClockOffset;
use crate::components::health::{MachineHealth, Reason, checks, observe};

const MAX_CONCURRENT_PROBES: usize = 64;
/// No probe begins later than this.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(10);
/// A node that is NotReady is a fault already, and is asked only for the cause.
const NOT_READY_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a request to a kubelet through the API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KubeletState {
    /// It has answered.
    Reachable,
    /// The request has failed.
    Unreachable,
    /// No request was sent: the node serves no kubelet API, the API server does not proxy to its address, this
    /// machine is a worker, or the time ran out.
    #[default]
    Unchecked,
}

#[derive(Debug, Default)]
pub(super) struct KubeletProbe {
    pub(super) state: KubeletState,
    pub(super) error: Option<String>,
    /// The machine's current health. Its annotation is stale while the store refuses writes.
    pub(super) health: Option<MachineHealth>,
    pub(super) clock: Option<ClockOffset>,
}

impl KubeletProbe {
    fn failed(error: String) -> Self {
        Self { state: KubeletState::Unreachable, error: Some(error), ..Self::default() }
    }

    fn from_response(response: &http::Response<Vec<u8>>, sent: Timestamp, received: Timestamp) -> Self {
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        // The API server does not proxy to an address such as loopback, which says nothing about the kubelet.
        if response.status() == StatusCode::BAD_REQUEST && body["message"] == "address not allowed" {
            return Self::default();
        }

        // The page is not found after a downgrade, or if the Node has just been deleted.
        if ![StatusCode::OK, StatusCode::NOT_FOUND].contains(&response.status()) {
            let error = match body["message"].as_str() {
                Some(message) => message.to_owned(),
                None => response.status().to_string(),
            };
            return Self::failed(error);
        }

        let time = body["time"].as_str().and_then(|time| time.parse().ok());
        Self {
            state: KubeletState::Reachable,
            error: None,
            health: MachineHealth::parse(response.body()),
            clock: time.map(|time| ClockOffset::measure(sent, time, received)),
        }
    }
}

/// Returns one result for each node, in order.
pub(super) async fn probe_all(client: &Client, nodes: &[DynamicObject]) -> Vec<KubeletProbe> {
    let slots = Semaphore::new(MAX_CONCURRENT_PROBES);
    let probes: Vec<_> = nodes.iter().map(|node| probe(client, node, &slots)).collect();
    join_all(probes).await
}

pub(super) fn is_ready(node: &DynamicObject) -> bool {
    !checks::node(&node.data["status"]).iter().any(|condition| condition.is(Reason::NodeNotReady))
}

pub(super) fn is_simulated(node: &DynamicObject) -> bool {
    runtime_version(node).is_some_and(|runtime| runtime.starts_with("fake://"))
}

/// Returns the node's runtime as `NAME://VERSION`, if its kubelet has reported one.
fn runtime_version(node: &DynamicObject) -> Option<&str> {
    node.data["status"]["nodeInfo"]["containerRuntimeVersion"].as_str()
}

async fn probe(client: &Client, node: &DynamicObject, slots: &Semaphore) -> KubeletProbe {
    let Some(page) = health_page(node) else { return KubeletProbe::default() };
    let Ok(_slot) = timeout(QUEUE_TIMEOUT, slots.acquire()).await else { return KubeletProbe::default() };

    let path = format!("/api/v1/nodes/{}/proxy/{page}", node.name_any());
    let limit = if is_ready(node) { TIMEOUT } else { NOT_READY_TIMEOUT };
    let sent = Timestamp::now();
    match observe::within(limit, observe::fetch(client, &path)).await {
        Ok(response) => KubeletProbe::from_response(&response, sent, Timestamp::now()),
        Err(error) => KubeletProbe::failed(reach::explained(&*error)),
    }
}

/// Returns the path of the kubelet's health endpoint, or `None` for a node without a server: a simulated one, or one
/// with the kubelet port 0.
fn health_page(node: &DynamicObject) -> Option<&'static str> {
    let status = &node.data["status"];
    let port = status["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().unwrap_or(0);
    if port == 0 {
        return None;
    }
    if node.annotations().contains_key(MachineHealth::ANNOTATION) {
        return Some("healthz/machine");
    }

    match runtime_version(node) {
        Some(runtime) if !runtime.starts_with("fake:") => Some("healthz"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::json;
    use tokio::time::{Instant, sleep};

    use super::KubeletState::{Reachable, Unchecked, Unreachable};
    use super::*;

    fn node(name: &str, runtime: &str) -> DynamicObject {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"containerRuntimeVersion": runtime}, "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
    }

    /// A node's name is the status code of its kubelet. Any other kubelet hangs.
    fn client() -> Client {
        let answer = async |request: http::Request<Body>| {
            let code = request.uri().path().split('/').nth(4).unwrap().parse::<u16>();
            let Ok(code) = code else { return std::future::pending().await };
            sleep(Duration::from_millis(50)).await;
            Ok::<_, Infallible>(http::Response::builder().status(code).body(Body::empty()).unwrap())
        };
        Client::new(tower::service_fn(answer), "default")
    }

    #[tokio::test(start_paused = true)]
    async fn status_probes_all_kubelets_but_simulated_ones() {
        let mut nodes = vec![node("200", "cri://1"); 5000];
        nodes.extend(["404", "401", "503", "hangs"].map(|name| node(name, "cri://1")));
        nodes.push(node("hangs", "fake://1"));

        let states = Vec::from_iter(probe_all(&client(), &nodes).await.iter().map(|probe| probe.state));
        assert_eq!(states[4999..], [Reachable, Reachable, Unreachable, Unreachable, Unreachable, Unchecked]);
    }

    #[test]
    fn status_leaves_kubelet_on_loopback_unchecked() {
        for (message, state) in
            [("address not allowed", Unchecked), ("no addresses for hostname", Unreachable)]
        {
            let body = json!({"message": message}).to_string().into_bytes();
            let response = http::Response::builder().status(400).body(body).unwrap();

            let probe = KubeletProbe::from_response(&response, Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH);
            assert_eq!((probe.state, probe.error.is_some()), (state, state == Unreachable));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn status_of_many_hanging_kubelets_is_bounded() {
        let started = Instant::now();
        let probes = probe_all(&client(), &vec![node("hangs", "cri://1"); 5000]).await;
        assert!(started.elapsed() < QUEUE_TIMEOUT + TIMEOUT * 2);
        assert_eq!((probes[0].state, probes[4999].state), (Unreachable, Unchecked));
    }
}
