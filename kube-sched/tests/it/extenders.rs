//! Tests of the requests sent to extenders and the effects of their responses.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use kube::Client;
use kube::client::Body;
use kube_sched::framework::Registry;
use kube_sched::{Config, Extender, ExtenderConfig, Settings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::api::FakeApi;
use crate::{node, pod, run_with, written};

type RequestLog = Arc<Mutex<Vec<(String, Value)>>>;

/// A mock extender that responds to each verb with the given function; a null response becomes a 500.
fn mock_extender(config: ExtenderConfig, answer: fn(&str, &Value) -> Value) -> (Extender, RequestLog) {
    let requests = RequestLog::default();
    let log = Arc::clone(&requests);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let log = Arc::clone(&log);
        async move {
            let verb = request.uri().path().trim_start_matches('/').to_owned();
            let body = request.into_body().collect().await.expect("a body").to_bytes();
            let body: Value = serde_json::from_slice(&body).expect("JSON");
            let answer = answer(&verb, &body);
            log.lock().push((verb, body));
            let code = if answer.is_null() { 500 } else { 200 };
            let answer = Full::new(bytes::Bytes::from(answer.to_string()));
            Ok::<_, Infallible>(http::Response::builder().status(code).body(answer).expect("valid"))
        }
    });
    (Extender::new(config, Client::new(service, "default")), requests)
}

fn config_with_extender(extender: Extender) -> Config {
    Config { extenders: vec![extender], ..Config::default() }
}

fn filter_config() -> ExtenderConfig {
    ExtenderConfig { filter_verb: "filter".into(), node_cache_capable: true, ..ExtenderConfig::default() }
}

fn two_nodes() -> FakeApi {
    FakeApi::new(vec![node("n1", "4"), node("n2", "4")], vec![pod("p", "1", "default-scheduler")])
}

fn has_binding(api: &FakeApi) -> bool {
    !written(api, "POST", "/binding").is_empty()
}

fn bound_node(api: &FakeApi) -> Value {
    written(api, "POST", "/binding")[0]["target"]["name"].clone()
}

async fn failure_reason_and_message(config: Config, api: &FakeApi) -> (Value, Value) {
    run_with(config, api, |api| !written(api, "PATCH", "/status").is_empty()).await;
    let condition = &written(api, "PATCH", "/status")[0]["status"]["conditions"][0];
    (condition["reason"].clone(), condition["message"].clone())
}

