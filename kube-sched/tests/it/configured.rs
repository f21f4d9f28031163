//! Tests that a `KubeSchedulerConfiguration` takes effect in the running scheduler.

use kube_sched::Settings;
use kube_sched::framework::Registry;
use serde_json::{Value, json};

use crate::api::FakeApi;
use crate::{node, pod, run_with, written};

/// Runs the scheduler with these profiles, and returns the node that the only pending pod is bound to.
async fn bound_node(profiles: &str, api: &FakeApi) -> Value {
    let text =
        format!("apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n{profiles}");
    let settings = Settings::from_yaml(&text, &Registry::default()).expect("valid");
    run_with(settings.scheduler, api, |api| !written(api, "POST", "/binding").is_empty()).await;
    written(api, "POST", "/binding")[0]["target"]["name"].clone()
}

/// A fake API with an empty node, a half-full node, and a pending pod that fits on both.
fn unevenly_loaded_cluster() -> FakeApi {
    let mut placed = pod("placed", "2", "default-scheduler");
    placed["spec"]["nodeName"] = "used".into();
    FakeApi::new(
        vec![node("empty", "4"), node("used", "4")],
        vec![placed, pod("p", "1", "default-scheduler")],
    )
}

#[tokio::test(start_paused = true)]
async fn scoring_strategy_selects_bin_packing_or_spreading() {
    let strategy = |name: &str| {
        let args = json!({"scoringStrategy": {"type": name, "resources": [{"name": "cpu", "weight": 1}]}});
        let disabled = json!([{"name": "NodeResourcesBalancedAllocation"}]);
        let profile = json!([{"plugins": {"score": {"disabled": disabled}},
            "pluginConfig": [{"name": "NodeResourcesFit", "args": args}]}]);
        format!("profiles: {profile}")
    };
    for (name, expected) in [("LeastAllocated", "empty"), ("MostAllocated", "used")] {
        assert_eq!(bound_node(&strategy(name), &unevenly_loaded_cluster()).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn profiles_are_selected_by_scheduler_name() {
    let profiles = "profiles: [{schedulerName: a}, {schedulerName: b, plugins: {filter: {disabled: [{name: NodeResourcesFit}]}}}]";
    let api = |scheduler| FakeApi::new(vec![node("n", "1")], vec![pod("p", "2", scheduler)]);
    assert_eq!(bound_node(profiles, &api("b")).await, "n", "this one does not look at resources");
    let api = api("a");
    let text =
        format!("apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n{profiles}");
    let settings = Settings::from_yaml(&text, &Registry::default()).expect("valid");
    run_with(settings.scheduler, &api, |api| !written(api, "PATCH", "/status").is_empty()).await;
    assert!(written(&api, "POST", "/binding").is_empty());
}
