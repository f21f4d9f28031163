use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::{PODS, check};
use crate::raw::AdminFixture;

/// A kubelet with an untrusted certificate, which answers with the request line.
#[derive(Debug)]
struct UntrustedKubelet;

#[async_trait]
impl NodeConnector for UntrustedKubelet {
    async fn connect(&self, target: Target) -> io::Result<Box<dyn Connection>> {
        let Target::Kubelet { verify: false, .. } = target else { return Err(io::Error::other("untrusted")) };
        let (client, mut server) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            let line = BufReader::new(&mut server).lines().next_line().await.unwrap().unwrap();
            server.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{line}").as_bytes()).await.unwrap();
        });
        Ok(Box::new(client))
    }
}

#[tokio::test]
async fn log_options_are_validated_and_honoured() {
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).node_connector(Arc::new(UntrustedKubelet));
    let server = builder.build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };

    let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]});
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    admin.post("/api/v1/nodes", json!({"metadata": {"name": "n"}, "status": status})).await.ok();
    admin.post(PODS, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok();

    for (request, code, expected) in [
        ("GET ~/log", 500, "untrusted"),
        ("GET ~/log?insecureSkipTLSVerifyBackend=true", 200, "/containerLogs/default/a/c "),
        ("GET ~/log?insecureSkipTLSVerifyBackend=1&sinceTime=2020-01-01T00:00:00-02:00", 200, "01T02"),
        ("GET ~/log?sinceTime=x", 400, "parsing time"),
        ("GET ~/log?sinceTime=2020-01-01T00:00:00Z&sinceSeconds=1", 422, "at most one"),
        ("GET ~/log?insecureSkipTLSVerifyBackend=1&stream=All", 200, "/containerLogs/"),
        ("GET ~/log?stream=Stderr", 422, "may not be specified"),
        ("GET ~/portforward?ports=x", 400, "invalid port"),
        ("GET ~/log/more", 404, "NotFound"),
        ("PUT ~/attach", 405, "MethodNotAllowed"),
    ] {
        check(&admin, &request.replace('~', &format!("{PODS}/a")), code, expected).await;
    }
}
