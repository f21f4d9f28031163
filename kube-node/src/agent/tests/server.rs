//! Tests of the kubelet's HTTP server with running pods.

use http::{Request, StatusCode};
use http_body_util::BodyExt;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tower::ServiceExt;

use super::*;
use crate::api::server::{AllowedClients, KubeletServer, Peer};

async fn get_logs(server: &KubeletServer, path: &str) -> (StatusCode, String) {
    get(server, &format!("/containerLogs/default/{path}")).await
}

async fn get(server: &KubeletServer, path: &str) -> (StatusCode, String) {
    send(server, Request::get(path).body(()).expect("a request")).await
}

async fn send(server: &KubeletServer, mut request: Request<()>) -> (StatusCode, String) {
    let groups = vec!["system:masters".to_owned()];
    request.extensions_mut().insert(Peer { user: "admin".to_owned(), groups });
    let response = server.clone().oneshot(request).await.expect("an answer");
    let status = response.status();
    let body = response.into_body().collect().await.expect("a body").to_bytes();
    (status, String::from_utf8(body.to_vec()).expect("text"))
}

#[tokio::test(start_paused = true)]
async fn container_logs_endpoint_explains_missing_log() {
    let cluster = KubeletFixture::new();
    let broken = Script { pull_error: Some("no such image".to_owned()), ..Script::default() };
    cluster.runtime.script("broken", broken);
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent =
        Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("an agent");
    let server = agent.server(AllowedClients::default());
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "broken"}])));
    let waits =
        |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "ImagePullBackOff";
    cluster.wait_for_pod("web", "ImagePullBackOff", waits).await;
    let waits = "container \"c\" in pod \"web\" is waiting to start: trying and failing to pull image";
    assert_eq!(get_logs(&server, "web/c").await, (StatusCode::BAD_REQUEST, waits.to_owned()));
    let previous = "previous terminated container \"c\" in pod \"web\" not found";
    assert_eq!(
        get_logs(&server, "web/c?previous=true").await,
        (StatusCode::BAD_REQUEST, previous.to_owned())
    );
    assert_eq!(get_logs(&server, "web/none").await.0, StatusCode::NOT_FOUND);
    assert_eq!(
        get_logs(&server, "none/c").await,
        (StatusCode::NOT_FOUND, "pod \"none\" not found".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn stats_summary_and_resource_metrics_report_pod_usage() {
    let cluster = KubeletFixture::new();
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent =
        Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("an agent");
    let server = agent.server(AllowedClients::default());
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    let mut web = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
    web["metadata"]["annotations"] =
        json!({"kwok.x-k8s.io/usage-cpu": "250m", "kwok.x-k8s.io/usage-memory": "10Mi"});
    cluster.api.put("pods", web);
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let summary = async |query: &str| {
        let (status, text) = get(&server, &format!("/stats/summary{query}")).await;
        assert_eq!(status, StatusCode::OK, "{text}");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    tokio::time::sleep(Duration::from_secs(20)).await;
    let all = summary("").await;
    assert_eq!(all["node"]["nodeName"], "n1");
    let container = &all["pods"][0]["containers"][0];
    assert_eq!(
        (&container["name"], &container["memory"]["workingSetBytes"]),
        (&json!("c"), &json!(10 << 20))
    );
    let millis = |of: &Value| of["cpu"]["usageNanoCores"].as_u64().map(|nanos| (nanos + 500_000) / 1_000_000);
    assert_eq!(millis(container), Some(250));
    assert!(all["node"]["fs"]["capacityBytes"].as_u64() > Some(0), "{all}");
    tokio::time::sleep(Duration::from_secs(20)).await;
    let short = summary("?only_cpu_and_memory=true").await;
    // The node's usage is the pod's plus a small baseline.
    assert_eq!(millis(&short["node"]), Some(300));
    assert_eq!(short["node"].get("fs"), None);
    let (_, metrics) = get(&server, "/metrics/resource").await;
    assert!(metrics.contains("\ncontainer_cpu_usage_seconds_total{container=\"c\",pod=\"web\""), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn metrics_count_each_container_termination_once() {
    let cluster = KubeletFixture::new();
    cluster.runtime.script(
        "crash",
        Script { run_for: Some(Duration::from_secs(1)), exit_code: 139, ..Script::default() },
    );
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent =
        Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("an agent");
    let server = agent.server(AllowedClients::default());
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    cluster.api.put("pods", pod("p", "Never", json!([{"name": "c", "image": "crash"}])));
    tokio::time::sleep(Duration::from_secs(100)).await;
    let (_, metrics) = get(&server, "/metrics").await;
    let line =
        r#"kubelet_terminated_containers_total{container_type="container",exit_code="139",reason="Error"} 1"#;
    assert!(metrics.lines().any(|found| found == line), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn checkpoint_endpoint_explains_its_failures() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let node_name = "n1".to_owned();
    let root_dir = dir.path().to_owned();
    let config = Config { node_name, root_dir, files: PodFilesMode::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent =
        Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("an agent");
    let server = agent.server(AllowedClients::default());
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    for (path, status, cause) in [
        ("web/c?timeout=5", StatusCode::INTERNAL_SERVER_ERROR, "with this runtime is not supported"),
        ("web/c?timeout=soon", StatusCode::BAD_REQUEST, "timeout"),
        ("web/none", StatusCode::NOT_FOUND, "not found"),
    ] {
        let request = Request::post(format!("/checkpoint/default/{path}")).body(()).expect("a request");
        let response = send(&server, request).await;
        assert!(response.0 == status && response.1.contains(cause), "{path}: {response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn head_request_for_metrics_is_authenticated() {
    let cluster = KubeletFixture::new();
    let server =
        KubeletServer::new(Arc::new(cluster.runtime.clone()), cluster.clock, AllowedClients::default());
    let response = server.oneshot(Request::head("/metrics").body(()).unwrap()).await.unwrap();
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
}

/// Returns the server of a node that runs the pod `web`, and allows 128 streams of a kind for each namespace.
async fn small_node_server(cluster: &KubeletFixture) -> KubeletServer {
    let config = Config {
        node_name: "n1".to_owned(),
        files: PodFilesMode::Skip,
        pod_data_limit: 32 << 20,
        ..Config::default()
    };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).unwrap();
    let server = agent.server(AllowedClients::default());
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    server
}

#[tokio::test(start_paused = true)]
async fn open_logs_are_limited_per_namespace() {
    let cluster = KubeletFixture::new();
    let server = small_node_server(&cluster).await;

    let mut open = Vec::new();
    for _ in 0..128 {
        let peer = Peer { user: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
        let request = Request::get("/containerLogs/default/web/c?follow=true").extension(peer).body(());
        open.push(server.clone().oneshot(request.unwrap()).await.unwrap());
    }
    assert_eq!(get_logs(&server, "web/c").await.0, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(get(&server, "/containerLogs/other/web/c").await.0, StatusCode::NOT_FOUND);

    open.pop();
    assert_eq!(get_logs(&server, "web/c").await.0, StatusCode::OK);
}

/// Asks for an upgrade to SPDY on a new connection. Returns the status code, and the connection.
async fn open_session(server: &KubeletServer, path: &str) -> (String, DuplexStream) {
    let (mut client, connection) = tokio::io::duplex(4096);
    let server = server.clone();
    let service = hyper::service::service_fn(move |mut request: Request<hyper::body::Incoming>| {
        let peer = Peer { user: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
        request.extensions_mut().insert(peer);
        server.clone().oneshot(request)
    });
    tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), service).with_upgrades());

    let protocols = "X-Stream-Protocol-Version: v4.channel.k8s.io, portforward.k8s.io";
    let request =
        format!("POST {path} HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n{protocols}\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    let mut start = *b"HTTP/1.1 000";
    client.read_exact(&mut start).await.unwrap();
    (String::from_utf8_lossy(&start[9..]).into_owned(), client)
}

#[tokio::test(start_paused = true)]
async fn exec_and_port_forward_sessions_are_limited_per_namespace() {
    let cluster = KubeletFixture::new();
    let server = small_node_server(&cluster).await;
    let paths = [
        "/exec/default/web/c?command=sh&output=1",
        "/attach/default/web/c?output=1",
        "/portForward/default/web",
    ];

    let mut open = Vec::new();
    for path in paths.iter().cycle().take(128) {
        let (status, connection) = open_session(&server, path).await;
        assert_eq!(status, "101", "{path}");
        open.push(connection);
    }
    for path in paths {
        assert_eq!(open_session(&server, path).await.0, "429", "{path}");
    }
    assert_eq!(open_session(&server, "/portForward/other/web").await.0, "404");
    assert_eq!(get_logs(&server, "web/c").await.0, StatusCode::OK);

    open.pop();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(open_session(&server, paths[0]).await.0, "101");
}
