//! Tests determinism: the same seed produces the same sequence of store writes.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use kube_cluster::TestCluster;
use kube_store::{KeyRange, WatchRequest};

use crate::operator::{CRD, DATABASE, run_operator};

/// Records every store write, including its value, during an operator deployment, a rollout and a node failure.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn record_writes(seed: u64) -> Vec<String> {
    let cluster = TestCluster::builder().nodes(3).seed(seed).start().await.unwrap();
    let from_start =
        WatchRequest { start_revision: Some(1), ..WatchRequest::new(KeyRange::Prefix("/registry/".into())) };
    let writes = cluster.store().watch(from_start).await.unwrap();
    let writes =
        tokio::spawn(writes.take_until(tokio::time::sleep(Duration::from_secs(480))).collect::<Vec<_>>());
    cluster.apply(CRD).await.unwrap();
    tokio::spawn(run_operator(cluster.client()));
    for web in [
        crate::deployment_manifest("web", 5),
        crate::deployment_manifest("web", 4).replace("image: app", "image: new"),
    ] {
        cluster.apply(&format!("{DATABASE}\n---\n{web}")).await.unwrap();
        cluster.wait_ready::<Deployment>("web").await.unwrap();
    }
    cluster.node("node-2").kill();
    let events = writes.await.unwrap().into_iter().flat_map(|response| response.unwrap().events);
    events
        .map(|event| {
            format!(
                "{} {:?} {}",
                event.kv.mod_revision,
                event.kv.key,
                String::from_utf8_lossy(&event.kv.value)
            )
        })
        .collect()
}

#[test]
fn same_seed_produces_identical_store_writes() {
    let first = record_writes(7);
    assert!(first.len() > 500, "{}", first.len());
    for run in 1..test_support::sweep_size(2, 3) {
        let again = record_writes(7);
        let difference = first.iter().zip(&again).find(|(first, again)| first != again);
        assert!(difference.is_none(), "run {run}:\n{}\n{}", difference.unwrap().0, difference.unwrap().1);
        assert_eq!(first.len(), again.len());
    }
    assert_ne!(first, record_writes(8));
}
