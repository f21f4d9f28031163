//! Requests that something in the cluster answers: the agent of a pod's node (logs, exec, attach, port-forward), a pod, or the node itself.

mod path;
mod proxy;
mod rewrite;
mod target;

use futures::StreamExt;
use http::header::{ACCEPT, CONNECTION, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, Limited};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_storage::body::Body;
use kube_api_storage::request::{Query, RequestInfo, Verb};
use serde_json::Value;

use super::call::{Call, Incoming};
use super::{Inner, answer};
use crate::net::node::{NodeAddress, NodeBody, NodeError, asks_for_upgrade, forward};
use crate::policy::admission::AuditAnnotations;

use super::socket::{self, Socket};
use path::agent_path;

/// Bytes of an agent's explanation that are read at most.
const MAX_REASON: usize = 50_000;

/// Whether a node answers it.
pub(super) fn is_for_node(info: &RequestInfo) -> bool {
    const PARTS: [&str; 4] = ["log", "exec", "attach", "portforward"];
    let reads = info.subresource != "log" || info.verb == Verb::Get;
    if info.subresource == "proxy" && info.group.is_empty() && info.version == "v1" {
        return matches!(info.resource.as_str(), "pods" | "services" | "nodes") && !info.name.is_empty();
    }
    info.is_resource
        && info.group.is_empty()
        && info.resource == "pods"
        && PARTS.contains(&info.subresource.as_str())
        && !info.name.is_empty()
        && reads
}

/// Through a node's agent sessions lead into all of its pods: who opens one needs the right to create, whatever the method of the handshake
/// says, or a right to read measurements would be one to run commands.
pub(super) fn counts_as_session(info: &RequestInfo, parts: &Parts) -> bool {
    info.group.is_empty()
        && (info.resource.as_str(), info.subresource.as_str()) == ("nodes", "proxy")
        && asks_for_upgrade(&parts.headers)
}

impl Inner {
    /// Answers with what the agent says, and with what admission says about that. Logs that are followed end with the server; whatever else is
    /// cut would look complete.
    pub(super) async fn node_request(&self, mut call: Call, body: Incoming) -> Result<Response<Body>> {
        let follows = call.info.subresource == "log" && call.query().flag("follow");
        let known = call.parts.extensions.remove::<AuditAnnotations>();
        let accept = call.parts.headers.get(ACCEPT).cloned();
        let response = self.noted(accept.as_ref(), known, self.session(call, body)).await?;
        Ok(match follows {
            true => response.map(|body| body.until(self.closing.sessions())),
            false => response,
        })
    }

