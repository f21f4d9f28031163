//! Accepts the tunnels that nodes open.

use std::time::Duration;

use http::header::{CONNECTION, UPGRADE};
use http::{Extensions, HeaderValue, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use kube_api_http::body::Body;
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
use serde_json::Value;
use tokio::time::timeout;

use crate::net::node::reverse::{LABEL, PATH, PROTOCOL};
use crate::net::serve::{CertificateInfo, ClientCertificate, ListenerShutdown};
use crate::policy::auth::node_identity;
use crate::server::ApiServerState;
use crate::server::call::ApiRequest;

/// Whether the request asks to upgrade its connection to a tunnel.
pub(in crate::server) fn is_requested(call: &ApiRequest) -> bool {
    call.info.path == PATH && call.parts.headers.get(UPGRADE).is_some_and(|protocol| protocol == PROTOCOL)
}

/// Whether a Node's label says that its kubelet is reached through a tunnel.
pub(super) fn is_used_by(node: &Value) -> bool {
    node["metadata"]["labels"][LABEL] == "true"
}

impl ApiServerState {
    /// Returns the 101 response, and serves the tunnel in a task once the upgrade completes.
    pub(in crate::server) fn accept_tunnel(&self, call: ApiRequest) -> Result<Response<Body>> {
        let mut extensions = call.parts.extensions;
        let Some(node) = certified_node(&call.user, &extensions) else {
            return Err(Error::bad_request("a tunnel needs the client certificate of a node"));
        };
        let Some(upgrade) = extensions.remove::<OnUpgrade>() else {
            return Err(Error::bad_request("a tunnel needs HTTP/1.1"));
        };
        if !self.node_tunnels.has_room_for(&node) {
            return Err(Error::Unavailable("too many node tunnels".to_owned()));
        }

        let tunnels = self.node_tunnels.clone();
        let tunnel = async move {
            match upgrade.await {
                Ok(connection) => {
                    let result = tunnels.run(&node, TokioIo::new(connection)).await;
                    tracing::debug!(node, ?result, "node tunnel closed");
                }
                Err(error) => {
                    tracing::debug!(node, %error, "failed to upgrade a connection to a node tunnel")
                }
            }
        };

        // The tunnel outlives neither the certificate that authenticated it, nor the server or its listener.
        let tunnel = timeout(self.certificate_lifetime(&extensions), tunnel);
        let tunnel = self.shutdown.streams_token().run_until_cancelled_owned(tunnel);
        let ListenerShutdown(listener) = extensions.remove().unwrap_or_default();
        tokio::spawn(listener.run_until_cancelled_owned(tunnel));

        Ok(switching_protocols())
    }

    fn certificate_lifetime(&self, extensions: &Extensions) -> Duration {
        let Some(certificate) = extensions.get::<CertificateInfo>() else { return Duration::MAX };
        let seconds = certificate.remaining_seconds(self.registry.config.clock.now());
        Duration::from_secs(seconds.max(0).unsigned_abs())
    }
}

/// Returns the node whose certificate the connection has. A token or impersonation does not prove that the other
/// end is that machine.
fn certified_node(user: &User, extensions: &Extensions) -> Option<String> {
    let certificate = extensions.get::<ClientCertificate>()?;
    let node = node_identity(user)?;
    if certificate.common_name != user.name || node.is_empty() {
        return None;
    }
    Some(node.to_owned())
}

fn switching_protocols() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnel_needs_the_certificate_of_its_node() {
        for (certified, group, expected) in [
            (Some("system:node:a"), "system:nodes", Some("a")),
            (Some("system:node:a"), "system:masters", None),
            (Some("system:node:b"), "system:nodes", None),
            (None, "system:nodes", None),
        ] {
            let mut extensions = Extensions::new();
            if let Some(name) = certified {
                extensions.insert(ClientCertificate {
                    common_name: name.into(),
                    organizations: vec![group.into()],
                });
            }

            let user = User::new("system:node:a", [group]);
            assert_eq!(certified_node(&user, &extensions).as_deref(), expected, "{certified:?} {group}");
        }
    }
}
