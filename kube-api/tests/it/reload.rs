//! Reloading configuration files on a running server.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::Full;
use kube_api::auth::{AuthorizationFile, RequestHeaders};
use kube_api::internal::BuilderExt;
use kube_api::pki::Pki;
use kube_api::serve::{ServeConfig, TlsFiles};
use kube_api::{ApiServer, Clock, User};
use kube_store::MemoryStore;
use serde_json::json;
use tower::ServiceExt;

use crate::raw::{TestResponse, collect};

async fn get_as(server: &ApiServer, user: User, path: &str) -> TestResponse {
    let request = Request::get(path).body(Full::<bytes::Bytes>::default()).unwrap();
    collect(server.as_user(user).oneshot(request).await.unwrap()).await
}

#[tokio::test(start_paused = true)]
async fn authorization_config_reloads_and_ignores_invalid_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |kind: &str| {
        let authorizers = json!([{"type": kind, "name": kind.to_lowercase()}]);
        let text = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers,
        });
        std::fs::write(&file, text.to_string()).unwrap();
    };
    write("AlwaysDeny");
    let file = AuthorizationFile::open(file.path()).unwrap();
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).authorization_file(file);
    let server = builder.build().await.unwrap();
    for (kind, code, counts) in [
        ("AlwaysDeny", 403, [0, 0]),
        ("AlwaysAllow", 200, [1, 0]),
        ("Nobody", 200, [1, 1]),
        ("RBAC", 200, [1, 2]),
    ] {
        write(kind);
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(get_as(&server, User::new("ann", ["people"]), "/version").await.code, code, "{kind}");
        let page = get_as(&server, User::admin(), "/metrics").await;
        let page = String::from_utf8(page.bytes.to_vec()).unwrap();
        for (status, count) in ["success", "failure"].into_iter().zip(counts) {
            let name = "apiserver_authorization_config_controller_automatic_reloads_total";
            let line = format!("{name}{{status=\"{status}\"}} {count}\n");
            assert!(page.contains(&line), "{kind}: {line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rotated_cas_are_published_to_aggregated_servers() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let write = |name: &str, text: &str| std::fs::write(path(name), text).unwrap();
    let open = |name: &str| Pki::open(path(name), Clock::system().now()).unwrap();
    let [old, new, old_front, new_front] = ["old", "new", "old-front", "new-front"].map(open);
    let identity = old.server("s", "s", &["localhost"], &[]).unwrap();
    for (name, text) in [("crt", &*identity.cert_pem), ("key", &identity.key_pem), ("ca", old.ca_pem())] {
        write(name, text);
    }
    write("front", old_front.ca_pem());
    let mut config = ServeConfig::default();
    let mut files = TlsFiles::new(path("crt"), path("key"), path("ca"));
    files.proxies_ca = Some(path("front"));
    files.follow(&mut config).unwrap();
    let proxies = config.front_proxies.as_ref().unwrap();
    let builder =
        ApiServer::builder(Arc::new(MemoryStore::new())).front_proxies(proxies, RequestHeaders::default());
    let server = builder.client_authorities(config.client_ca.clone().unwrap()).build().await.unwrap();
    let published_cas = async || {
        tokio::time::sleep(Duration::from_secs(20)).await;
        let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let data = get_as(&server, User::admin(), map).await.ok()["data"].take();
        ["client-ca-file", "requestheader-client-ca-file"].map(|key| data[key].as_str().unwrap().to_owned())
    };
    assert_eq!(published_cas().await, [old.ca_pem(), old_front.ca_pem()]);
    write("ca", new.ca_pem());
    write("front", new_front.ca_pem());
    // The old CAs stay published, because other servers may still use them.
    let both = |old: &Pki, new: &Pki| [old.ca_pem(), new.ca_pem()].concat();
    assert_eq!(published_cas().await, [both(&old, &new), both(&old_front, &new_front)]);
}
