//! Requests that are proxied into the cluster: to a kubelet (logs, exec, attach, port-forward), a pod or a node.

mod path;
mod proxy;
mod rewrite;
mod target;
pub(super) mod tunnel;

use futures::{Stream, StreamExt};
use http::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, Limited};
use kube_api_http::body::Body;
use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::call::{ApiRequest, ErrorEncoding, RequestBody};
use super::{ApiServerState, respond};
use crate::net::node::reverse::TunnelConnector;
use crate::net::node::{
    KubeletAcceptsWebSockets, NodeAddress, NodeBody, NodeError, UnverifiedConnector, asks_for_upgrade,
    forward,
};
use crate::policy::admission::Recorder;

use super::websocket::{self, WebSocketUpgrade};
use path::{kubelet_path, validate_options};

/// The maximum number of bytes read from a kubelet's error response.
const MAX_ERROR_BODY_BYTES: usize = 50_000;

/// Whether the request is proxied to a kubelet, pod, Service or node.
pub(super) fn is_for_node(info: &RequestInfo) -> bool {
    let is_served = match (info.resource.as_str(), info.subresource.as_str()) {
        ("pods" | "services" | "nodes", "proxy") => true,
        ("pods", "log") => info.verb == Verb::Get && info.rest.is_empty(),
        ("pods", "exec" | "attach" | "portforward") => info.verb == Verb::Create && info.rest.is_empty(),
        _ => false,
    };
    is_served && info.group.is_empty() && info.version == "v1" && !info.name.is_empty()
}

/// Whether the request is a `nodes/proxy` upgrade. Such a request can reach every pod on the node, so it
/// needs the `create` verb regardless of its HTTP method. Otherwise permission to read metrics would allow
/// running commands.
pub(super) fn is_node_proxy_upgrade(info: &RequestInfo, parts: &Parts) -> bool {
    info.group.is_empty()
        && (info.resource.as_str(), info.subresource.as_str()) == ("nodes", "proxy")
        && asks_for_upgrade(&parts.headers)
}

impl ApiServerState {
    /// Proxies a request and adds admission warnings to the response. Only followed logs are ended at
    /// shutdown, because any other truncated response would look complete.
    pub(super) async fn node_request(
        &self,
        mut call: ApiRequest,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        let follows = call.info.subresource == "log" && call.query().flag("follow");
        let errors = ErrorEncoding::of(&call.parts);

        let recorder = call.start_recording();
        let result = self.admit_and_proxy(call, &recorder, body).await;
        let response = self.attach_notes(result, &recorder, &errors)?;

        if follows {
            return Ok(response.map(|body| body.until_cancelled(self.shutdown.streams_token())));
        }
        Ok(response)
    }

