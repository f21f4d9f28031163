//! Evaluates a Job's pod failure policy and success policy.

use super::indexes::CompletionIndexes;
use crate::objects::pods::Pod;
use crate::runner::Key;
use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern,
    PodFailurePolicyRule, SuccessPolicyRule,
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
    let Some(policy) = &spec.pod_failure_policy else { return PodFailureAction::Count };

    for (index, rule) in policy.rules.iter().enumerate() {
        let Some(cause) = match_rule(rule, pod) else { continue };
        match rule.action.as_str() {
            "Ignore" => return PodFailureAction::Ignore,
            "Count" => return PodFailureAction::Count,
            "FailIndex" => return PodFailureAction::FailIndex,
            "FailJob" => {
                return PodFailureAction::FailJob(format!("{cause} matching FailJob rule at index {index}"));
            }
            // The API may gain actions, and tells clients to skip a rule with one that they do not know.
            _ => {}
        }
    }
    PodFailureAction::Count
}

/// Returns a message naming the first success policy rule that the succeeded indexes satisfy.
pub(super) fn match_success_policy(spec: &JobSpec, succeeded: &CompletionIndexes) -> Option<String> {
    let policy = spec.success_policy.as_ref()?;
    if succeeded.is_empty() {
        return None;
    }

    let completions = spec.completions.unwrap_or(0);
    let index = policy.rules.iter().position(|rule| meets_success_rule(rule, succeeded, completions))?;
    Some(format!("Matched rules at index {index}"))
}

/// Returns a message that describes the match if a pod failure policy rule matches a pod.
fn match_rule(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;

    if let Some(requirement) = &rule.on_exit_codes {
        let containers = status.container_statuses.as_deref().unwrap_or_default();
        let init_containers = status.init_container_statuses.as_deref().unwrap_or_default();
        for container in containers.iter().chain(init_containers) {
            if let Some(code) = matching_exit_code(requirement, container) {
                let name = &container.name;
                return Some(format!(
                    "Container {name} for pod {} failed with exit code {code}",
                    Key::of(pod)
                ));
            }
        }
        return None;
    }

    let patterns = rule.on_pod_conditions.as_ref()?;
    let conditions = status.conditions.as_ref()?;
    let condition = conditions
        .iter()
        .find(|condition| patterns.iter().any(|pattern| matches_condition(pattern, condition)))?;
    Some(format!("Pod {} has condition {}", Key::of(pod), condition.type_))
}

/// Returns a container's exit code if it meets the requirement.
fn matching_exit_code(
    requirement: &PodFailurePolicyOnExitCodesRequirement,
    container: &ContainerStatus,
) -> Option<i32> {
    if requirement.container_name.as_ref().is_some_and(|name| *name != container.name) {
        return None;
    }

    // A container that succeeded is not the cause of the failure, even under `NotIn`.
    let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
    if code == 0 {
        return None;
    }

    match requirement.operator.as_str() {
        "In" if requirement.values.contains(&code) => Some(code),
        "NotIn" if !requirement.values.contains(&code) => Some(code),
        _ => None,
    }
}

fn matches_condition(pattern: &PodFailurePolicyOnPodConditionsPattern, condition: &PodCondition) -> bool {
    let status = pattern.status.as_deref().filter(|status| !status.is_empty()).unwrap_or("True");
    pattern.type_ == condition.type_ && status == condition.status
}

fn meets_success_rule(rule: &SuccessPolicyRule, succeeded: &CompletionIndexes, completions: i32) -> bool {
    let Some(required) = &rule.succeeded_indexes else {
        return rule.succeeded_count.is_some_and(|count| succeeded.len() >= count);
    };

    let required = CompletionIndexes::parse(required, completions);
    if required.is_empty() {
        return false;
    }

    // If the rule has both fields, `succeededCount` counts only the listed indexes.
    let matched = required.intersection_len(succeeded);
    matched == required.len() || rule.succeeded_count.is_some_and(|count| matched >= count)
}
