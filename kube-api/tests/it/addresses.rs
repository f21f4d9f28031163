//! ClusterIP and NodePort allocation, and the `IPAddress` and `ServiceCIDR` objects behind it.

use std::sync::Arc;

use kube_api::Config;
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};
use test_support::Deadline;

use crate::raw::{AdminFixture, admin};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";

fn service(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

fn ports() -> Value {
    json!([{"port": 80}])
}

async fn create_service(admin: &AdminFixture, name: &str, spec: Value) -> String {
    let created = admin.post(SERVICES, service(name, spec)).await.ok();
    created["spec"]["clusterIP"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn ip_address_object_exists_while_service_holds_cluster_ip() {
    let store = Arc::new(MemoryStore::new());
    let admin = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    let given = create_service(&admin, "a", json!({"ports": ports()})).await;
    let object = admin.get(&format!("{ADDRESSES}/{given}")).await.ok();
    let parent = json!({"group": "", "resource": "services", "namespace": "default", "name": "a"});
    assert_eq!(object["spec"]["parentRef"], parent);
    assert_eq!(object["metadata"]["labels"]["ipaddress.kubernetes.io/managed-by"], "ipallocator.k8s.io");
    assert_eq!(
        admin.post(SERVICES, service("b", json!({"clusterIP": given, "ports": ports()}))).await.code,
        422
    );
    assert_eq!(admin.post(SERVICES, service("a", json!({"ports": ports()}))).await.code, 409);
    let dry = format!("{SERVICES}?dryRun=All");
    admin.post(&dry, service("c", json!({"ports": ports()}))).await.ok();
    let names = async |admin: &AdminFixture| {
        let items = admin.get(ADDRESSES).await.ok()["items"].take();
        items.as_array().unwrap().iter().map(|item| item["metadata"]["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&admin).await, [json!("10.96.0.1"), json!(given)]);
    // A second server on the same store recreates the missing `IPAddress` at startup.
    admin.delete(&format!("{ADDRESSES}/{given}")).await.ok();
    let other = AdminFixture::with_store(store, Config::default()).await;
    assert_eq!(names(&other).await.len(), 2);
    other.delete(&format!("{SERVICES}/a")).await.ok();
    assert_eq!(names(&other).await, ["10.96.0.1"]);
}

#[tokio::test]
async fn two_servers_never_allocate_same_cluster_ip() {
    let store = Arc::new(MemoryStore::new());
    let one = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    let two = AdminFixture::with_store(Arc::clone(&store), Config::default()).await;
    let first = create_service(&one, "a", json!({"ports": ports()})).await;
    assert_ne!(create_service(&two, "b", json!({"ports": ports()})).await, first);
    let requested = service("c", json!({"clusterIP": first, "ports": ports()}));
    let (code, _, message) = two.post(SERVICES, requested.clone()).await.status();
    assert!(code == 422 && message.contains("provided IP is already allocated"), "{message}");
    one.delete(&format!("{SERVICES}/a")).await.ok();
    two.post(SERVICES, requested).await.ok();
}

#[tokio::test]
async fn service_cidr_object_extends_cluster_ip_range() {
    let config = Config { service_cidr: "10.0.0.0/30".parse().unwrap(), ..Config::default() };
    let admin = AdminFixture::with_config(config).await;
    create_service(&admin, "a", json!({"ports": ports()})).await;
    assert_eq!(admin.post(SERVICES, service("b", json!({"ports": ports()}))).await.code, 500, "it is full");
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["203.0.113.0/24"]}});
    admin.post("/apis/networking.k8s.io/v1/servicecidrs", range).await.ok();
    let requested = service("b", json!({"clusterIP": "203.0.113.10", "ports": ports()}));
    let deadline = Deadline::start();
    while admin.post(SERVICES, requested.clone()).await.code != 201 {
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(create_service(&admin, "c", json!({"ports": ports()})).await.starts_with("203.0.113."));
}

/// Mirrors upstream's conformance test for `IPAddress`.
#[tokio::test]
async fn ip_address_api_supports_crud_operations() {
    let admin = admin().await;
    let parent = json!({"group": "mygroup", "resource": "myresources", "namespace": "foo", "name": "bar"});
    for (name, kind) in [("255.255.255.255", "broadcast"), ("fe80::42:1dff:fe84:f9e2", "link-local")] {
        let object =
            json!({"metadata": {"name": name, "labels": {"type": kind}}, "spec": {"parentRef": parent}});
        admin.post(ADDRESSES, object).await.ok();
    }
    let one = format!("{ADDRESSES}/255.255.255.255");
    let noted = json!({"metadata": {"annotations": {"patched": "true"}}});
    let mut object = admin.patch(&one, "merge-patch", noted).await.ok();
    object["metadata"]["annotations"]["updated"] = "true".into();
    admin.put(&one, object).await.ok();
    let count = async |kind: &str| {
        admin.get(&format!("{ADDRESSES}?labelSelector=type%3D{kind}")).await.ok()["items"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count("broadcast").await, 1);
    admin.delete(&one).await.ok();
    admin.delete(&format!("{ADDRESSES}?labelSelector=type%3Dlink-local")).await.ok();
    assert_eq!((count("broadcast").await, count("link-local").await), (0, 0));
}

fn node_port_service(name: &str, port: Value) -> Value {
    service(name, json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}))
}

#[tokio::test]
async fn two_servers_allocate_distinct_node_ports() {
    let store = Arc::new(MemoryStore::new());
    let config = Config { node_ports: 30000..=30009, ..Config::default() };
    let both = [
        AdminFixture::with_store(Arc::clone(&store), config.clone()).await,
        AdminFixture::with_store(store, config).await,
    ];
    let created =
        (0..10).map(|n| both[n % 2].post(SERVICES, node_port_service(&format!("s{n}"), Value::Null)));
    let created = futures::future::join_all(created).await;
    let port =
        |created: &crate::raw::TestResponse| created.ok()["spec"]["ports"][0]["nodePort"].as_u64().unwrap();
    assert_eq!(
        created.iter().map(port).collect::<std::collections::BTreeSet<_>>(),
        (30000..=30009).collect()
    );
    assert_eq!(both[0].post(SERVICES, node_port_service("more", 70_000.into())).await.code, 422);
    let full = both[0].post(SERVICES, node_port_service("more", Value::Null)).await.status().2;
    assert_eq!(full, "Internal error occurred: failed to allocate a nodePort: range is full");
    let addresses = both[0].get(ADDRESSES).await.ok()["items"].take();
    assert_eq!(addresses.as_array().unwrap().len(), 11, "who is refused keeps no address");
    both[1].delete(&format!("{SERVICES}/s0")).await.ok();
    assert_eq!(
        port(&both[0].post(SERVICES, node_port_service("more", Value::Null)).await),
        port(&created[0])
    );
}

#[tokio::test(start_paused = true)]
async fn node_port_records_are_repaired_after_upgrade_and_crash() {
    let store = Arc::new(MemoryStore::new());
    let config = Config { clock: kube_api::Clock::starting_at(jiff::Timestamp::now()), ..Config::default() };
    AdminFixture::with_store(Arc::clone(&store), config.clone())
        .await
        .post(SERVICES, node_port_service("a", 30001.into()))
        .await
        .ok();
    // Storage format 1 has no NodePort records.
    assert_eq!(store.delete("/registry/ranges/nodeports/30001").await.unwrap().deleted, 1);
    let admin = AdminFixture::with_store(Arc::clone(&store), config).await;
    let code = async || admin.post(SERVICES, node_port_service("b", 30001.into())).await.code;
    assert_eq!(code().await, 422);
    store.delete("/registry/core/services/default/a").await.unwrap();
    assert_eq!(code().await, 422, "its service may be on its way");
    tokio::time::sleep(std::time::Duration::from_secs(62)).await;
    assert_eq!(code().await, 201);
}

#[tokio::test]
async fn service_converts_between_single_and_dual_stack() {
    let store = Arc::new(MemoryStore::new());
    let first = create_service(
        &AdminFixture::with_store(Arc::clone(&store), Config::default()).await,
        "a",
        json!({"ports": ports()}),
    )
    .await;
    let config = Config { secondary_service_cidr: "fd00::/112".parse().ok(), ..Config::default() };
    let admin = AdminFixture::with_store(store, config).await;
    let range = admin.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.ok();
    assert_eq!(range["spec"]["cidrs"], json!(["10.96.0.0/12", "fd00::/112"]));
    let edit =
        async |spec: Value| admin.patch(&format!("{SERVICES}/a"), "merge-patch", json!({"spec": spec})).await;
    let both = edit(json!({"ipFamilyPolicy": "RequireDualStack"})).await.ok()["spec"].take();
    assert_eq!((&both["ipFamilies"], &both["clusterIPs"][0]), (&json!(["IPv4", "IPv6"]), &json!(first)));
    let second = format!("{ADDRESSES}/{}", both["clusterIPs"][1].as_str().unwrap());
    admin.get(&second).await.ok();
    assert_eq!(edit(json!({"clusterIPs": [first]})).await.code, 422);
    assert_eq!(
        edit(json!({"ipFamilyPolicy": "SingleStack"})).await.ok()["spec"]["clusterIPs"],
        json!([first])
    );
    assert_eq!(admin.get(&second).await.code, 404);
    assert!(
        create_service(&admin, "b", json!({"ipFamilies": ["IPv6"], "ports": ports()}))
            .await
            .starts_with("fd00::")
    );
}
