//! Feature gates that change behavior and guard no field.

use std::io::Read;
use std::sync::Arc;

use http::Request;
use http_body_util::Full;
use kube_api::{ApiServer, BuildError, Config, Level, User};
use kube_store::MemoryStore;
use serde_json::json;

use crate::raw::{AdminFixture, collect};

async fn start(level: Level, gates: &[(&str, bool)]) -> Result<AdminFixture, BuildError> {
    let mut config = Config::default();
    gates.iter().try_for_each(|(name, is_on)| config.feature_gates.set(name, *is_on))?;
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).config(config).level(level).build().await?;
    Ok(AdminFixture { service: server.as_user(User::admin()), server })
}

#[tokio::test]
async fn strict_ip_validation_follows_its_feature_gate() {
    let endpoints = json!({"metadata": {"name": "a"}, "subsets": [{"addresses": [{"ip": "10.01.2.3"}]}]});
    for (level, setting, code) in [
        (Level::V1_35, None, 201),
        (Level::V1_35, Some(true), 422),
        (Level::V1_36, None, 422),
        (Level::V1_36, Some(false), 201),
    ] {
        let gate = setting.map(|is_on| ("StrictIPCIDRValidation", is_on));
        let admin = start(level, gate.as_slice()).await.unwrap();
        let response = admin.post("/api/v1/namespaces/default/endpoints", endpoints.clone()).await;
        assert_eq!(response.code, code, "{level} {setting:?}: {response:?}");
    }
}

#[tokio::test]
async fn disabling_a_locked_gate_fails_the_start() {
    let started = start(Level::V1_37, &[("RelaxedServiceNameValidation", false)]).await;
    assert!(matches!(started, Err(BuildError::InvalidConfig(_))));
}

#[tokio::test(start_paused = true)]
async fn only_watch_lists_are_compressed() {
    let list = "&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";
    for (level, query, is_compressed) in
        [(Level::V1_37, list, true), (Level::V1_37, "", false), (Level::V1_36, list, false)]
    {
        let admin = start(level, &[]).await.unwrap();
        let request = Request::get(format!("/api/v1/namespaces?watch=true&timeoutSeconds=1{query}"));
        let request = request.header("accept-encoding", "gzip").body(Full::default()).unwrap();
        let response = collect(admin.send(request).await).await;
        assert_eq!(response.headers.contains_key("content-encoding"), is_compressed, "{level} {query}");
        if is_compressed {
            let mut events = String::new();
            flate2::read::GzDecoder::new(&response.bytes[..]).read_to_string(&mut events).unwrap();
            assert!(events.contains("kube-system") && events.contains("initial-events-end"), "{events}");
            assert!(response.bytes.len() < events.len());
        }
    }
}

#[tokio::test]
async fn metrics_are_protobuf_only_with_native_histograms() {
    let protobuf =
        "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
    for (level, setting, is_protobuf) in
        [(Level::V1_36, None, false), (Level::V1_37, None, true), (Level::V1_37, Some(false), false)]
    {
        let admin = start(level, setting.map(|is_on| ("NativeHistograms", is_on)).as_slice()).await.unwrap();
        let request = Request::get("/metrics").header("accept", protobuf).body(Full::default()).unwrap();
        let response = collect(admin.send(request).await).await;
        let content_type = response.headers["content-type"].to_str().unwrap();
        assert_eq!(content_type.contains("protobuf"), is_protobuf, "{level} {setting:?}");
    }
}

#[tokio::test]
async fn metrics_count_lists_and_end_histograms_with_infinity() {
    let admin = start(Level::V1_37, &[]).await.unwrap();
    let path = "/api/v1/namespaces/default/podtemplates";
    let template = json!({"spec": {"containers": [{"name": "a", "image": "i"}]}});
    admin.post(path, json!({"metadata": {"name": "a"}, "template": template})).await.ok();
    let version = admin.get(path).await.ok()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    admin.get(&format!("{path}?resourceVersion={version}&resourceVersionMatch=Exact")).await.ok();
    let text = String::from_utf8(admin.get("/metrics").await.bytes.to_vec()).unwrap();
    let of = r#"group="",resource="podtemplates""#;
    for line in [
        format!(r#"apiserver_storage_list_returned_objects_total{{{of},storage="watchcache"}} 1"#),
        format!(r#"apiserver_storage_list_fetched_objects_total{{{of},storage="etcd"}} 1"#),
        format!(r#"apiserver_storage_list_duration_seconds_bucket{{{of},streamed="false",le="+Inf"}} 1"#),
        format!(r#"apiserver_watch_events_dispatch_duration_seconds_count{{{of},stage="total"}} 1"#),
        format!("apiserver_watch_cache_initialization_duration_seconds_count{{{of}}} 1"),
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_effective_default_storage_class_is_marked_from_1_37() {
    let path = "/apis/storage.k8s.io/v1/storageclasses";
    for (level, expected) in [(Level::V1_36, "b (default)"), (Level::V1_37, "b")] {
        let admin = start(level, &[]).await.unwrap();
        for name in ["b", "a"] {
            let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
            admin
                .post(
                    path,
                    json!({"metadata": {"name": name, "annotations": annotations}, "provisioner": "p"}),
                )
                .await
                .ok();
        }
        let request = Request::get(path).header("accept", "application/json;as=Table;v=v1;g=meta.k8s.io");
        let table = collect(admin.send(request.body(Full::default()).unwrap()).await).await.ok();
        assert_eq!([0, 1].map(|at| table["rows"][at]["cells"][0].clone()), ["a (default)", expected]);
    }
}

#[tokio::test]
async fn claim_template_keeps_a_cross_namespace_source_for_validation() {
    let admin = start(Level::V1_37, &[]).await.unwrap();
    let claim = json!({"metadata": {"name": "a"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
        "dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "b", "namespace": "Bad!"},
    }});
    let labels = json!({"a": "b"});
    let set = json!({"metadata": {"name": "a"}, "spec": {
        "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "i"}]}},
    }});
    let (code, _, message) = admin.post("/apis/apps/v1/namespaces/default/statefulsets", set).await.status();
    assert!(code == 422 && message.contains("dataSourceRef.namespace"), "{message}");
    let created = admin.post("/api/v1/namespaces/default/persistentvolumeclaims", claim).await.ok();
    assert!(created["spec"]["dataSourceRef"].is_null());
}
