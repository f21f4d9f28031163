//! Tests LoadBalancer Services and EndpointSlice mirroring against the real API server.

use super::cluster::{ApiServerVariant, TestCluster};
use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube_ctrl::cloud::{self, CloudConfig, CloudError, LocalBalancers, MemoryCloud, ServiceController};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::sync::Arc;

fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]}})
}

async fn address(cluster: &TestCluster, name: &str) -> Option<String> {
    let service = cluster.api::<Service>().get(name).await.unwrap();
    service.status?.load_balancer?.ingress?.remove(0).ip
}

#[tokio::test(start_paused = true)]
async fn local_load_balancer_allocates_and_reuses_ips() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    let _stop = cluster.run_manager(|manager| {
        manager.with(|informers| {
            let balancers = LocalBalancers::new(informers.get(), "192.0.2.0/29".parse().unwrap());
            ServiceController::new(informers, Arc::new(balancers), &CloudConfig::default())
        })
    });
    for name in ["a", "b"] {
        cluster.create::<Service>(service(name)).await;
        cluster.wait_until("an address", || async { address(&cluster, name).await.is_some() }).await;
    }
    assert_eq!(address(&cluster, "a").await.as_deref(), Some("192.0.2.1"));
    assert_eq!(address(&cluster, "b").await.as_deref(), Some("192.0.2.2"));
    let services = cluster.api::<Service>();
    services.delete("a", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("gone", || async { services.get_opt("a").await.unwrap().is_none() }).await;
    cluster.create::<Service>(service("c")).await;
    cluster
        .wait_until("the free address", || async {
            address(&cluster, "c").await.as_deref() == Some("192.0.2.1")
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn local_load_balancer_yields_to_another_field_manager() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    let start = || {
        cluster.run_manager(|manager| {
            manager.with(|informers| {
                let balancers = LocalBalancers::new(informers.get(), "192.0.2.0/29".parse().unwrap());
                ServiceController::new(informers, Arc::new(balancers), &CloudConfig::default())
            })
        })
    };
    let set_ingress = async |ingress: Value| {
        let params = PatchParams { field_manager: Some("metallb".into()), ..PatchParams::default() };
        let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": ingress}}}));
        cluster.api::<Service>().patch_status("a", &params, &patch).await.unwrap();
    };

    let first = start();
    cluster.create::<Service>(service("a")).await;
    cluster.wait_until("an address", || async { address(&cluster, "a").await.is_some() }).await;
    drop(first);
    set_ingress(json!([{"ip": "192.0.2.5"}])).await;

    let _second = start();
    let is_released = || async { cluster.api::<Service>().get("a").await.unwrap().finalizers().is_empty() };
    cluster.wait_until("no finalizer", is_released).await;
    assert_eq!(address(&cluster, "a").await.as_deref(), Some("192.0.2.5"));

    set_ingress(Value::Null).await;
    let has_own = || async { address(&cluster, "a").await.as_deref() == Some("192.0.2.1") };
    cluster.wait_until("its own address", has_own).await;
}

#[tokio::test(start_paused = true)]
async fn load_balancer_sync_retries_after_cloud_error() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    let memory = Arc::new(MemoryCloud::default());
    memory.fail([CloudError::Failed("no money".into()), CloudError::Failed("no money".into())]);
    let provider = memory.clone();
    let config = CloudConfig::default();
    let _stop = cluster.run_manager(|manager| cloud::attach(manager, provider, &config));
    cluster.create::<Service>(service("a")).await;
    cluster.wait_until("an address", || async { address(&cluster, "a").await.is_some() }).await;
    let events = cluster.events().await;
    let failure =
        "SyncLoadBalancerFailed Error syncing load balancer: failed to ensure load balancer: no money";
    assert!(events.contains(&failure.to_owned()), "{events:?}");

    let plain = json!({"spec": {"type": "ClusterIP"}});
    cluster.api::<Service>().patch("a", &PatchParams::default(), &Patch::Merge(plain)).await.unwrap();
    cluster.wait_until("no address", || async { address(&cluster, "a").await.is_none() }).await;
    assert!(memory.balancers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn custom_endpoints_are_mirrored_to_endpoint_slice() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["endpointslice-mirroring-controller"]).await;
    cluster
        .create::<Service>(
            json!({"metadata": {"name": "db"}, "spec": {"ports": [{"port": 5432, "targetPort": 8080}]}}),
        )
        .await;
    let subsets = json!([{"addresses": [{"ip": "10.244.0.9"}], "ports": [{"port": 8080}]}]);
    cluster.create::<Endpoints>(json!({"metadata": {"name": "db"}, "subsets": subsets})).await;
    let slices = || async {
        let mut slices: Vec<EndpointSlice> = cluster.list().await;
        slices.retain(|slice| slice.metadata.name.as_ref().unwrap().starts_with("db-"));
        slices
    };
    cluster.wait_until("a slice", || async { slices().await.len() == 1 }).await;
    assert_eq!(slices().await[0].endpoints.items()[0].addresses, ["10.244.0.9"]);
    cluster.api::<Endpoints>().delete("db", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("none", || async { slices().await.is_empty() }).await;
}
