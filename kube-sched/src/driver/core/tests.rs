use serde_json::json;

use super::*;
use crate::framework::{Filter, NodeFilter, Plugin};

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
