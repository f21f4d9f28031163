use std::sync::Arc;

use super::action::ProbeOutcome;
use super::{ProbeTarget, ProbeThresholdCounter};
use crate::{Clock, runtime::fake::FakeRuntime, seam::ContainerId};

#[test]
fn probe_threshold_counts_only_consecutive_results() {
    let check = |success, failure, results: &[bool], expected: &[Option<bool>]| {
        let mut counter = ProbeThresholdCounter::new(success, failure);
        let found: Vec<_> = results.iter().map(|r| counter.record(*r)).collect();
        assert_eq!(found, expected, "thresholds {success}/{failure}, results {results:?}");
    };
    check(1, 3, &[true], &[Some(true)]);
    check(1, 3, &[false, false, false, false], &[None, None, Some(false), Some(false)]);
    check(1, 3, &[false, false, true, false], &[None, None, Some(true), None]);
    check(2, 1, &[true, true, false, true, true], &[None, Some(true), Some(false), None, Some(true)]);
    check(0, 0, &[false], &[Some(false)]);
}

#[tokio::test]
async fn exec_probe_of_removed_container_is_no_error() {
    let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
    let target = ProbeTarget { runtime, id: ContainerId("gone".into()), container: Arc::default(), ip: None };
    let probe = serde_json::from_str(r#"{"exec": {"command": ["check"]}}"#).unwrap();

    assert!(matches!(target.probe(&probe).await, Ok(ProbeOutcome::NotRunning)));
}

#[tokio::test]
async fn exec_probe_that_expands_too_far_fails_with_the_cause() {
    let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
    let container = serde_json::json!({"name": "c", "env": [{"name": "A", "value": "x".repeat(100_000)}]});
    let container = Arc::new(serde_json::from_value(container).unwrap());
    let target = ProbeTarget { runtime, id: ContainerId::default(), container, ip: None };
    let probe = serde_json::from_str(r#"{"exec": {"command": ["$(A)", "$(A)$(A)"]}}"#).unwrap();

    let Ok(ProbeOutcome::Failure(cause)) = target.probe(&probe).await else { panic!("it fails") };
    assert_eq!(cause, "the probe's arguments exceed 256Ki");
}
