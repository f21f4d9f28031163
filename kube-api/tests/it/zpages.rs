//! `/statusz` and `/flagz`.

use std::sync::Arc;

use kube_api::auth::AuthorizationMode::Rbac;
use kube_api::internal::BuilderExt;
use kube_api::{ApiServer, Level};
use kube_store::MemoryStore;

use crate::authorization::{admin, caller};

async fn start(level: Level) -> ApiServer {
    let flags = [("secure-port".to_owned(), "6443".to_owned())].into_iter().collect();
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).level(level).flags(flags);
    builder.authorization([Rbac]).build().await.unwrap()
}

#[tokio::test]
async fn zpages_are_served_to_monitoring_group_from_1_36() {
    let old = start(Level::V1_35).await;
    let server = start(Level::V1_36).await;
    for path in ["/statusz", "/flagz"] {
        assert_eq!(admin(&old).get(path).await.code, 404);
        assert_eq!(caller(&server, "ann", &["system:authenticated"]).get(path).await.code, 403);
        assert_eq!(caller(&server, "ann", &["system:monitoring"]).get(path).await.code, 200);
    }
    let accept = [("accept", "application/json;g=config.k8s.io;v=v1beta1;as=Flagz")];
    assert_eq!(admin(&server).with_headers(&accept).get("/flagz").await.ok()["flags"]["secure-port"], "6443");
}
