//! Plugins that are declared wrongly, score out of range or have state.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_sched::fastrand::Rng;
use kube_sched::framework::{
    Binding, Cycle, Filter, NodeFilter, NodeScore, Plugin, Profile, Registry, Reserve, Score, Status,
};
use kube_sched::simulation::Objects;
use kube_sched::snapshot::NodeView;
use kube_sched::{Config, Error, NodeId, PodInfo, Settings, Simulation, Snapshot, schedule, takes_part};
use parking_lot::Mutex;

use crate::placing::{fleet, pod, replica};

fn fleet_with(plugin: Arc<dyn Plugin>) -> Simulation {
    fleet().with_profiles(&[Profile::default().with(plugin, 1)])
}

/// Parses a configuration with one profile that has these `plugins`, of which `Custom` is `plugin`.
fn configured(plugin: Arc<dyn Plugin>, plugins: &str) -> Result<Vec<Profile>, Error> {
    let mut registry = Registry::default();
    registry.register("Custom", move |_| Ok(Arc::clone(&plugin)));
    let text = format!(
        "{{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, profiles: [{{plugins: {plugins}}}]}}"
    );
    Ok(Settings::from_yaml(&text, &registry)?.scheduler.profiles)
}

struct RejectAll;

impl NodeFilter for RejectAll {
    fn check(&mut self, _: NodeView<'_>) -> Result<(), Status> {
        Err(Status::unresolvable("never"))
    }
}

#[derive(Debug)]
struct Undeclared;

impl Plugin for Undeclared {
    fn name(&self) -> &'static str {
        "Custom"
    }
}

impl Filter for Undeclared {
    fn compile<'a>(&'a self, _: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        Some(Box::new(RejectAll))
    }
}

#[test]
fn plugin_without_takes_part_is_refused_everywhere() {
    let profile = Profile::default().with(Arc::new(Undeclared), 0);
    let placement = fleet_with(Arc::new(Undeclared)).place(&pod("vm", 1));
    assert_eq!((placement.node, placement.failed_plugin), (None, Some("Custom")));

    let live = Config { profiles: vec![profile.clone()], ..Config::default() };
    for message in [
        placement.message,
        schedule(fleet().snapshot(), &pod("vm", 1), &profile, &mut Rng::with_seed(0)).message(),
        live.validate().unwrap_err().to_string(),
        configured(Arc::new(Undeclared), "{multiPoint: {enabled: [{name: Custom}]}}")
            .unwrap_err()
            .to_string(),
    ] {
        assert!(message.contains(r#"plugin "Custom" runs at no extension point"#), "{message}");
    }
}

/// Gives every node the same score, and rejects the pod `banned` with a Filter that it does not name.
#[derive(Debug)]
struct Constant(i64);

impl Plugin for Constant {
    fn name(&self) -> &'static str {
        "Constant"
    }

    takes_part!(Score);
}

impl Filter for Constant {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        if cycle.pod.name() == "banned" { Some(Box::new(RejectAll)) } else { None }
    }
}

impl Score for Constant {
    fn compile<'a>(&'a self, _: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        Some(Box::new(Self(self.0)))
    }
}

impl NodeScore for Constant {
    fn score(&mut self, _: &[NodeId], scores: &mut [i64]) {
        scores.fill(self.0);
    }
}

#[test]
fn takes_part_enables_the_points_that_it_does_not_name() {
    assert_eq!(fleet_with(Arc::new(Constant(0))).place(&pod("banned", 1)).reasons["never"], 2);
    assert!(Constant(0).as_reserve().is_none());
}

#[test]
fn score_out_of_range_fails_the_cycle() {
    for (score, is_valid) in [(-1, false), (0, true), (100, true), (101, false), (i64::MAX, false)] {
        let placement = fleet_with(Arc::new(Constant(score))).place(&pod("vm", 1));
        assert_eq!(placement.node.is_some(), is_valid, "{score}");
        if !is_valid {
            let expected = format!(r#"running Score plugin "Constant": invalid score {score} for node a"#);
            assert!(placement.message.starts_with(&expected), "{}", placement.message);
            assert_eq!(placement.failed_plugin, Some("Constant"));
        }
    }
}

/// Records the node of each pod, and refuses those that request three CPUs.
#[derive(Debug, Default)]
struct Ledger {
    nodes: Mutex<BTreeMap<String, String>>,
    is_forkable: bool,
}

impl Ledger {
    fn forkable() -> Arc<Self> {
        Arc::new(Self { is_forkable: true, ..Self::default() })
    }

    fn entries(&self) -> BTreeMap<String, String> {
        self.nodes.lock().clone()
    }
}

impl Plugin for Ledger {
    fn name(&self) -> &'static str {
        "Custom"
    }

    takes_part!();

    fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
        if !self.is_forkable {
            return None;
        }
        Some(Arc::new(Self { nodes: Mutex::new(self.entries()), is_forkable: true }))
    }
}

