use serde_json::json;

use super::*;
use crate::framework::{Filter, NodeFilter, NodeScore, Plugin, Score};
use crate::{NodeId, NodeInfo};

/// A Filter plugin that panics on the pod `bad`.
#[derive(Debug)]
struct PanickingFilter;

impl Plugin for PanickingFilter {
    fn name(&self) -> &'static str {
        "Panicking"
    }

    fn as_filter(&self) -> Option<&dyn Filter> {
        Some(self)
    }
}

impl Filter for PanickingFilter {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        assert!(cycle.pod.name() != "bad", "boom");
        None
    }
}

#[test]
fn panic_in_cycle_fails_only_its_pod() {
    let profiles = vec![Profile::default().with(Arc::new(PanickingFilter), 0)];
    let mut core = SchedulerCore::new(&Config { profiles, ..Config::default() });
    let now = Instant::now();

    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"pods": "9"}}});
    core.node_applied(Arc::new(NodeInfo::parse(&serde_json::from_value(node).unwrap()).unwrap()), now);
    for name in ["bad", "good"] {
        let pod = json!({"metadata": {"name": name, "uid": name}, "spec": {"containers": [{"name": "c"}]}});
        core.pod_applied(Arc::new(PodInfo::parse(serde_json::from_value(pod).unwrap()).unwrap()), now);
    }

    let Some(DriverCommand::HandleFailure(failure)) = core.schedule_one(now) else { panic!("no failure") };
    assert!(failure.message.ends_with("the scheduling cycle panicked: boom"), "{}", failure.message);
    let Some(DriverCommand::Bind(assumed)) = core.schedule_one(now) else { panic!("no binding") };
    assert_eq!(assumed.queued.pod.name(), "good");
}

#[derive(Debug)]
struct HugeScore;

impl Plugin for HugeScore {
    fn name(&self) -> &'static str {
        "Huge"
    }

    crate::takes_part!(Score);
}

impl Score for HugeScore {
    fn compile<'a>(&'a self, _: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        Some(Box::new(Self))
    }
}

impl NodeScore for HugeScore {
    fn score(&mut self, _: &[NodeId], scores: &mut [i64]) {
        scores.fill(4000);
    }
}

#[test]
fn score_out_of_range_is_a_scheduler_error() {
    let profiles = vec![Profile::default().with(Arc::new(HugeScore), 1)];
    let mut core = SchedulerCore::new(&Config { profiles, ..Config::default() });
    let now = Instant::now();
    for name in ["a", "b"] {
        core.node_applied(Arc::new(NodeInfo::builder(name).build().unwrap()), now);
    }
    core.pod_applied(Arc::new(PodInfo::builder("web").build().unwrap()), now);

    let Some(DriverCommand::HandleFailure(failure)) = core.schedule_one(now) else { panic!("no failure") };
    assert_eq!(failure.reason.as_str(), "SchedulerError");
    assert!(failure.message.contains(r#"plugin "Huge": invalid score 4000"#), "{}", failure.message);
}
