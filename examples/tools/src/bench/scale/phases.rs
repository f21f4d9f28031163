//! A cluster's life on a good day.

use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::link::JSON;
use super::load::{self, JOBS};
use super::stage::Stage;
use super::{faults, reflector, verify};
use crate::Failure;

/// The next Deployment comes when fewer pods than this are outstanding, so that a control plane sets its own pace.
const WINDOW: usize = 200;
/// Nodes that join at once.
const JOINING: usize = 100;

pub(super) async fn all(stage: &mut Stage, with_faults: bool) -> Result<(), Failure> {
    join(stage).await?;
    create(stage).await?;
    update(stage).await?;
    verify::all(stage).await?;
    lists(stage).await?;
    if with_faults {
        faults::list_storm(stage).await?;
        faults::restart(stage).await?;
        faults::lose_nodes(stage).await?;
        verify::all(stage).await?;
    }
    delete(stage).await
}

async fn join(stage: &mut Stage) -> Result<(), Failure> {
    // The simulated kubelets stand in for kube-proxy too.
    let binding = json!({"metadata": {"name": "simulated-proxies"}, "roleRef": {"kind": "ClusterRole", "name": "system:node-proxier"},
        "subjects": [{"kind": "Group", "name": "system:nodes"}]});
    stage.admin.write(Method::POST, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await;
    let size = stage.size;
    for number in 0..size {
        stage.until("nodes to join", |world| world.ready_nodes.len() + JOINING > number).await?;
        stage.nodes.push(stage.node(number)?);
    }
    stage.until("nodes to join", |world| world.ready_nodes.len() == size).await?;
    stage.end("join").map(drop)
}

async fn create(stage: &mut Stage) -> Result<(), Failure> {
    let (admin, size, mut asked) = (stage.admin.clone(), stage.size, 0);
    for namespace in load::namespaces(size) {
        admin.write(Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await;
    }
    admin.write(Method::POST, "/apis/apps/v1/namespaces/load-0/daemonsets", &load::daemon_set()).await;
    stage.until("the DaemonSet", |world| world.done("daemon") == size).await?;
    for batch in load::apps(size).chunks(4) {
        stage.until("pods to start", |world| asked < world.done("first") + WINDOW).await?;
        let objects: Vec<_> = batch.iter().flat_map(load::App::objects).collect();
        join_all(objects.iter().map(|(path, object)| admin.write(Method::POST, path, object))).await;
        asked += batch.iter().map(|app| app.replicas).sum::<usize>();
    }
    stage.until("pods to start", |world| world.done("first") == asked).await?;
    let pods = size + asked + jobs(stage).await?;
    let cpu = stage.end("create")?;
    stage.note("cpu-per-pod-ms", cpu * 1e3 / pods as f64);
    Ok(())
}

/// Runs the Jobs, and answers how many pods they had.
async fn jobs(stage: &mut Stage) -> Result<usize, Failure> {
    let mut asked = 0;
    for namespace in load::namespaces(stage.size) {
        for completions in JOBS {
            stage.until("Jobs", |world| asked < world.done("job") + WINDOW).await?;
            stage
                .admin
                .write(
                    Method::POST,
                    &format!("/apis/batch/v1/namespaces/{namespace}/jobs"),
                    &load::job(completions),
                )
                .await;
            asked += completions;
        }
    }
    stage.until("Jobs", |world| world.done("job") == asked).await?;
    Ok(asked)
}

async fn update(stage: &mut Stage) -> Result<(), Failure> {
    let patch = json!({"spec": {"template": {"metadata": {"labels": {"wave": "second"}}}}});
    let (pods, mut asked) = (stage.world.borrow().pods.len(), 0);
    for app in load::apps(stage.size).iter().filter(|app| app.is_updated()) {
        stage.until("rolling updates", |world| asked < world.done("second") + WINDOW).await?;
        stage.admin.write(Method::PATCH, &app.path(), &patch).await;
        asked += app.replicas;
    }
    stage.until("rolling updates", |world| world.done("second") == asked && world.pods.len() == pods).await?;
    stage.end("update").map(drop)
}

async fn lists(stage: &mut Stage) -> Result<(), Failure> {
    for (name, accept) in [("list-json-s", JSON), ("list-protobuf-s", "application/vnd.kubernetes.protobuf")]
    {
        let started = Instant::now();
        stage.admin.drain("/api/v1/pods", accept).await?;
        stage.note(name, started.elapsed().as_secs_f64());
    }
    let started = Instant::now();
    reflector::list(&stage.admin, "/api/v1/pods?").await;
    stage.note("list-pages-s", started.elapsed().as_secs_f64());
    stage.end("lists").map(drop)
}

async fn delete(stage: &mut Stage) -> Result<(), Failure> {
    let (admin, mut left) = (stage.admin.clone(), stage.world.borrow().pods.len());
    for batch in load::apps(stage.size).chunks(4) {
        stage.until("pods to go", |world| world.pods.len() < left + WINDOW).await?;
        join_all(batch.iter().map(async |app| admin.write(Method::DELETE, &app.path(), &json!({})).await))
            .await;
        left -= batch.iter().map(|app| app.replicas).sum::<usize>();
    }
    for namespace in load::namespaces(stage.size) {
        admin.write(Method::DELETE, &format!("/api/v1/namespaces/{namespace}"), &json!({})).await;
    }
    stage.until("pods to go", |world| world.pods.is_empty()).await?;
    while reflector::list(&admin, "/api/v1/namespaces?")
        .await
        .0
        .iter()
        .any(|one| one.metadata.name.starts_with("load-"))
    {
        stage.pause("namespaces to go").await?;
        admin.back_off().await;
    }
    verify::no_false_alarm(stage)?;
    stage.end("delete").map(drop)
}