    /// Admits and proxies a request. A failed upgrade closes the connection, because a proxy here or in front
    /// of this server may already treat it as upgraded.
    async fn admit_and_proxy(
        &self,
        call: ApiRequest,
        recorder: &Recorder,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        let is_upgrade = asks_for_upgrade(&call.parts.headers);
        let result = match self.admit_connection(&call, recorder).await {
            Ok(()) if call.info.subresource == "proxy" => self.proxy(call, body).await,
            Ok(()) => self.proxy_to_kubelet(call, body, is_upgrade).await,
            Err(error) => Err(error),
        };
        if !is_upgrade {
            return result;
        }
        let mut response = result.unwrap_or_else(|error| respond::error(&error));
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    async fn proxy_to_kubelet(
        &self,
        call: ApiRequest,
        body: RequestBody,
        upgrade: bool,
    ) -> Result<Response<Body>> {
        let ApiRequest { info, mut parts, .. } = call;
        let namespace = &info.namespace;
        let name = &info.name;
        let query = QueryParams::parse(parts.uri.query().unwrap_or_default());
        let is_log = info.subresource == "log";
        let skips_verification = is_log && query.flag("insecureSkipTLSVerifyBackend");
        validate_options(&info, &query)?;

        let pod = self.registry.lookup("", "pods", namespace, name).await?;
        let pod = pod.ok_or_else(|| Error::NotFound(Target::new("", "pods", name)))?;
        let path = kubelet_path(&info, &pod, &query)?;
        let lacks_command = info.subresource == "exec" && query.get("command").is_none();

        let socket = if is_log { take_log_upgrade(&mut parts)? } else { None };
        let node_name = text(&pod, "/spec/nodeName");
        if node_name.is_empty() && is_log {
            // An unscheduled pod has no logs yet.
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Ok(response);
        }
        if node_name.is_empty() {
            return Err(Error::bad_request(format!("pod {name} does not have a host assigned")));
        }
        let node = self.registry.lookup("", "nodes", "", node_name).await?;
        let node = node.ok_or_else(|| Error::NotFound(Target::new("", "nodes", node_name)))?;
        if !is_log && !upgrade {
            return Err(Error::bad_request("Upgrade request required"));
        }
        if lacks_command {
            return Err(Error::bad_request("you must specify at least one command for the container"));
        }

        let connector = self
            .node_connector
            .as_deref()
            .ok_or_else(|| Error::Unavailable("this server has no way to reach kubelets".to_owned()))?;
        if declares_feature(&node, "ExtendWebSocketsToKubelet") {
            parts.extensions.insert(KubeletAcceptsWebSockets);
        }

        let tunnels = TunnelConnector { tunnels: &self.node_tunnels, tls: connector };
        let connector = if tunnel::is_used_by(&node) { &tunnels } else { connector };
        let connector = if skips_verification { &UnverifiedConnector(connector) } else { connector };
        let request = Request::from_parts(parts, body);
        let kubelet = kubelet_address(&node, node_name, &self.registry.config.node_address_types)?;
        let response = forward(connector, &kubelet, &path, request).await.map_err(map_node_error)?;
        if is_log {
            log_response(response, socket).await
        } else {
            Ok(response.map(|body| Body::stream(data_frames(body))))
        }
    }
}

async fn log_response(
    response: Response<NodeBody>,
    socket: Option<WebSocketUpgrade>,
) -> Result<Response<Body>> {
    if !response.status().is_success() {
        return Err(kubelet_error(response).await);
    }

    let (mut parts, body) = response.into_parts();
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    Ok(match socket {
        Some(socket) => socket.send(data_frames(body)),
        None => Response::from_parts(parts, Body::stream(data_frames(body))),
    })
}

fn data_frames(body: NodeBody) -> impl Stream<Item = bytes::Bytes> + Send {
    BodyStream::new(body).filter_map(|frame| async move { frame.ok()?.into_data().ok() })
}

/// Extracts the WebSocket upgrade of a log request. Any other upgrade is ignored, and the log is sent as usual.
fn take_log_upgrade(parts: &mut Parts) -> Result<Option<WebSocketUpgrade>> {
    if websocket::is_requested(&parts.headers) {
        return WebSocketUpgrade::take(parts, websocket::LOGS).map(Some);
    }
    parts.headers.remove(UPGRADE);
    parts.headers.remove(CONNECTION);
    Ok(None)
}

fn map_node_error(error: NodeError) -> Error {
    match error {
        NodeError::Upgrade { .. } => Error::BadRequest(error.to_string()),
        other => Error::Internal(other.to_string()),
    }
}

/// Converts a kubelet's error response to a log request into an API error.
async fn kubelet_error(response: Response<NodeBody>) -> Error {
    let status = response.status();
    // A body that is too long or incomplete yields an empty message.
    let message = Limited::new(response.into_body(), MAX_ERROR_BODY_BYTES).collect().await;
    let message =
        message.map(|message| String::from_utf8_lossy(&message.to_bytes()).into_owned()).unwrap_or_default();
    match status {
        StatusCode::BAD_REQUEST => Error::BadRequest(message),
        StatusCode::NOT_FOUND => Error::UnknownResource,
        StatusCode::INTERNAL_SERVER_ERROR => Error::Internal(message),
        _ => Error::Internal(format!("the kubelet responded with {status}: {message}")),
    }
}

fn declares_feature(node: &Value, feature: &str) -> bool {
    let declared = node.at("/status/declaredFeatures").and_then(Value::as_array);
    declared.is_some_and(|declared| declared.iter().any(|name| name == feature))
}

/// Returns the address of a node's kubelet.
fn kubelet_address(node: &Value, name: &str, types: &[String]) -> Result<NodeAddress> {
    let addresses = node.at("/status/addresses").and_then(Value::as_array);
    let of_type =
        |address_type: &String| addresses.into_iter().flatten().find(|a| a["type"] == **address_type);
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
    use kube_api_http::user::User;
    use kube_api_kinds::lookup::Lookup;

    #[derive(Debug)]
    struct Careful;

    #[async_trait]
    impl Admission for Careful {
        async fn connect(&self, review: &Review<'_>, _: &Value, _: &dyn Lookup) -> Result<()> {
            review.context.recorder.warn("careful".to_owned());
            Ok(())
        }
    }

    #[tokio::test]
    async fn exec_response_includes_admission_warning() {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).admission(Arc::new(Careful));
        let admin = builder.build().await.unwrap().as_user(User::admin());
        let request = Request::post("/api/v1/namespaces/default/pods/a/exec?command=ls");
        let response = admin.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert_eq!(response.headers()["warning"], "299 - \"careful\"");
    }

    #[tokio::test]
    async fn kubelet_error_response_maps_to_status() {
        let cases = [
            (400, 400, "why"),
            (404, 404, "the server could not find the requested resource"),
            (500, 500, "Internal error occurred: why"),
            (401, 500, "Internal error occurred: the kubelet responded with 401 Unauthorized: why"),
        ];
        for (kubelet_code, code, message) in cases {
            let body = Full::<Bytes>::from("why").map_err(|never| match never {}).boxed_unsync();
            let mut response = Response::new(body);
            *response.status_mut() = StatusCode::from_u16(kubelet_code).unwrap();
            let error = kubelet_error(response).await;
            assert_eq!((error.code().as_u16(), error.to_string().as_str()), (code, message));
        }
    }
}
