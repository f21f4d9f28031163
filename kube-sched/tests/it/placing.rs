//! Placing pods and groups in a simulation that is built in code.

use std::sync::Arc;

use kube_sched::framework::{Binding, Permit, PermitDecision, Plugin, Profile, Reason, Status};
use kube_sched::{Error, NodeInfo, PodInfo, Simulation, Snapshot, takes_part, testing};
use serde_json::json;

const GPU: &str = "nvidia.com/gpu";

/// The nodes `a` and `b`, with four CPUs each.
pub(crate) fn fleet() -> Simulation {
    let mut fleet = Simulation::default();
    for name in ["a", "b"] {
        fleet.add_node(NodeInfo::builder(name).cpu(4).build().expect("valid"));
    }
    fleet
}

pub(crate) fn pod(name: &str, cpu: u32) -> PodInfo {
    PodInfo::builder(name).cpu(cpu).build().expect("valid")
}

/// A pod that a controller replaces.
pub(crate) fn replica(name: &str, cpu: u32) -> PodInfo {
    PodInfo::builder(name).cpu(cpu).owner("ReplicaSet", "web").build().expect("valid")
}

fn urgent(name: &str, cpu: u32) -> PodInfo {
    PodInfo::builder(name).cpu(cpu).priority(10).build().expect("valid")
}

/// A fleet that is full, with two replicas on each node.
fn full_fleet() -> Simulation {
    let mut fleet = fleet();
    fleet.place_group(&["p", "q", "r", "s"].map(|name| replica(name, 2))).expect("they fit");
    fleet
}

/// Each pod with its node and its request, in the simulation's order.
fn state(cluster: &Simulation) -> Vec<String> {
    let describe =
        |pod: &Arc<PodInfo>| format!("{} {:?} {}", pod.key, pod.node_name, pod.requests.get("cpu"));
    cluster.all_pods().map(describe).collect()
}

#[test]
fn failed_place_keeps_the_placed_pod_of_that_name() {
    let mut fleet = full_fleet();
    let before = state(&fleet);
    assert!(fleet.place(&pod("p", 99)).node.is_none());
    assert_eq!(state(&fleet), before);

    assert!(fleet.place(&pod("p", 1)).node.is_some());
    assert_eq!(fleet.snapshot().pod("default/p").unwrap().requests.get("cpu"), 1000);
}

#[test]
fn only_a_successful_place_replaces_the_pending_pod_of_that_name() {
    let mut fleet = full_fleet();
    fleet.remove_node("a").unwrap();
    let name = fleet.pending()[0].name().to_owned();

    assert!(fleet.place(&pod(&name, 99)).node.is_none());
    assert_eq!(fleet.pending().len(), 2);
    assert!(fleet.place(&pod(&name, 0)).node.is_some());
    assert_eq!(fleet.pending().len(), 1);
}

