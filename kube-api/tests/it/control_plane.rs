//! ComponentStatuses and the default ServiceCIDR.

use std::sync::Arc;

use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::json;

use crate::raw::{AdminFixture, admin};

#[tokio::test]
async fn component_status_reports_store_and_leader_leases() {
    let admin = admin().await;
    let names = async || {
        let list = admin.get("/api/v1/componentstatuses").await.ok();
        let items = list["items"].as_array().unwrap().clone();
        let status = |item: &serde_json::Value| item["conditions"][0]["status"].as_str().unwrap().to_owned();
        items
            .iter()
            .map(|item| (item["metadata"]["name"].as_str().unwrap().to_owned(), status(item)))
            .collect::<Vec<_>>()
    };
    assert_eq!(names().await, [("etcd-0".to_owned(), "True".to_owned())]);
    let lease = json!({
        "metadata": {"name": "kube-scheduler"},
        "spec": {"holderIdentity": "a", "leaseDurationSeconds": 15, "renewTime": "2020-01-01T00:00:00.000000Z"},
    });
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    admin.post(leases, lease).await.ok();
    let expected = [("scheduler".to_owned(), "False".to_owned()), ("etcd-0".to_owned(), "True".to_owned())];
    assert_eq!(names().await, expected);
    let one = admin.get("/api/v1/componentstatuses/etcd-0").await;
    assert_eq!(one.headers["warning"], "299 - \"v1 ComponentStatus is deprecated in v1.19+\"");
    assert_eq!(one.ok()["conditions"][0]["message"], "ok");
    assert_eq!(admin.get("/api/v1/componentstatuses/x").await.code, 404);
    assert_eq!(admin.delete("/api/v1/componentstatuses/etcd-0").await.code, 405);
}

#[tokio::test]
async fn component_status_reports_in_process_checks() {
    let builder = ApiServer::builder(Arc::new(MemoryStore::new()));
    let builder =
        builder.component("scheduler", || Ok(())).component("other", || Err("it has ended".to_owned()));
    let server = builder.build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    let list = admin.get("/api/v1/componentstatuses").await.ok();
    let reported = |at: usize| {
        (list["items"][at]["metadata"]["name"].clone(), list["items"][at]["conditions"][0].clone())
    };
    assert_eq!(
        reported(0),
        (json!("scheduler"), json!({"type": "Healthy", "status": "True", "message": "ok"}))
    );
    assert_eq!(
        reported(1),
        (json!("other"), json!({"type": "Healthy", "status": "False", "error": "it has ended"}))
    );
    assert_eq!(reported(2).0, "etcd-0");
}

#[tokio::test]
async fn default_service_cidr_object_is_created() {
    let range = admin().await.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.ok();
    assert_eq!(range["spec"]["cidrs"], json!(["10.96.0.0/12"]));
    assert_eq!(range["status"]["conditions"][0]["type"], "Ready");
}
