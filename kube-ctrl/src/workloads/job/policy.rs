//! Evaluates a Job's pod failure policy and success policy.

use super::indexes::CompletionIndexes;
use crate::objects::pods::Pod;
use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule, SuccessPolicyRule,
};
use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition};

/// The action that the pod failure policy prescribes for a failed pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PodFailureAction {
    /// The failure counts toward the backoff limits.
    Count,
    /// The failure does not count toward the backoff limits.
    Ignore,
    /// The pod's completion index fails without further retries.
    FailIndex,
    /// The whole Job fails, with this message.
    FailJob(String),
}

/// Returns the action of the first pod failure policy rule that matches a pod, or `Count` if none matches.
pub(super) fn match_pod_failure_policy(spec: &JobSpec, pod: &Pod) -> PodFailureAction {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| policy.rules.iter().enumerate());
    let mut actions = rules.filter_map(|(at, rule)| {
        let why = match_rule(rule, pod)?;
        match rule.action.as_str() {
            "Ignore" => Some(PodFailureAction::Ignore),
            "Count" => Some(PodFailureAction::Count),
            "FailIndex" => Some(PodFailureAction::FailIndex),
            "FailJob" => {
                Some(PodFailureAction::FailJob(format!("{why} matching {} rule at index {at}", rule.action)))
            }
            _ => None,
        }
    });
    actions.next().unwrap_or(PodFailureAction::Count)
}

/// Returns a message that describes the match if a pod failure policy rule matches a pod.
fn match_rule(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let name = [&pod.metadata.namespace, &pod.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let name = name.join("/");
    if let Some(codes) = &rule.on_exit_codes {
        let containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
        let (container, code) =
            containers.into_iter().find_map(|container| match_exit_code(codes, container))?;
        return Some(format!("Container {container} for pod {name} failed with exit code {code}"));
    }
    let patterns = rule.on_pod_conditions.as_ref()?;
    let is_match = |condition: &&PodCondition| {
        patterns.iter().any(|pattern| {
            let status = pattern.status.as_deref().filter(|status| !status.is_empty()).unwrap_or("True");
            pattern.type_ == condition.type_ && status == condition.status
        })
    };
    let condition = status.conditions.iter().flatten().find(is_match)?;
    Some(format!("Pod {name} has condition {}", condition.type_))
}

fn match_exit_code<'a>(
    codes: &PodFailurePolicyOnExitCodesRequirement,
    container: &'a ContainerStatus,
) -> Option<(&'a str, i32)> {
    let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
    let named = codes.container_name.as_ref().is_none_or(|name| *name == container.name);
    let listed = match codes.operator.as_str() {
        "In" => codes.values.contains(&code),
        "NotIn" => !codes.values.contains(&code),
        _ => false,
    };
    (named && code != 0 && listed).then_some((container.name.as_str(), code))
}

/// Returns a message naming the first success policy rule that the succeeded indexes satisfy.
pub(super) fn match_success_policy(spec: &JobSpec, succeeded: &CompletionIndexes) -> Option<String> {
    let completions = spec.completions.unwrap_or(0);
    let is_met = |rule: &SuccessPolicyRule| match &rule.succeeded_indexes {
        Some(required) => {
            let required = CompletionIndexes::parse(required, completions);
            let common = required.intersection_len(succeeded);
            required.len() > 0
                && (common == required.len() || rule.succeeded_count.is_some_and(|count| common >= count))
        }
        None => rule.succeeded_count.is_some_and(|count| succeeded.len() >= count),
    };
    let rules = &spec.success_policy.as_ref().filter(|_| succeeded.len() > 0)?.rules;
    rules.iter().position(is_met).map(|at| format!("Matched rules at index {at}"))
}
