//! Access to pods through `nodes/proxy`.

use http::Request;
use http_body_util::Full;
use kube_api::User;
use serde_json::json;
use tower::ServiceExt;

use crate::authorization::{grant, server};

/// Permission to read metrics must not allow running commands, since the kubelet trusts every request from
/// the API server.
#[tokio::test]
async fn security_node_proxy_get_permission_cannot_upgrade() {
    let server = server().await;
    let rule = |verb: &str| json!([{"verbs": [verb], "apiGroups": [""], "resources": ["nodes/proxy"]}]);
    grant(&server, "reader", rule("get")).await;
    grant(&server, "creator", rule("create")).await;
    let status_for = async |user: &str, path: &str, upgrade: &[(&str, &str)]| {
        let mut request = Request::get(format!("/api/v1/nodes/none/proxy/{path}"));
        for (name, value) in upgrade {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::<bytes::Bytes>::default()).unwrap();
        server.as_user(User::new(user, [""; 0])).oneshot(request).await.unwrap().status().as_u16()
    };
    let socket = [("connection", "Upgrade"), ("upgrade", "websocket")];
    for path in [
        "exec/default/p/c?command=id",
        "%65xec/default/p/c?command=id",
        "run/default/p/c?cmd=id",
        "attach/default/p/c",
        "portForward/default/p",
        "cri/exec/token",
    ] {
        assert_eq!(status_for("reader", path, &socket).await, 403, "{path}");
        assert_eq!(status_for("reader", path, &socket[..1]).await, 403, "{path}");
        assert_eq!(status_for("reader", path, &socket[1..]).await, 403, "{path}");
        assert_ne!(status_for("creator", path, &socket).await, 403, "{path}");
    }
    // The request is authorized, and fails only because the node does not exist.
    assert_ne!(status_for("reader", "metrics", &[]).await, 403);
    assert_eq!(status_for("creator", "metrics", &[]).await, 403);
}
