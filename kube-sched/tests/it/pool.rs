//! The cluster-wide pool from the documentation of `Reserve`, simulated and live.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use kube_sched::framework::{Cycle, Filter, NodeFilter, Plugin, Profile, Reason, Status};
use kube_sched::snapshot::NodeView;
use kube_sched::{Config, PodBuilder, PodInfo, Simulation, takes_part};
use serde_json::{from_value, json};

use crate::cluster::{TestCluster, scheduled_condition};
use crate::placing::fleet;

#[derive(Debug)]
struct LicencePool {
    size: usize,
}

impl Plugin for LicencePool {
    fn name(&self) -> &'static str {
        "LicencePool"
    }

    takes_part!(Filter);
}

impl Filter for LicencePool {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        if !needs_licence(cycle.pod) {
            return None;
        }
        let in_use = cycle.snapshot.pods().filter(|pod| needs_licence(pod)).count();
        Some(Box::new(FreeLicences(self.size.saturating_sub(in_use))))
    }
}

struct FreeLicences(usize);

impl NodeFilter for FreeLicences {
    fn check(&mut self, _: NodeView<'_>) -> Result<(), Status> {
        if self.0 == 0 {
            return Err(Status::unschedulable(Reason::insufficient("licence")));
        }
        Ok(())
    }
}

fn needs_licence(pod: &PodInfo) -> bool {
    pod.labels().is_some_and(|labels| labels.contains_key("licence"))
}

fn profile() -> Profile {
    Profile::default().with(Arc::new(LicencePool { size: 1 }), 0)
}

fn licensed(name: &str) -> PodBuilder {
    PodInfo::builder(name).cpu(1).label("licence", "renderer").owner("ReplicaSet", "render")
}

/// Returns a fleet in which the pod `holder` has the only licence, and that pod's node.
fn exhausted() -> (Simulation, Arc<str>) {
    let mut cluster = fleet().with_profiles(&[profile()]);
    let node = cluster.place(&licensed("holder").build().expect("valid")).node.expect("it fits");
    assert_exhausted(&mut cluster);
    (cluster, node)
}

fn assert_exhausted(cluster: &mut Simulation) {
    let placement = cluster.place(&licensed("extra").build().expect("valid"));
    assert!(
        placement.rejections.iter().any(|it| it.reason == Reason::insufficient("licence")),
        "{placement:?}"
    );
}

fn assert_one_free(cluster: &mut Simulation) {
    let placement = cluster.place(&licensed("next").build().expect("valid"));
    assert!(placement.node.is_some(), "{}", placement.message);
    assert_exhausted(cluster);
}

#[test]
fn pool_is_released_by_removal() {
    let (mut cluster, _) = exhausted();
    cluster.remove("default/holder").unwrap();
    assert_one_free(&mut cluster);

    let (mut cluster, node) = exhausted();
    cluster.remove_node(&node).unwrap();
    assert_one_free(&mut cluster);
}

#[test]
fn pool_passes_to_the_replacement_of_a_drained_pod() {
    let (mut cluster, node) = exhausted();
    assert!(cluster.try_drain(&[&node]).unwrap().is_complete());

    let drain = cluster.drain(&[&node]).unwrap();
    assert!(drain.is_complete());
    assert_eq!(drain.placements.len(), 1);
    assert_exhausted(&mut cluster);
}

#[test]
fn pool_is_released_by_preemption() {
    let (mut cluster, node) = exhausted();
    let urgent =
        PodInfo::builder("urgent").cpu(4).priority(10).node_selector("kubernetes.io/hostname", &*node);
    assert_eq!(cluster.place(&urgent.build().unwrap()).victims.len(), 1);
    assert_one_free(&mut cluster);
}

#[test]
fn pool_lets_an_urgent_pod_preempt_a_holder() {
    let (mut cluster, _) = exhausted();
    let placement = cluster.place(&licensed("urgent").priority(10).build().unwrap());
    assert!(placement.node.is_some(), "{}", placement.message);
    assert_eq!(placement.victims[0].name(), "holder");
    assert_exhausted(&mut cluster);
}

#[test]
fn pool_of_a_fork_is_independent() {
    let (mut cluster, _) = exhausted();
    let mut fork = cluster.fork();
    assert_exhausted(&mut fork);

    fork.remove("default/holder").unwrap();
    assert_exhausted(&mut cluster);
    assert_one_free(&mut fork);

    cluster.remove("default/holder").unwrap();
    assert_one_free(&mut cluster);
}

#[test]
fn snapshot_pods_include_assumed_pods_and_those_of_deleted_nodes() {
    let mut snapshot = fleet().snapshot().fork();
    snapshot.assume(&licensed("holder").build().unwrap(), &"a".into());
    assert_eq!(snapshot.pods().count(), 1);

    snapshot.remove_node("a");
    assert_eq!(snapshot.pods().count(), 1);
    snapshot.remove_pod("default/holder");
    assert_eq!(snapshot.pods().count(), 0);
}

fn lacks_licence(pod: &Pod) -> bool {
    let message = scheduled_condition(pod).and_then(|condition| condition.message.as_deref());
    message.is_some_and(|message| message.contains("Insufficient licence"))
}

#[tokio::test]
async fn live_pool_is_released_by_deletion_and_preemption() {
    let cluster = TestCluster::start_with(Config { profiles: vec![profile()], ..Config::default() }).await;
    let class: PriorityClass = from_value(json!({"metadata": {"name": "urgent"}, "value": 10})).unwrap();
    Api::all(cluster.client.clone()).create(&PostParams::default(), &class).await.unwrap();
    cluster.ready_node("a", "4").await;
    let labels = json!({"licence": "renderer"});

    cluster.create_labelled("first", "1", labels.clone(), json!({})).await;
    cluster.wait_until_bound("first").await;
    cluster.create_labelled("second", "1", labels.clone(), json!({})).await;
    cluster.wait_for_pod("second", lacks_licence).await;

    // No kubelet confirms a graceful deletion here.
    let at_once = DeleteParams::default().grace_period(0);
    cluster.pods().delete("first", &at_once).await.unwrap();
    cluster.wait_until_bound("second").await;

    cluster
        .create_labelled("urgent", "1", labels, json!({"priorityClassName": "urgent", "priority": 10}))
        .await;
    cluster.wait_for_pod("second", |pod| pod.metadata.deletion_timestamp.is_some()).await;
    cluster.pods().delete("second", &at_once).await.unwrap();
    cluster.wait_until_bound("urgent").await;
    cluster.stop().await;
}
