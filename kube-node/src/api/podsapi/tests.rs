use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use prost::Message;
use serde_json::{Value, json};
use tokio::sync::watch;
use tonic::Code;

use super::{PodRegistry, messages::*, registry::WATCH_CAPACITY, server::watch_events};
use crate::host::rpc::PluginConnection;

/// Encodes a pod as its name.
fn encode(pod: &Value) -> Option<Vec<u8>> {
    let raw = pod["metadata"]["name"].as_str()?.to_owned().into();
    Some([&b"k8s\0"[..], &Envelope { raw }.encode_to_vec()[..]].concat())
}

fn pod(uid: &str, name: &str) -> Pod {
    serde_json::from_value(json!({"metadata": {"uid": uid, "name": name}})).unwrap()
}

#[tokio::test]
async fn pods_api_watch_sends_existing_pods_then_changes() {
    let pods = PodRegistry::new(encode);
    pods.publish(&pod("1", "a"));
    let events = watch_events(&pods);
    for (uid, name) in [("1", "a"), ("1", "b"), ("2", "c")] {
        pods.publish(&pod(uid, name));
    }
    pods.remove("1");
    drop(pods);
    let events: Vec<_> =
        events.map(|event| event.map(|event| (event.kind, event.pod)).unwrap()).collect().await;
    assert_eq!(
        events,
        [(1, "a"), (4, ""), (2, "b"), (1, "c"), (3, "b")].map(|(kind, pod)| (kind, bytes::Bytes::from(pod)))
    );
}

#[tokio::test]
async fn pods_api_watch_fails_for_slow_client() {
    let pods = PodRegistry::new(encode);
    let events = watch_events(&pods);
    (0..=WATCH_CAPACITY).for_each(|n| pods.publish(&pod("1", &n.to_string())));
    assert_eq!(events.skip(1).next().await.unwrap().unwrap_err().code(), Code::ResourceExhausted);
}

#[tokio::test]
async fn pods_api_lists_and_gets_pods_from_its_version_on() {
    let root = tempfile::tempdir().unwrap();
    let pods = Arc::new(PodRegistry::new(encode));
    pods.publish(&pod("1", "a"));
    let (minor, receiver) = watch::channel(Some(37));
    let calls = async {
        let (client, _connection) = loop {
            match PluginConnection::connect(&root.path().join("pods-api/pods-api.sock")).await {
                Ok(connected) => break connected,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        };
        let list = || client.call::<_, ListPodsResponse>("/v1alpha1.Pods/ListPods", Empty {});
        let get = |uid: &str| {
            client.call::<_, GetPodResponse>("/v1alpha1.Pods/GetPod", GetPodRequest { pod_uid: uid.into() })
        };
        assert_eq!(list().await.unwrap().pods, ["a"]);
        assert_eq!(get("1").await.unwrap().pod, "a");
        assert_eq!(get("2").await.unwrap_err().code(), Code::NotFound);
        minor.send_replace(Some(36));
        assert_eq!(list().await.unwrap_err().code(), Code::FailedPrecondition);
    };
    tokio::select! {
        () = super::serve(root.path(), pods, receiver) => unreachable!("the server never returns"),
        called = tokio::time::timeout(Duration::from_secs(60), calls) => called.unwrap(),
    }
}
