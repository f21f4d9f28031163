//! Tests of Permit plugins, using one that makes pods wait in gangs of three.

use std::sync::Arc;
use std::time::Duration;

use kube_sched::framework::{Binding, EnabledPlugin, Permit, PermitDecision, Plugin, Status};
use kube_sched::{Config, Metrics, Snapshot, WaitingPods};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use serde_json::Value;

use crate::api::FakeApi;
use crate::{node, pod, run_with, written};

/// A Permit plugin that allows pods once three have a node, and rejects one pod by name.
#[derive(Debug)]
struct GangOfThreePermitPlugin(WaitingPods);

impl Plugin for GangOfThreePermitPlugin {
    fn name(&self) -> &'static str {
        "Gang"
    }

    fn as_permit(&self) -> Option<&dyn Permit> {
        Some(self)
    }
}

impl Permit for GangOfThreePermitPlugin {
    fn permit(&self, _: &Snapshot, binding: &Binding<'_>) -> Result<PermitDecision, Status> {
        if binding.pod.name() == "unloved" {
            return Err(Status::unschedulable("nobody loves it"));
        }
        let waiting = self.0.list();
        if waiting.len() < 2 {
            return Ok(PermitDecision::Wait(Duration::from_secs(10)));
        }
        for other in &waiting {
            self.0.allow(&other.pod.key, "Gang");
        }
        Ok(PermitDecision::Allow)
    }
}

fn config() -> Config {
    let mut config = Config::default();
    let gang = Arc::new(GangOfThreePermitPlugin(config.waiting_pods.clone()));
    config.profiles[0].plugins.push(EnabledPlugin { plugin: gang, weight: 0 });
    config
}

fn binding_count(api: &FakeApi) -> usize {
    written(api, "POST", "/binding").len()
}

fn conditions(api: &FakeApi) -> Vec<String> {
    let text = |body: Value| body["status"]["conditions"][0]["message"].as_str().map(str::to_owned);
    written(api, "PATCH", "/status").into_iter().filter_map(text).collect()
}

#[tokio::test(start_paused = true)]
async fn permit_waiter_is_nominated_until_it_is_rejected() {
    for (nominates_waiting_pods, expected) in
        [(true, vec![Value::from("n1"), Value::Null]), (false, Vec::new())]
    {
        let api = FakeApi::new(vec![node("n1", "8")], vec![pod("lonely", "1", "default-scheduler")]);
        run_with(Config { nominates_waiting_pods, ..config() }, &api, |api| !conditions(api).is_empty())
            .await;
        let nomination = |body: Value| body["status"].get("nominatedNodeName").cloned();
        let nominations = written(&api, "PATCH", "/status").into_iter().filter_map(nomination);
        assert_eq!(Vec::from_iter(nominations.take(2)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn permit_waiters_do_not_count_against_max_bindings() {
    let pods = ["a", "b", "c"].map(|name| pod(name, "1", "default-scheduler"));
    let api = FakeApi::new(vec![node("n1", "8")], pods.into());
    run_with(Config { max_bindings: 1, ..config() }, &api, |api| binding_count(api) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn permit_timeout_rejects_waiting_pod() {
    let api = FakeApi::new(vec![node("n1", "8")], vec![pod("lonely", "1", "default-scheduler")]);
    run_with(config(), &api, |api| !conditions(api).is_empty()).await;
    assert_eq!(conditions(&api)[0], "pod \"lonely\" rejected while waiting on permit: timeout");
    assert_eq!(binding_count(&api), 0);
}

#[tokio::test(start_paused = true)]
async fn permit_rejection_is_reported_in_condition_and_metrics() {
    let api = FakeApi::new(vec![node("n1", "8")], vec![pod("unloved", "1", "default-scheduler")]);
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    run_with(Config { metrics, ..config() }, &api, |api| !conditions(api).is_empty()).await;
    assert_eq!(conditions(&api)[0], "0/1 nodes are available: 1 nobody loves it.");
    let mut text = String::new();
    encode(&mut text, &registry).expect("encoded");
    for line in [
        "scheduler_schedule_attempts_total{result=\"unschedulable\",profile=\"default-scheduler\"} 1",
        "scheduler_pending_pods{queue=\"unschedulable\"} 1",
        "scheduler_queue_incoming_pods_total{event=\"UnschedulablePodAdd\",queue=\"active\"} 1",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    assert!(text.contains("scheduler_framework_extension_point_duration_seconds_count"), "{text}");
}
