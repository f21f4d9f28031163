//! The demo application of a first start: a Deployment whose pods respond with their names, behind a Service.

use std::collections::BTreeSet;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, PodStatus, Service};
use kube::api::ListParams;
use kube::{Api, Client};
use kube_cluster_compose::{Failure, objects};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::config::RuntimeKind;

/// The time within which all replicas have to respond.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The name and `app` label of the demo's objects. It is not `demo`, because `kubectl apply` would merge a user's
/// own objects of that name with these.
pub(super) const NAME: &str = "demo-builtin";
/// The replica count of the demo Deployment.
pub(super) const REPLICAS: usize = 3;

#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("the demo's Service has no cluster IP")]
    NoClusterIp,
    #[error("{count} of {} replicas answer at http://{address}/; {reasons}", REPLICAS)]
    NotReady { count: usize, address: String, reasons: String },
}

/// Creates the demo's Deployment and Service unless they exist, and returns the Service's cluster IP.
pub(super) async fn deploy(client: &Client, runtime: &RuntimeKind) -> Result<String, Failure> {
    objects::create(&objects::namespaced::<Deployment>(client, "default"), deployment(runtime)).await?;
    objects::create(&objects::namespaced::<Service>(client, "default"), service()).await?;

    let service = Api::<Service>::namespaced(client.clone(), "default").get(NAME).await?;
    let address = service.spec.and_then(|spec| spec.cluster_ip).ok_or(DemoError::NoClusterIp)?;

    // Bracket an IPv6 address so that it can be the host of a URL.
    Ok(if address.contains(':') { format!("[{address}]") } else { address })
}

fn deployment(runtime: &RuntimeKind) -> Value {
    let mut container = json!({
        "name": "demo", "image": kube_cluster_programs::demo_image::NAME, "imagePullPolicy": "IfNotPresent",
        "ports": [{"containerPort": 8080, "name": "http"}],
    });

    // Containers of the fake runtime would never pass a readiness probe.
    if *runtime != RuntimeKind::Fake {
        // Without a delay, the first probe can precede the listener and record a Warning event.
        container["readinessProbe"] = json!({
            "httpGet": {"path": "/readyz", "port": "http"}, "initialDelaySeconds": 1, "periodSeconds": 1});
    }

    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": NAME},
        "spec": {
            "replicas": REPLICAS,
            "selector": {"matchLabels": {"app": NAME}},
            "template": {"metadata": {"labels": {"app": NAME}}, "spec": {"containers": [container]}},
        },
    })
}

fn service() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": NAME},
        "spec": {"selector": {"app": NAME}, "ports": [{"port": 80, "targetPort": "http"}]},
    })
}

/// Polls the Service until every replica has responded. Calls `on_first_response` after the first response.
///
/// # Errors
/// Fails if not all replicas respond within a minute.
pub(super) async fn poll_all_replicas(
    client: &Client,
    address: &str,
    mut on_first_response: impl FnMut(),
) -> Result<BTreeSet<String>, Failure> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let mut responded = BTreeSet::new();

    while responded.len() < REPLICAS {
        // Requests fail while the pods start. Another host, such as a catch-all gateway, may also respond at this
        // address, so the name in the response is checked.
        if let Ok(Ok(pod)) = timeout(REQUEST_TIMEOUT, fetch_pod_name(address)).await
            && is_demo_pod(client, &pod).await?
        {
            if responded.is_empty() {
                on_first_response();
            }
            responded.insert(pod);
            continue;
        }

        if Instant::now() > deadline {
            let reasons = not_ready_reasons(client).await?;
            let count = responded.len();
            return Err(DemoError::NotReady { count, address: address.to_owned(), reasons }.into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(responded)
}

async fn pods(client: &Client) -> Result<Vec<Pod>, Failure> {
    let pods = Api::<Pod>::namespaced(client.clone(), "default");
    Ok(pods.list(&ListParams::default().labels(&format!("app={NAME}"))).await?.items)
}

async fn is_demo_pod(client: &Client, name: &str) -> Result<bool, Failure> {
    Ok(pods(client).await?.iter().any(|pod| pod.metadata.name.as_deref() == Some(name)))
}

/// Returns the distinct reasons why the demo pods are not ready.
async fn not_ready_reasons(client: &Client) -> Result<String, Failure> {
    let pods = pods(client).await?;
    let reasons: BTreeSet<String> =
        pods.into_iter().map(|pod| not_ready_reason(&pod.status.unwrap_or_default())).collect();
    Ok(reasons.into_iter().collect::<Vec<_>>().join("; "))
}

/// Returns why a pod is not ready: a container's waiting reason, or else the first condition that is `False`.
fn not_ready_reason(status: &PodStatus) -> String {
    let containers = status.container_statuses.items();
    if let Some(waiting) = containers.iter().find_map(|container| container.state.as_ref()?.waiting.as_ref())
    {
        return join_reason(waiting.reason.as_deref(), waiting.message.as_deref());
    }

    if let Some(unmet) = status.conditions.items().iter().find(|condition| condition.status == "False") {
        return join_reason(unmet.reason.as_deref(), unmet.message.as_deref());
    }
    status.phase.clone().unwrap_or_default()
}

fn join_reason(reason: Option<&str>, message: Option<&str>) -> String {
    let parts: Vec<_> = [reason, message].into_iter().flatten().collect();
    parts.join(": ")
}

/// Sends one request on a new connection, because a connection sticks to one pod. Returns the pod's name.
async fn fetch_pod_name(address: &str) -> Result<String, Failure> {
    let stream = TcpStream::connect(format!("{address}:80")).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = http::Request::get("/").header("host", address).body(String::new())?;
    let body = sender.send_request(request).await?.into_body().collect().await?.to_bytes();
    Ok(String::from_utf8_lossy(&body).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demo_shares_no_name_or_label_with_users_demo() {
        let deployment = deployment(&RuntimeKind::Embedded);
        let service = service();
        let labels = &deployment["spec"]["template"]["metadata"]["labels"];

        assert_eq!(&service["spec"]["selector"], labels);
        for value in [&deployment["metadata"]["name"], &service["metadata"]["name"], &labels["app"]] {
            assert_ne!(value.as_str().unwrap(), "demo");
        }
    }

    #[test]
    fn not_ready_reason_reports_waiting_state_or_condition() {
        let not_ready_reason =
            |status: &Value| not_ready_reason(&serde_json::from_value(status.clone()).unwrap());
        let unplaced = json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no nodes"}]);
        assert_eq!(
            not_ready_reason(&json!({"phase": "Pending", "conditions": unplaced})),
            "Unschedulable: no nodes"
        );
        let waiting = json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}});
        let container = json!({"name": "demo", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": waiting});
        assert_eq!(not_ready_reason(&json!({"containerStatuses": [container]})), "ErrImagePull: not found");
        assert_eq!(not_ready_reason(&json!({"phase": "Pending"})), "Pending");
    }
}
