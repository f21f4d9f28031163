//! Diagnoses a HorizontalPodAutoscaler.

use serde_json::Value;

use super::container::Role;
use super::kind::{AUTOSCALER, DEPLOYMENT, REPLICA_SET, STATEFUL_SET};
use super::object::{condition, explanation, group_kind, is_active, is_true, name, namespace};
use super::trace::unreadable;
use super::{Container, Finding, Link, Observed, Severity};
use crate::target::{items, text};

/// The time for which new pods may have no metrics.
const METRICS_DELAY_SECONDS: i64 = 120;

pub(super) fn diagnose(autoscaler: &Value, observed: &Observed) -> Finding {
    let able = condition(autoscaler, "AbleToScale");
    if able["status"] == "False" {
        return Finding::error("its target cannot be scaled")
            .detail(explanation(able))
            .remedy("Check the apiVersion, kind and name in scaleTargetRef.");
    }
    if let Some(finding) = missing_request(autoscaler, observed) {
        return finding;
    }

    let active = condition(autoscaler, "ScalingActive");
    let is_at_maximum = is_true(autoscaler, "ScalingLimited")
        && condition(autoscaler, "ScalingLimited")["reason"] == "TooManyReplicas";
    match (text(&active["status"]), text(&active["reason"])) {
        ("True", _) if is_at_maximum => Finding::info("the load asks for more pods than maxReplicas"),
        ("True", _) => Finding::ok("the autoscaler is active"),
        ("False", "ScalingDisabled") => {
            Finding::info("its target is scaled to zero, which turns autoscaling off")
        }
        ("False", _) => {
            let is_new =
                observed.age(&active["lastTransitionTime"]).is_some_and(|age| age < METRICS_DELAY_SECONDS);
            let awaits_metrics = ["no metrics returned", "did not receive metrics"]
                .iter()
                .any(|it| explanation(active).contains(it));
            let severity = if is_new && awaits_metrics { Severity::Info } else { Severity::Warning };
            Finding::new(severity, "no replica count can be computed")
                .detail(
                    explanation(active)
                        .trim_start_matches("the HPA was unable to compute the replica count:"),
                )
                .remedy("Check that the cluster serves this metric. CPU and memory need metrics-server.")
        }
        _ => Finding::info("the autoscaler has not computed a replica count yet"),
    }
}

/// Returns a warning if the workload has an autoscaler that does not work.
pub(super) fn of_workload(workload: &Value, observed: &Observed) -> Option<Finding> {
    let Some(all) = observed.list(AUTOSCALER, namespace(workload)) else {
        return Some(unreadable("HorizontalPodAutoscalers"));
    };
    let autoscaler = all.iter().find(|it| {
        let target = &it["spec"]["scaleTargetRef"];
        target["kind"] == workload["kind"] && target["name"] == name(workload)
    })?;

    let cause = Some(diagnose(autoscaler, observed)).filter(|it| it.severity >= Severity::Warning)?;
    Some(cause.causing("autoscaling fails").with_severity(Severity::Warning).about(Link::to(autoscaler)))
}

/// Returns the workload that an autoscaler scales, if it is of a built-in kind and can be read.
pub(super) fn target<'o>(autoscaler: &Value, observed: &'o Observed) -> Option<&'o Value> {
    let target = &autoscaler["spec"]["scaleTargetRef"];
    let kind = [DEPLOYMENT, STATEFUL_SET, REPLICA_SET]
        .into_iter()
        .find(|it| (it.group, it.name) == group_kind(target))?;
    observed.get(kind, namespace(autoscaler), text(&target["name"])).found()
}

/// Reads the pods instead of their template, because admission adds requests and containers.
fn missing_request(autoscaler: &Value, observed: &Observed) -> Option<Finding> {
    let workload = target(autoscaler, observed)?;
    let pod = observed.pods_of(workload)?.iter().find(|pod| is_active(pod))?;

    let metrics = items(&autoscaler["spec"]["metrics"]).iter();
    let sources = metrics.filter_map(|it| it.get("resource").or(it.get("containerResource")));
    sources.filter(|it| it["target"]["type"] == "Utilization").find_map(|source| {
        let resource = text(&source["name"]);
        let lacks_request = |spec: &Value| spec["resources"]["requests"][resource].is_null();
        let is_measured = |it: &Container<'_>| match source["container"].as_str() {
            Some(measured) => it.name() == measured,
            None => matches!(it.role, Role::App | Role::Sidecar) && lacks_request(&pod["spec"]),
        };

        let container =
            Container::all(pod).into_iter().find(|it| is_measured(it) && lacks_request(it.spec))?;
        let text =
            format!("{} has no {resource} request, so its utilization is undefined", container.title());
        Some(
            Finding::error(text)
                .remedy("Give every container a request, or use a target of type AverageValue."),
        )
    })
}