#[test]
fn failed_place_creates_no_claim() {
    let volume = json!({"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}});
    let mut fleet = fleet();
    assert!(fleet.place(&testing::pod("db", json!({"spec": {"volumes": [volume]}}))).node.is_none());
    assert!(fleet.snapshot().storage().persistent_volume_claim("ns/db-data").is_none());
}

#[derive(Debug)]
struct PermitNothing;

impl Plugin for PermitNothing {
    fn name(&self) -> &'static str {
        "PermitNothing"
    }

    takes_part!();
}

impl Permit for PermitNothing {
    fn permit(&self, _: &Snapshot, _: &Binding<'_>) -> Result<PermitDecision, Status> {
        Err(Status::unschedulable("not permitted"))
    }
}

#[test]
fn place_that_fails_after_preemption_restores_the_victims() {
    let mut fleet = full_fleet().with_profiles(&[Profile::default().with(Arc::new(PermitNothing), 0)]);
    let before = state(&fleet);

    let placement = fleet.place(&urgent("urgent", 4));
    assert_eq!(placement.reasons["not permitted"], 1);
    assert!(placement.victims.is_empty());
    assert_eq!(state(&fleet), before);
}

#[test]
fn group_that_does_not_fit_changes_nothing() {
    let mut fleet = full_fleet();
    let before = state(&fleet);

    let error = fleet.place_group(&["p", "x", "y"].map(|name| urgent(name, 4))).unwrap_err();
    assert_eq!((error.fitting, error.unplaced.pod.name()), (2, "y"));
    assert_eq!(error.unplaced.reasons_on("b"), [Reason::insufficient("cpu")]);
    assert_eq!(state(&fleet), before);
}

#[test]
fn group_that_fits_preempts_and_keeps_its_order() {
    let mut fleet = full_fleet();
    let placements = fleet.place_group(&[pod("idle", 0), urgent("x", 4)]).unwrap();

    let results: Vec<_> = placements.iter().map(|it| (it.pod.name(), it.victims.len())).collect();
    assert_eq!(results, [("idle", 0), ("x", 2)]);
    assert_eq!(fleet.pending().len(), 2);
}

#[test]
fn group_member_may_need_a_later_one() {
    let term = json!({"labelSelector": {"matchLabels": {"role": "leader"}}, "topologyKey": "kubernetes.io/hostname"});
    let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let worker = testing::pod("worker", json!({"spec": {"affinity": affinity}}));
    let leader = PodInfo::builder("leader").namespace("ns").label("role", "leader").build().unwrap();

    let placements = fleet().place_group(&[worker, leader]).unwrap();
    assert_eq!(placements[0].node, placements[1].node);
}

#[test]
fn group_with_a_repeated_name_is_refused() {
    let error = fleet().place_group(&[pod("x", 1), pod("x", 1)]).unwrap_err();
    assert_eq!(error.unplaced.message, "the group has another pod of this name");
}

#[test]
fn typed_reasons_name_each_nodes_cause() -> Result<(), Error> {
    let node = |name| NodeInfo::builder(name).cpu(4).memory("1Gi").resource(GPU, 1).label("zone", "east");
    let mut fleet = Simulation::default();
    fleet.add_node(node("tainted").taint("team", "ml").build()?);
    fleet.add_node(node("elsewhere").label("zone", "west").build()?);
    fleet.add_node(node("small").cpu("500m").resource(GPU, 0).build()?);
    fleet.add_node(node("plain").resource(GPU, 0).build()?);

    let train = PodInfo::builder("train").cpu(1).memory("1Gi").resource(GPU, 1).node_selector("zone", "east");
    let placement = fleet.place(&train.clone().build()?);
    assert_eq!(placement.reasons_on("tainted"), [Reason::UntoleratedTaint("team=ml".into())]);
    assert_eq!(placement.reasons_on("elsewhere"), [Reason::NodeAffinity]);
    assert_eq!(placement.reasons_on("small"), [Reason::insufficient("cpu"), Reason::insufficient(GPU)]);

    let gpus = placement.rejections.iter().find(|it| it.reason == Reason::insufficient(GPU)).unwrap();
    assert_eq!((gpus.plugin, gpus.nodes.len()), ("NodeResourcesFit", 2));
    assert_eq!(placement.reasons["node(s) had untolerated taint {team: ml}"], 1);

    assert_eq!(fleet.place(&train.toleration("team").build()?).node.as_deref(), Some("tainted"));
    Ok(())
}

#[test]
fn typed_reason_of_a_gated_pod_applies_to_all_nodes() {
    let placement =
        fleet().place(&testing::pod("web", json!({"spec": {"schedulingGates": [{"name": "quota"}]}})));
    assert_eq!(placement.reasons_on("a"), [Reason::SchedulingGates("quota".into())]);
}

#[test]
fn builders_refuse_malformed_amounts() {
    assert!(matches!(PodInfo::builder("x").memory("lots").build(), Err(Error::Quantity(_))));
    assert!(matches!(PodInfo::builder("x").cpu(-1).build(), Err(Error::Rejected { .. })));
    assert!(matches!(NodeInfo::builder("x").cpu("many").build(), Err(Error::Quantity(_))));
}

#[test]
fn simulation_scores_all_nodes_unless_it_samples() {
    let mut fleet = Simulation::default();
    for index in 0..300 {
        fleet.add_node(NodeInfo::builder(format!("node-{index}")).cpu(4).build().unwrap());
    }
    let scored = |cluster: Simulation| cluster.explain(&pod("web", 1)).unwrap().feasible.len();
    let default = [Profile::default()];
    let half = [Profile { percentage_of_nodes_to_score: Some(50), ..Profile::default() }];

    assert_eq!(scored(fleet.fork()), 300);
    assert_eq!(scored(fleet.fork().with_profiles(&default)), 300);
    assert_eq!(scored(fleet.fork().with_profiles(&half)), 150);
    assert_eq!(scored(fleet.fork().with_live_sampling()), 144);
    assert_eq!(scored(fleet.fork().with_live_sampling().with_profiles(&default)), 144);
}

#[test]
fn add_node_keeps_the_pending_pods_that_name_it() {
    let mut cluster = Simulation::from_yaml(
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {template: {spec: {nodeName: a}}}}",
    )
    .unwrap();
    cluster.add_node(NodeInfo::builder("a").build().unwrap());
    assert_eq!(cluster.place_pending().len(), 1);
}

#[test]
fn pod_that_requests_exabytes_fails_no_other_cycle() {
    let mut fleet = Simulation::default();
    for name in ["a", "b"] {
        fleet.add_node(NodeInfo::builder(name).cpu(4).memory("4Gi").build().expect("valid"));
    }
    for (name, memory) in [("ordinary", "3Gi"), ("huge", "8Ei")] {
        let bound = PodInfo::builder(name).memory(memory).build().expect("valid");
        fleet.snapshot_mut().assume(&bound, &"a".into());
    }
    assert!(fleet.place(&pod("beside", 0)).node.is_some());

    fleet.snapshot_mut().remove_pod("default/huge");
    fleet.snapshot_mut().remove_pod("default/ordinary");
    assert!(fleet.place(&pod("after", 0)).node.is_some());
}
