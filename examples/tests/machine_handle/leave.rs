//! Tests a worker that leaves its cluster while it runs in the calling process.

use kube_cluster::machine::{self, ErrorKind, Machine};
use serde_json::json;

use crate::fixture::{MachineFixture, wait_until};
use crate::{config, join_worker};

/// Runs a pod on the node `two`, with a budget that forbids its eviction.
async fn run_protected_pod(host: &MachineFixture) {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"nodeName": "two", "containers": [{"name": "web", "image": "web"}]}});

    wait_until(|| host.has_object("serviceaccount/default")).await;
    host.kubectl("create poddisruptionbudget web --selector=app=web --min-available=1").unwrap();
    host.create(&pod).unwrap();
    wait_until(|| host.kubectl("get pod web -o jsonpath={.status.phase}").unwrap() == "Running").await;
}

/// Gives the pod a controller that does not replace it.
fn add_controller(host: &MachineFixture) {
    let uid = host.kubectl("create configmap owner -o jsonpath={.metadata.uid}").unwrap();
    let owner =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "controller": true});
    let patch = json!({"metadata": {"ownerReferences": [owner]}});
    host.kubectl(&format!("patch pod web --type merge --patch {patch}")).unwrap();
}

#[tokio::test]
async fn embedded_worker_drains_itself_and_leaves() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = Machine::start(config(&host, "one")).await.unwrap();

    let neighbor = host.neighbor();
    host.shell("ip address add 192.0.2.11/24 dev eth0").unwrap();
    let worker = join_worker(&host, config(&neighbor, "two")).await;
    run_protected_pod(&host).await;

    let refusal = worker.leave_procedure().execute().await.unwrap_err();
    assert!(refusal.to_string().contains("default/web (no controller)"), "{refusal}");
    assert_eq!(host.kubectl("get node two -o jsonpath={.spec.unschedulable}").unwrap(), "");
    add_controller(&host);

    assert_eq!(first.leave_procedure().execute().await.unwrap_err().kind(), ErrorKind::Refused);
    let mut blocked = worker.leave_procedure();
    blocked.timeout = std::time::Duration::from_secs(1);
    assert_eq!(blocked.execute().await.unwrap_err().kind(), ErrorKind::NeedsForce);
    assert!(first.is_ready() && worker.is_ready() && host.has_object("pod/web"));

    host.kubectl("delete poddisruptionbudget web").unwrap();
    let report = worker.leave_procedure().execute().await.unwrap();
    assert!(report.steps[0].starts_with("drain the node"), "{report:?}");
    assert!(!host.has_object("pod/web") && !host.has_object("node/two"));
    assert!(!machine::has_joined(&neighbor.path("data")));

    assert_eq!(worker.ready().await.unwrap_err().kind(), ErrorKind::Stopped);
    worker.stop().await.unwrap();
    first.stop().await.unwrap();
}
