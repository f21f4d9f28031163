//! The API server's identity Lease.

use std::sync::Arc;
use std::time::Duration;

use kube_api::{ApiServer, Clock, Config, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::raw::AdminFixture;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// The name that upstream derives from the host name `one`.
const NAME: &str = "apiserver-lonn3mgjh4otei2c3b7rmvvvfq";

async fn start(store: &Arc<MemoryStore>, config: Config) -> AdminFixture {
    let server =
        ApiServer::builder(store.clone()).config(config).identity_lease("one").build().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    AdminFixture { service: server.as_user(User::admin()), server }
}

async fn leases(admin: &AdminFixture) -> Vec<Value> {
    admin.get(LEASES).await.ok()["items"].as_array().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn identity_lease_is_renewed_taken_over_and_deleted_at_shutdown() {
    let store = Arc::new(MemoryStore::new());
    let first = start(&store, Config::default()).await;
    let created = first.get(&format!("{LEASES}/{NAME}")).await.ok();
    let labels =
        json!({"apiserver.kubernetes.io/identity": "kube-apiserver", "kubernetes.io/hostname": "one"});
    assert_eq!(
        (&created["metadata"]["labels"], &created["spec"]["leaseDurationSeconds"]),
        (&labels, &json!(3600))
    );
    sleep(Duration::from_secs(10)).await;
    assert!(leases(&first).await[0]["spec"]["renewTime"].as_str() > created["spec"]["renewTime"].as_str());

    let second = start(&store, Config::default()).await;
    first.server.drain(Duration::ZERO).await;
    let holder = leases(&second).await[0]["spec"]["holderIdentity"].as_str().unwrap().to_owned();
    assert!(
        holder.starts_with(&format!("{NAME}_")) && created["spec"]["holderIdentity"] != holder,
        "{holder}"
    );
    second.server.drain(Duration::from_secs(30)).await;
    assert_eq!(leases(&second).await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn shared_identity_lease_stays_with_the_last_server_and_outlives_it() {
    let store = Arc::new(MemoryStore::new());
    let first = start(&store, Config::default()).await;
    let second = start(&store, Config::default()).await;
    let holder = async || leases(&first).await[0]["spec"]["holderIdentity"].clone();
    let last = holder().await;
    for _ in 0..40 {
        sleep(Duration::from_millis(300)).await;
        assert_eq!(holder().await, last);
    }
    second.server.drain(Duration::from_secs(11)).await;
    assert_ne!(holder().await, last);
}

#[tokio::test(start_paused = true)]
async fn identity_lease_omits_a_host_name_that_is_no_label_value() {
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).identity_lease("h".repeat(64));
    let server = builder.build().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let leases = leases(&AdminFixture { service: server.as_user(User::admin()), server }).await;
    assert_eq!(
        leases[0]["metadata"]["labels"],
        json!({"apiserver.kubernetes.io/identity": "kube-apiserver"})
    );
}

#[tokio::test(start_paused = true)]
async fn only_expired_identity_leases_are_deleted() {
    let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
    let admin = start(&Arc::new(MemoryStore::new()), Config { clock, ..Config::default() }).await;
    for (name, component, seconds) in
        [("expired", "kube-apiserver", 60), ("live", "kube-apiserver", 7200), ("other", "extension", 60)]
    {
        let metadata = json!({"name": name, "labels": {"apiserver.kubernetes.io/identity": component}});
        let spec = json!({"renewTime": "2026-01-01T00:00:00.000000Z", "leaseDurationSeconds": seconds});
        admin.post(LEASES, json!({"metadata": metadata, "spec": spec})).await.ok();
    }
    sleep(Duration::from_secs(3620)).await;
    let names = Vec::from_iter(leases(&admin).await.iter().map(|lease| lease["metadata"]["name"].clone()));
    assert_eq!(names, [NAME, "live", "other"]);
}

#[tokio::test(start_paused = true)]
async fn identity_lease_needs_the_gate() {
    let mut config = Config::default();
    config.feature_gates.set("APIServerIdentity", false).unwrap();
    let admin = start(&Arc::new(MemoryStore::new()), config).await;
    assert_eq!(leases(&admin).await.len(), 0);
}