impl Filter for Ledger {
    /// Keeps the pod `late` out once the ledger has an entry.
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let is_late = cycle.pod.name() == "late" && !self.nodes.lock().is_empty();
        if is_late { Some(Box::new(RejectAll)) } else { None }
    }
}

impl Reserve for Ledger {
    fn reserve(&self, _: &mut Snapshot, binding: &Binding<'_>) -> Result<(), Status> {
        if binding.pod.requests.base.milli_cpu == 3000 {
            return Err(Status::unschedulable("over quota"));
        }
        self.nodes.lock().insert(binding.pod.name().to_owned(), binding.node.to_owned());
        Ok(())
    }

    fn unreserve(&self, _: &mut Snapshot, binding: &Binding<'_>) {
        self.nodes.lock().remove(binding.pod.name());
    }
}

fn count_fitting(cluster: &mut Simulation) -> Result<usize, Error> {
    let mut manifest = Objects::default();
    manifest.read("{apiVersion: v1, kind: Pod, metadata: {name: more}, spec: {containers: [{name: c}]}}")?;
    let workloads = Objects::default().merge_except_workloads(manifest)?;
    Ok(cluster.fit(&workloads[0], 2)?.count)
}

#[test]
fn fork_runs_reserve_on_its_own_copy() {
    let ledger = Ledger::forkable();
    let other = Profile { scheduler_name: "other".to_owned(), ..Profile::default() };
    let profiles = [Profile::default().with(ledger.clone(), 0), other.with(ledger.clone(), 0)];
    let mut fork = fleet().with_profiles(&profiles).fork();

    assert!(fork.place(&pod("vm", 1)).node.is_some());
    assert!(ledger.entries().is_empty());

    // Both profiles of the fork have the same copy.
    let late = PodInfo::builder("late")
        .with(|pod| pod.spec.get_or_insert_default().scheduler_name = Some("other".to_owned()));
    assert_eq!(fork.place(&late.build().unwrap()).reasons["never"], 2);
}

#[test]
fn fork_copies_a_plugin_that_is_enabled_at_some_points() {
    let ledger = Ledger::forkable();
    let profiles = configured(ledger.clone(), "{reserve: {enabled: [{name: Custom}]}}").unwrap();
    let mut fork = fleet().with_profiles(&profiles).fork();

    assert!(fork.place(&pod("vm", 1)).node.is_some());
    assert_eq!(fork.place(&pod("large", 3)).reasons["over quota"], 1);
    assert!(ledger.entries().is_empty());
}

#[test]
fn trials_leave_plugin_state_unchanged() {
    let ledger = Ledger::forkable();
    let mut cluster = fleet_with(ledger.clone());
    let node = cluster.place(&replica("vm", 1)).node.unwrap();
    let before = ledger.entries();

    assert!(cluster.try_drain(&[&node]).unwrap().is_complete());
    assert_eq!(ledger.entries(), before, "try_drain");
    assert_eq!(count_fitting(&mut cluster).unwrap(), 2);
    assert_eq!(ledger.entries(), before, "fit");
    assert!(cluster.place_group(&[pod("first", 1), pod("second", 99)]).is_err());
    assert_eq!(ledger.entries(), before, "place_group");
    assert!(cluster.place(&pod("vm", 3)).node.is_none());
    assert_eq!(ledger.entries(), before, "place");
}

#[test]
fn kept_changes_reach_the_callers_plugin() {
    let ledger = Ledger::forkable();
    let mut cluster = fleet_with(ledger.clone());
    cluster.place_group(&[replica("x", 1), replica("y", 1)]).unwrap();
    assert_eq!(ledger.entries().into_keys().collect::<Vec<_>>(), ["x", "y"]);

    let consolidation = cluster.consolidate();
    assert_eq!(consolidation.removed.len(), 1);
    assert_eq!(ledger.entries().into_values().collect::<Vec<_>>(), ["b", "b"]);
}

#[test]
fn stateful_plugin_without_a_copy_is_never_shared() {
    let ledger = Arc::new(Ledger::default());
    let mut cluster = fleet_with(ledger.clone());
    assert!(cluster.place(&replica("vm", 1)).node.is_some());
    let before = ledger.entries();

    for message in [
        cluster.fork().place(&pod("more", 1)).message,
        cluster.fork().fork().place(&pod("more", 1)).message,
        cluster.try_drain(&["a"]).unwrap_err().to_string(),
        count_fitting(&mut cluster).unwrap_err().to_string(),
        cluster.place_group(&[pod("more", 1)]).unwrap_err().to_string(),
        cluster.consolidate().kept["a"].clone(),
    ] {
        assert!(message.contains(r#"plugin "Custom" may have state"#), "{message}");
    }
    assert_eq!(ledger.entries(), before);
    assert!(cluster.explain(&pod("more", 1)).unwrap().node().is_some());
}
