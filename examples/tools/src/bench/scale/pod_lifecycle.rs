//! The requests that a simulated node sends for a pod.

use bytes::Bytes;
use http::Method;
use serde_json::json;

use super::NodeLoad;
use super::client::SimulatedClient;
use super::objects::ContainerState::{self, Completed, Creating, Running};
use super::objects::{self, PartialObject};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodRequest {
    Token,
    /// Reads the pod, as a kubelet does before each status update.
    Get,
    Status(ContainerState),
    /// Sends an Event with this reason.
    Event(&'static str),
    Delete,
}

impl PodRequest {
    /// Returns the response, or `None` if a write was refused.
    pub(super) async fn send(self, client: &SimulatedClient, pod: &PartialObject, ip: &str) -> Option<Bytes> {
        let namespace = format!("/api/v1/namespaces/{}", pod.metadata.namespace);
        let path = format!("{namespace}/pods/{}", pod.metadata.name);

        let (method, path, body) = match self {
            Self::Get => return Some(client.send_with_retry(&Method::GET, &path, Bytes::new()).await.body),
            Self::Token => (
                Method::POST,
                format!("{namespace}/serviceaccounts/default/token"),
                objects::token_request(pod),
            ),
            Self::Status(state) => {
                (Method::PATCH, format!("{path}/status"), objects::pod_status(pod, state, ip))
            }
            Self::Event(reason) => (Method::POST, format!("{namespace}/events"), objects::event(pod, reason)),
            Self::Delete => {
                let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0,
                    "preconditions": {"uid": pod.metadata.uid}});
                (Method::DELETE, path, options)
            }
        };
        client.write(method, &path, &body).await
    }
}

/// Returns the requests that bring a pod to its desired state. `is_new` says that the node has not written its
/// status since the node started.
pub(super) fn requests(load: NodeLoad, pod: &PartialObject, is_new: bool) -> Vec<PodRequest> {
    use PodRequest::{Delete, Event, Get, Status, Token};
    let is_job = pod.metadata.labels.wave == "job";
    let target = Status(if is_job { Completed } else { Running });
    if pod.metadata.deletion_timestamp.is_some() {
        return match load {
            NodeLoad::Kubelet if !pod.has_succeeded() => {
                vec![Event("Killing"), Get, Status(Completed), Delete]
            }
            _ => vec![Delete],
        };
    }
    match load {
        _ if pod.is_ready() || pod.has_succeeded() => Vec::new(),
        NodeLoad::Light if is_new => vec![Token, target, Event("Started")],
        NodeLoad::Light => vec![target],
        NodeLoad::Kubelet if !is_new => vec![Get, target],
        NodeLoad::Kubelet if pod.status.phase == "Running" => vec![Token, Get, target],
        NodeLoad::Kubelet => {
            let mut all = vec![Get, Status(Creating), Token];
            all.extend(["Pulled", "Created", "Started"].map(Event));
            all.extend([Get, Status(Running)]);
            all.extend(is_job.then_some([Get, target]).into_iter().flatten());
            all
        }
    }
}
