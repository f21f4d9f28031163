//! Runs each component as the user that `cluster` assigns to it, with that user's default Kubernetes permissions.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Event, Pod, Secret, ServiceAccount};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams};
use kube::runtime::wait::{await_condition, conditions};
use kube_api::auth::AuthorizationMode;
use kube_api::{ApiServer, User, pki::Pki};
use kube_cluster_programs::host;
use kube_ctrl::ControllerManager;
use kube_netproxy::{Proxy, Userspace, UserspaceConfig};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::{Clock, Kubelet, PodFilesMode};
use kube_sched::Scheduler;
use kube_store::MemoryStore;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::server::{TIMEOUT, create};

/// The requests that the API server rejected with 403 Forbidden.
type ForbiddenRequests = Arc<Mutex<Vec<String>>>;

/// Returns a client for `user` that records its forbidden requests.
fn client(api: &ApiServer, user: &str, groups: &[&str], forbidden: &ForbiddenRequests) -> Client {
    let service = api.as_user(User::new(user, groups.iter().copied()));
    let forbidden = forbidden.clone();
    let user = user.to_owned();
    let recording = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let request_line = format!("{user} {} {}", request.method(), request.uri());
        let response = service.clone().oneshot(request);
        let forbidden = forbidden.clone();
        async move {
            let response = response.await?;
            if response.status() == http::StatusCode::FORBIDDEN {
                forbidden.lock().unwrap().push(request_line);
            }
            Ok::<_, Infallible>(response)
        }
    });
    Client::new(recording, "default")
}

fn kubelet_config(dir: &std::path::Path) -> kube_node::Config {
    kube_node::Config {
        node_name: "n".into(),
        root_dir: dir.join("kubelet"),
        log_dir: dir.join("logs"),
        node_ips: vec![IpAddr::from([192, 0, 2, 1])],
        eviction_hard: "memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi".parse().unwrap(),
        image_gc_high_percent: 100,
        files: if host::is_root() { PodFilesMode::Write } else { PodFilesMode::Skip },
        ..kube_node::Config::default()
    }
}

/// Starts every component under its own identity.
fn start_components(
    client: impl Fn(&str, &[&str]) -> Client + Clone + Send + Sync + 'static,
    dir: &std::path::Path,
    stop: &CancellationToken,
) {
    // Pods cannot start until the root CA is published.
    let config = kube_ctrl::Config { root_ca: "PEM".into(), ..kube_ctrl::Config::default() };
    let service_account_client = client.clone();
    let controllers = ControllerManager::new(client("system:kube-controller-manager", &[]), config)
        .acting_as(move |name| {
            let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
            service_account_client(&format!("system:serviceaccount:kube-system:{name}"), &groups)
        });
    tokio::spawn(controllers.run(stop.clone()));
    let scheduler =
        Scheduler::new(client("system:kube-scheduler", &[]), kube_sched::Config::default()).unwrap();
    tokio::spawn(scheduler.run(stop.clone()));
    let dataplane = Arc::new(Userspace::new(UserspaceConfig::default()));
    let config = kube_netproxy::Config { node_name: "n".into(), ..kube_netproxy::Config::default() };
    tokio::spawn(Proxy::new(client("system:kube-proxy", &[]), dataplane, config).run(stop.clone()));
    let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
    let node = client("system:node:n", &["system:nodes"]);
    let kubelet = Kubelet::new(node, runtime, Vec::new(), Clock::system(), kubelet_config(dir)).unwrap();
    tokio::spawn(kubelet.run(stop.clone()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rbac_and_node_authorizer_allow_component_requests() {
    let dir = tempfile::tempdir().unwrap();
    let forbidden = ForbiddenRequests::default();
    let pki = Pki::open(dir.path().join("pki"), jiff::Timestamp::now()).unwrap();
    let key = Some(pki.service_account_key().into());
    let config = kube_api::Config { service_account_key: key, ..kube_api::Config::default() };
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
    let modes = [AuthorizationMode::Node, AuthorizationMode::Rbac];
    let api = builder.authorization(modes).build().await.unwrap();
    let recorded = forbidden.clone();
    let client = move |user: &str, groups: &[&str]| client(&api, user, groups, &recorded);
    let stop = CancellationToken::new();
    let _stop_guard = stop.clone().drop_guard();
    start_components(client.clone(), dir.path(), &stop);

    let admin = client("admin", &["system:masters"]);
    let accounts: Api<ServiceAccount> = Api::default_namespaced(admin.clone());
    let exists = await_condition(accounts, "default", |account: Option<&ServiceAccount>| account.is_some());
    tokio::time::timeout(TIMEOUT, exists).await.expect("there is an account").unwrap();
    create::<ConfigMap>(&admin, json!({"metadata": {"name": "c"}, "data": {"a": "b"}})).await;
    create::<Secret>(&admin, json!({"metadata": {"name": "s"}, "stringData": {"a": "b"}})).await;
    let container = json!({"name": "c", "image": "pause", "envFrom": [{"configMapRef": {"name": "c"}}, {"secretRef": {"name": "s"}}],
        "volumeMounts": [{"name": "s", "mountPath": "/s"}, {"name": "c", "mountPath": "/c"}]});
    let volumes =
        json!([{"name": "s", "secret": {"secretName": "s"}}, {"name": "c", "configMap": {"name": "c"}}]);
    create::<Pod>(
        &admin,
        json!({"metadata": {"name": "p"}, "spec": {"containers": [container], "volumes": volumes}}),
    )
    .await;
    let pods: Api<Pod> = Api::default_namespaced(admin.clone());
    let runs = await_condition(pods.clone(), "p", conditions::is_pod_running());
    if tokio::time::timeout(TIMEOUT, runs).await.is_err() {
        let events = Api::<Event>::default_namespaced(admin).list(&ListParams::default()).await.unwrap();
        let messages: Vec<_> = events.items.into_iter().filter_map(|event| event.message).collect();
        panic!("refused: {:?}, said: {messages:?}", forbidden.lock().unwrap());
    }
    pods.delete("p", &DeleteParams::default().grace_period(1)).await.unwrap();
    let gone = await_condition(pods, "p", |pod: Option<&Pod>| pod.is_none());
    tokio::time::timeout(TIMEOUT, gone).await.expect("the pod goes").unwrap();
    // Gives the kubelet time to update its Lease and the node status.
    tokio::time::sleep(Duration::from_millis(500)).await;
    // Ignore two expected kinds of 403: no RBAC role covers alpha resources, which this server does not
    // serve, and some upstream roles do not allow Events.
    forbidden
        .lock()
        .unwrap()
        .retain(|request_line| !request_line.contains("alpha") && !request_line.contains("/events"));
    assert_eq!(*forbidden.lock().unwrap(), Vec::<String>::new());
}