#[tokio::test(start_paused = true)]
async fn extender_filter_restricts_feasible_nodes() {
    // Response field names are case-insensitive, as in upstream.
    let (mock, requests) =
        mock_extender(filter_config(), |_, _| json!({"nodenames": ["n2"], "FailedNodes": {"n1": "too hot"}}));
    let api = two_nodes();
    run_with(config_with_extender(mock), &api, has_binding).await;
    assert_eq!(bound_node(&api), "n2");
    let (verb, args) = requests.lock()[0].clone();
    let mut names: Vec<_> =
        args["NodeNames"].as_array().expect("names").iter().map(Value::to_string).collect();
    names.sort();
    assert_eq!((verb.as_str(), names), ("filter", vec!["\"n1\"".to_owned(), "\"n2\"".to_owned()]));
    assert_eq!((&args["Pod"]["metadata"]["name"], &args["Nodes"]), (&json!("p"), &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn extender_without_node_cache_receives_full_nodes() {
    let config = ExtenderConfig { node_cache_capable: false, ..filter_config() };
    let (mock, requests) = mock_extender(config, |_, args| {
        let nodes = args["Nodes"]["items"].as_array().expect("nodes").iter();
        let left: Vec<_> = nodes.filter(|node| node["metadata"]["annotations"]["cold"] == "yes").collect();
        json!({"Nodes": {"items": left}})
    });
    let mut cold = node("n2", "4");
    cold["metadata"]["annotations"] = json!({"cold": "yes"});
    let api = FakeApi::new(vec![node("n1", "4"), cold], vec![pod("p", "1", "default-scheduler")]);
    run_with(config_with_extender(mock), &api, has_binding).await;
    assert_eq!(bound_node(&api), "n2");
    assert_eq!(requests.lock()[0].1["NodeNames"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn extender_failure_reasons_appear_in_pod_condition() {
    let (mock, _) = mock_extender(
        filter_config(),
        |_, _| json!({"NodeNames": [], "FailedNodes": {"n1": "too hot"}, "FailedAndUnresolvableNodes": {"n2": "on fire"}}),
    );
    let (reason, text) = failure_reason_and_message(config_with_extender(mock), &two_nodes()).await;
    assert_eq!(reason, "Unschedulable");
    let text = text.as_str().expect("a text");
    assert!(
        text.starts_with(
            "0/2 nodes are available: 1 on fire, 1 too hot. no new claims to deallocate, preemption: "
        ),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn extender_error_fails_scheduling_unless_ignorable() {
    let answers: [fn(&str, &Value) -> Value; 3] =
        [|_, _| Value::Null, |_, _| json!({"Error": "no idea"}), |_, _| json!({"NodeNames": ["elsewhere"]})];
    for answer in answers {
        let (mock, _) = mock_extender(filter_config(), answer);
        let (reason, text) = failure_reason_and_message(config_with_extender(mock), &two_nodes()).await;
        assert_eq!(reason, "SchedulerError", "{text}");
        let (mock, _) = mock_extender(ExtenderConfig { ignorable: true, ..filter_config() }, answer);
        run_with(config_with_extender(mock), &two_nodes(), has_binding).await;
    }
}

#[tokio::test(start_paused = true)]
async fn extender_scores_are_scaled_by_ten_times_weight() {
    let config = |weight| ExtenderConfig {
        prioritize_verb: "rank".into(),
        node_cache_capable: true,
        weight,
        ..ExtenderConfig::default()
    };
    // The Score plugins prefer the empty node, but by a smaller margin than an extender's score can add.
    let mut placed = pod("placed", "2", "default-scheduler");
    placed["spec"]["nodeName"] = "used".into();
    let nodes = || vec![node("empty", "4"), node("used", "4")];
    for (weight, answer, expected) in [
        (1, json!([{"Host": "used", "Score": 0}]), "empty"),
        (5, json!([{"Host": "used", "Score": 10}]), "used"),
    ] {
        let answers: fn(&str, &Value) -> Value = if answer[0]["Score"] == 0 {
            |_, _| json!([{"Host": "used", "Score": 0}])
        } else {
            |_, _| json!([{"Host": "used", "Score": 10}])
        };
        let (mock, requests) = mock_extender(config(weight), answers);
        let api = FakeApi::new(nodes(), vec![placed.clone(), pod("p", "1", "default-scheduler")]);
        run_with(config_with_extender(mock), &api, has_binding).await;
        assert_eq!(bound_node(&api), expected);
        assert_eq!(requests.lock()[0].0, "rank");
    }
}

#[tokio::test(start_paused = true)]
async fn extender_binds_pod_or_falls_back_if_ignorable() {
    let config =
        |ignorable| ExtenderConfig { bind_verb: "bind".into(), ignorable, ..ExtenderConfig::default() };
    let scheduled =
        |api: &FakeApi| written(api, "POST", "/events").iter().any(|event| event["reason"] == "Scheduled");
    let (mock, requests) = mock_extender(config(false), |_, _| json!({}));
    let api = two_nodes();
    run_with(config_with_extender(mock), &api, scheduled).await;
    assert!(!has_binding(&api), "nobody else binds");
    let (_, args) = requests.lock()[0].clone();
    assert_eq!(
        (&args["PodName"], &args["PodNamespace"], &args["PodUID"]),
        (&json!("p"), &json!("ns"), &json!("p"))
    );
    assert!(args["Node"].is_string());
    let (mock, _) = mock_extender(config(true), |_, _| json!({"Error": "not today"}));
    let api = two_nodes();
    run_with(config_with_extender(mock), &api, scheduled).await;
    assert!(has_binding(&api), "somebody has to");
}

#[tokio::test(start_paused = true)]
async fn extender_is_called_only_for_managed_resources() {
    let config =
        ExtenderConfig { managed_resources: ["example.com/gpu".to_owned()].into(), ..filter_config() };
    let (mock, requests) = mock_extender(config, |_, _| json!({"NodeNames": []}));
    let mut gpu_pod = pod("wanting", "1", "default-scheduler");
    gpu_pod["spec"]["containers"][0]["resources"]["limits"] = json!({"example.com/gpu": "1"});
    let api = FakeApi::new(vec![node("n1", "4")], vec![pod("p", "1", "default-scheduler"), gpu_pod]);
    run_with(config_with_extender(mock), &api, |api| {
        has_binding(api) && !written(api, "PATCH", "/status").is_empty()
    })
    .await;
    assert!(requests.lock().iter().all(|(_, args)| args["Pod"]["metadata"]["name"] == "wanting"));
}

#[tokio::test(start_paused = true)]
async fn extender_narrows_preemption_candidates() {
    let config = ExtenderConfig {
        preempt_verb: "preempt".into(),
        node_cache_capable: true,
        ..ExtenderConfig::default()
    };
    let (mock, requests) = mock_extender(config, |_, args| {
        let spared = args["NodeNameToMetaVictims"]["n2"].clone();
        json!({"NodeNameToMetaVictims": {"n2": spared}})
    });
    let placed = |name: &str, node: &str, priority: i32| {
        let mut pod = pod(name, "2", "default-scheduler");
        pod["spec"]["nodeName"] = node.into();
        pod["spec"]["priority"] = priority.into();
        pod
    };
    let mut waiting = pod("p", "2", "default-scheduler");
    waiting["spec"]["priority"] = 10.into();
    let api = FakeApi::new(
        vec![node("n1", "2"), node("n2", "2")],
        vec![placed("v1", "n1", 1), placed("v2", "n2", 2), waiting],
    );
    run_with(config_with_extender(mock), &api, |api| !written(api, "DELETE", "/pods/").is_empty()).await;
    assert_eq!(written(&api, "DELETE", "/pods/v2").len(), 1, "{:#?}", api.written());
    let victims = requests.lock()[0].1["NodeNameToMetaVictims"].clone();
    assert_eq!(victims["n1"], json!({"Pods": [{"UID": "v1"}], "NumPDBViolations": 0}));
}

#[tokio::test]
async fn extender_from_config_is_called_over_http() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut request = Vec::new();
        while !request.ends_with(b"}") {
            stream.read_buf(&mut request).await.expect("a request");
        }
        let answer = r#"{"NodeNames":["n1"]}"#;
        let head =
            format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", answer.len());
        stream.write_all((head + answer).as_bytes()).await.expect("an answer");
        String::from_utf8(request).expect("text")
    });
    let text = format!(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nextenders: [{{urlPrefix: 'http://{address}/base/', \
         filterVerb: filter, nodeCacheCapable: true, httpTimeout: 20s, managedResources: [{{name: example.com/gpu, ignoredByScheduler: true}}]}}]"
    );
    let settings = Settings::from_yaml(&text, &Registry::default()).expect("valid");
    let mut config = settings.scheduler;
    let [extender] = settings.extenders.as_slice() else { panic!("one extender") };
    assert_eq!(extender.http_timeout, Duration::from_secs(20));
    config.extenders.push(Extender::connect(extender.clone()).await.expect("connected"));
    let mut gpu_pod = pod("p", "1", "default-scheduler");
    gpu_pod["spec"]["containers"][0]["resources"]["requests"]["example.com/gpu"] = "1".into();
    // No node has this resource; the scheduler ignores it because the extender manages it.
    let api = FakeApi::new(vec![node("n1", "4")], vec![gpu_pod]);
    run_with(config, &api, has_binding).await;
    let request = serving.await.expect("served");
    assert!(request.starts_with("POST /base/filter HTTP/1.1"), "{request}");
}
