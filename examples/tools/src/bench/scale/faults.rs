//! Bad moments.

use std::rc::Rc;

use futures::future::join_all;
use http::Method;
use serde_json::json;

use super::link::{JSON, Link};
use super::objects::node_name;
use super::observer::World;
use super::stage::{OTHERS, Stage};
use crate::Failure;

const LISTERS: usize = 50;
/// Longer than a node's grace period.
const AFTERMATH: f64 = 60.0;

/// Users who are subject to flow control list all pods at once; one who is refused asks again.
pub(super) async fn list_storm(stage: &mut Stage) -> Result<(), Failure> {
    let binding = json!({"metadata": {"name": "listers"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "Group", "name": "listers"}]});
    stage.admin.write(Method::POST, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await;
    let links =
        (0..LISTERS).map(|number| stage.link(OTHERS + 10 + number, &format!("lister-{number}"), "listers"));
    let list = async |link: Rc<Link>| {
        while link.drain("/api/v1/pods", JSON).await.is_err() {
            link.back_off().await;
        }
    };
    let lists =
        tokio::task::spawn_local(join_all(links.collect::<Result<Vec<_>, _>>()?.into_iter().map(list)));
    stage.until("50 lists", |_| lists.is_finished()).await?;
    stage.end("list-storm").map(drop)
}

/// The control plane is killed, and all nodes come back at once.
pub(super) async fn restart(stage: &mut Stage) -> Result<(), Failure> {
    stage.plane.crash().await?;
    stage.api_ready().await?;
    stage.note("restart-api-ready-s", stage.elapsed());
    let (app, running) = (stage.apps.last().ok_or("no Deployment")?, running(&stage.world.borrow()));
    let (path, replicas) = (app.path(), app.replicas);
    // A pod more shows that controllers, scheduler and nodes are back.
    for more in [1, 0] {
        stage.admin.write(Method::PATCH, &path, &json!({"spec": {"replicas": replicas + more}})).await;
        stage.until("a pod after the restart", |world| self::running(world) == running + more).await?;
    }
    stage.note("restart-scaled-s", stage.elapsed());
    let end = stage.elapsed() + AFTERMATH;
    while stage.elapsed() < end {
        stage.pause("the aftermath").await?;
    }
    stage.end("restart").map(drop)
}

fn running(world: &World) -> usize {
    ["first", "second", "daemon"].into_iter().map(|wave| world.done(wave)).sum()
}

/// A third of the nodes, of all zones, fall silent until all their pods are marked not ready, and come back before these are evicted.
pub(super) async fn lose_nodes(stage: &mut Stage) -> Result<(), Failure> {
    let (size, lost, before) = (stage.size, stage.size / 3, running(&stage.world.borrow()));
    let mut pods = 0;
    for (node, tasks) in stage.nodes.iter_mut().take(lost) {
        tasks.abort_all();
        pods += node.pods.take().values().filter(|held| held.runs).count();
    }
    stage.world.borrow_mut().lost = (0..lost).map(node_name).collect();
    stage.until("lost nodes to be NotReady", |world| world.ready_nodes.len() <= size - lost).await?;
    stage.note("lost-nodes-noticed-s", stage.elapsed());
    stage.until("their pods to be not ready", |world| running(world) <= before - pods).await?;
    stage.end("lost-nodes")?;
    let back = (0..lost).map(|number| stage.node(number)).collect::<Result<Vec<_>, _>>()?;
    stage.nodes.splice(..lost, back);
    stage
        .until("nodes to be back", |world| world.ready_nodes.len() == size && running(world) == before)
        .await?;
    stage.world.borrow_mut().lost.clear();
    stage.end("nodes-back").map(drop)
}