    /// Answers with what the agent says. What asked for an upgrade and got none is the last request of its connection: who passes it on,
    /// here or before this server, may take the connection for a session already.
    async fn session(&self, call: Call, body: Incoming) -> Result<Response<Body>> {
        let asks = asks_for_upgrade(&call.parts.headers);
        let answered = match self.admit_connection(&call).await {
            Ok(()) if call.info.subresource == "proxy" => self.proxy(call, body).await,
            Ok(()) => self.ask_agent(call, body, asks).await,
            Err(error) => Err(error),
        };
        if !asks {
            return answered;
        }
        let mut response = answered.unwrap_or_else(|error| answer::error(&error));
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    async fn ask_agent(&self, call: Call, body: Incoming, upgrade: bool) -> Result<Response<Body>> {
        let Call { info, mut parts, .. } = call;
        let (namespace, name) = (&info.namespace, &info.name);
        let pod = self.registry.lookup("", "pods", namespace, name).await?;
        let pod = pod.ok_or_else(|| Error::NotFound(Target::new("", "pods", name)))?;
        let path = agent_path(&info, &pod, &Query::parse(parts.uri.query().unwrap_or_default()))?;
        let is_log = info.subresource == "log";
        if !is_log && !upgrade {
            return Err(Error::bad_request("Upgrade request required"));
        }
        let socket = (is_log && upgrade).then(|| Socket::take(&mut parts, socket::LOGS)).transpose()?;
        let node_name = text(&pod, "/spec/nodeName");
        if node_name.is_empty() && is_log {
            // Nothing has been said yet.
            return Ok(answer::text(StatusCode::NO_CONTENT, ""));
        }
        if node_name.is_empty() {
            return Err(Error::bad_request(format!("pod {name} does not have a host assigned")));
        }
        let node = self.registry.lookup("", "nodes", "", node_name).await?;
        let node = node.ok_or_else(|| Error::NotFound(Target::new("", "nodes", node_name)))?;
        let connector = self
            .nodes
            .as_deref()
            .ok_or_else(|| Error::Unavailable("this server has no way to reach kubelets".to_owned()))?;
        let request = Request::from_parts(parts, body);
        let agent = address(&node, node_name, &self.registry.config.node_address_types)?;
        let response = forward(connector, &agent, &path, request).await.map_err(refused)?;
        if is_log && !response.status().is_success() {
            return Err(failure(response).await);
        }
        let (parts, body) = response.into_parts();
        let frames = BodyStream::new(body).filter_map(|frame| async move { frame.ok()?.into_data().ok() });
        Ok(match socket {
            Some(socket) => socket.send(frames),
            None => Response::from_parts(parts, Body::stream(frames)),
        })
    }
}

fn refused(error: NodeError) -> Error {
    match error {
        NodeError::Upgrade { .. } => Error::BadRequest(error.to_string()),
        other => Error::Internal(other.to_string()),
    }
}

/// Why there is no log, in the agent's words.
async fn failure(response: Response<NodeBody>) -> Error {
    let status = response.status();
    // What is longer, or breaks off, explains nothing.
    let said = Limited::new(response.into_body(), MAX_REASON).collect().await;
    let said = said.map(|said| String::from_utf8_lossy(&said.to_bytes()).into_owned()).unwrap_or_default();
    match status {
        StatusCode::BAD_REQUEST => Error::BadRequest(said),
        StatusCode::NOT_FOUND => Error::UnknownResource,
        StatusCode::INTERNAL_SERVER_ERROR => Error::Internal(said),
        _ => Error::Internal(format!("the kubelet responded with {status}: {said}")),
    }
}

/// Where the agent of a node listens.
fn address(node: &Value, name: &str, types: &[String]) -> Result<NodeAddress> {
    let addresses = node.at("/status/addresses").and_then(Value::as_array);
    let of_type = |wanted: &String| addresses.into_iter().flatten().find(|a| a["type"] == **wanted);
    let host = types.iter().find_map(of_type).and_then(|a| a["address"].as_str());
    let host = host.ok_or_else(|| {
        Error::internal(format!("no preferred addresses found; known addresses: [] ({name})"))
    })?;
    let port = node.at("/status/daemonEndpoints/kubeletEndpoint/Port").and_then(Value::as_u64);
    let port = port.and_then(|p| u16::try_from(p).ok()).filter(|p| *p > 0).unwrap_or(10250);
    Ok(NodeAddress { name: name.to_owned(), host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use http_body_util::Full;
    use kube_store::MemoryStore;
    use tower::ServiceExt;

    use super::*;
    use crate::policy::admission::{Admission, Review};
    use crate::server::ApiServer;
    use kube_api_kinds::lookup::Lookup;
    use kube_api_kinds::notes;
    use kube_api_storage::user::User;

    #[derive(Debug)]
    struct Careful;

    #[async_trait]
    impl Admission for Careful {
        async fn connect(&self, _: &Review<'_>, _: &Value, _: &dyn Lookup) -> Result<()> {
            notes::warn("careful".to_owned());
            Ok(())
        }
    }

    #[tokio::test]
    async fn what_admission_says_about_a_session_reaches_the_client() {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).admission(Arc::new(Careful));
        let admin = builder.build().await.unwrap().as_user(User::admin());
        let request = Request::post("/api/v1/namespaces/default/pods/a/exec?command=ls");
        let response = admin.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert_eq!(response.headers()["warning"], "299 - \"careful\"");
    }

    #[tokio::test]
    async fn an_agent_s_refusal_becomes_a_status() {
        let cases = [
            (400, 400, "why"),
            (404, 404, "the server could not find the requested resource"),
            (500, 500, "Internal error occurred: why"),
            (401, 500, "Internal error occurred: the kubelet responded with 401 Unauthorized: why"),
        ];
        for (said, code, message) in cases {
            let body = Full::<Bytes>::from("why").map_err(|never| match never {}).boxed_unsync();
            let mut response = Response::new(body);
            *response.status_mut() = StatusCode::from_u16(said).unwrap();
            let error = failure(response).await;
            assert_eq!((error.code().as_u16(), error.to_string().as_str()), (code, message));
        }
    }
}
