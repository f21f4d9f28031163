//! Requests that are proxied into the cluster: to a kubelet (logs, exec, attach, port-forward), a pod or a node.

mod path;
mod proxy;
mod rewrite;
mod target;
pub(super) mod tunnel;

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, Limited};
use kube_api_http::body::Body;
use kube_api_http::request::{QueryParams, RequestInfo, Verb};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::call::{ApiRequest, ErrorEncoding, RequestBody};
use super::websocket::{self, WebSocketUpgrade};
use super::{ApiServerState, respond};
use crate::net::node::reverse::TunnelConnector;
use crate::net::node::{
    KubeletAcceptsWebSockets, NodeAddress, NodeBody, NodeError, UnverifiedConnector, asks_for_upgrade,
    forward,
};
use crate::policy::admission::Recorder;
use path::{kubelet_path, validate_options};

/// The maximum number of bytes read from a kubelet's error response.
const MAX_ERROR_BODY_BYTES: usize = 50_000;
/// The port of a kubelet whose Node reports none.
const DEFAULT_KUBELET_PORT: u16 = 10250;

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
        && info.resource == "nodes"
        && info.subresource == "proxy"
        && asks_for_upgrade(&parts.headers)
}

impl ApiServerState {
    /// Proxies a request and adds admission warnings to the response.
    pub(super) async fn node_request(
        &self,
        mut call: ApiRequest,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        let follows_log = call.info.subresource == "log" && call.query().flag("follow");
        let error_encoding = ErrorEncoding::of(&call.parts);

        let recorder = call.start_recording();
        let result = self.admit_and_proxy(call, &recorder, body).await;
        let response = self.attach_notes(result, &recorder, &error_encoding)?;

        // Only followed logs are ended at shutdown, because any other truncated response would look complete.
        if follows_log {
            return Ok(response.map(|body| body.until_cancelled(self.shutdown.streams_token())));
        }
        Ok(response)
    }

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

        // A failed upgrade closes the connection, because a proxy here or in front of this server may already
        // treat it as upgraded.
        let mut response = result.unwrap_or_else(|error| respond::error(&error));
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Forwards a log, exec, attach or port-forward request to the kubelet of the pod's node.
    async fn proxy_to_kubelet(
        &self,
        call: ApiRequest,
        body: RequestBody,
        is_upgrade: bool,
    ) -> Result<Response<Body>> {
        let ApiRequest { info, mut parts, .. } = call;
        let is_log = info.subresource == "log";

        let query = QueryParams::parse(parts.uri.query().unwrap_or_default());
        let skips_verification = is_log && query.flag("insecureSkipTLSVerifyBackend");
        let lacks_command = info.subresource == "exec" && query.get("command").is_none();
        validate_options(&info, &query)?;

        let pod = self.get_core_object("pods", &info.namespace, &info.name).await?;
        let path = kubelet_path(&info, &pod, &query)?;
        let socket = if is_log { take_log_upgrade(&mut parts)? } else { None };

        let node_name = text(&pod, "/spec/nodeName");
        if node_name.is_empty() {
            if !is_log {
                return Err(Error::bad_request(format!("pod {} does not have a host assigned", info.name)));
            }
            // An unscheduled pod has no logs yet.
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Ok(response);
        }
        let node = self.get_core_object("nodes", "", node_name).await?;

        if !is_log && !is_upgrade {
            return Err(Error::bad_request("Upgrade request required"));
        }
        if lacks_command {
            return Err(Error::bad_request("you must specify at least one command for the container"));
        }
        let Some(connector) = self.node_connector.as_deref() else {
            return Err(Error::Unavailable("this server has no way to reach kubelets".to_owned()));
        };

        // Without this feature, a WebSocket that tunnels SPDY ends in this server.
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

    /// Reads an object of the core group from the store, or fails with `NotFound`.
    async fn get_core_object(&self, plural: &str, namespace: &str, name: &str) -> Result<Arc<Value>> {
        let object = self.registry.lookup("", plural, namespace, name).await?;
        object.ok_or_else(|| Error::NotFound(Target::new("", plural, name)))
    }
}

/// Sends a kubelet's log to the client, over the WebSocket if it has asked for one.
async fn log_response(
    response: Response<NodeBody>,
    socket: Option<WebSocketUpgrade>,
) -> Result<Response<Body>> {
    if !response.status().is_success() {
        return Err(kubelet_error(response).await);
    }

    let (mut parts, body) = response.into_parts();
    if let Some(socket) = socket {
        return Ok(socket.send(data_frames(body)));
    }
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    Ok(Response::from_parts(parts, Body::stream(data_frames(body))))
}

/// Returns the data of a backend's response. Trailers and errors are dropped, because a [`Body`] cannot carry them.
pub(super) fn data_frames(body: NodeBody) -> impl Stream<Item = Bytes> + Send {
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
    let message = match Limited::new(response.into_body(), MAX_ERROR_BODY_BYTES).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        // A body that is too long or incomplete yields an empty message.
        Err(_) => String::new(),
    };

    match status {
        StatusCode::BAD_REQUEST => Error::BadRequest(message),
        StatusCode::NOT_FOUND => Error::UnknownResource,
        StatusCode::INTERNAL_SERVER_ERROR => Error::Internal(message),
        _ => Error::Internal(format!("the kubelet responded with {status}: {message}")),
    }
}

fn declares_feature(node: &Value, feature: &str) -> bool {
    list(node, "/status/declaredFeatures").iter().any(|name| name == feature)
}

/// Returns the address of a node's kubelet. `preferred_types` are types of Node addresses, such as `InternalIP`.
fn kubelet_address(node: &Value, name: &str, preferred_types: &[String]) -> Result<NodeAddress> {
    let addresses = list(node, "/status/addresses");
    let preferred = preferred_types
        .iter()
        .find_map(|address_type| addresses.iter().find(|address| address["type"] == *address_type));
    let Some(host) = preferred.and_then(|address| address["address"].as_str()) else {
        return Err(Error::internal(format!("no preferred addresses found; known addresses: [] ({name})")));
    };

    let reported_port = node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().unwrap_or(0);
    let port = match u16::try_from(reported_port) {
        Ok(0) | Err(_) => DEFAULT_KUBELET_PORT,
        Ok(port) => port,
    };
    Ok(NodeAddress { name: name.to_owned(), host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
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
