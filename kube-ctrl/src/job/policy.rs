//! What a failed pod means to its job, and which successes are enough.

use super::indexes::Indexes;
use crate::pods::Pod;
use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule, SuccessPolicyRule,
};
use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition};

/// What becomes of a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// It counts against the limits.
    Counts,
    /// It does not.
    Ignored,
    /// The pod's index has failed for good.
    FailsIndex,
    /// The job has failed, for this reason.
    FailsJob(String),
}

/// What a pod's failure means: what the first rule says that matches, else that it counts.
pub(super) fn meaning(spec: &JobSpec, pod: &Pod) -> Meaning {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| policy.rules.iter().enumerate());
    let mut meanings = rules.filter_map(|(at, rule)| {
        let why = matching(rule, pod)?;
        match rule.action.as_str() {
            "Ignore" => Some(Meaning::Ignored),
            "Count" => Some(Meaning::Counts),
            "FailIndex" => Some(Meaning::FailsIndex),
            "FailJob" => {
                Some(Meaning::FailsJob(format!("{why} matching {} rule at index {at}", rule.action)))
            }
            _ => None,
        }
    });
    meanings.next().unwrap_or(Meaning::Counts)
}

/// Why a rule matches a pod, if it does.
fn matching(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let name = [&pod.metadata.namespace, &pod.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let name = name.join("/");
    if let Some(codes) = &rule.on_exit_codes {
        let containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
        let (container, code) = containers.into_iter().find_map(|container| exits_so(codes, container))?;
        return Some(format!("Container {container} for pod {name} failed with exit code {code}"));
    }
    let patterns = rule.on_pod_conditions.as_ref()?;
    let fits = |condition: &&PodCondition| {
        patterns.iter().any(|pattern| {
            let status = pattern.status.as_deref().filter(|status| !status.is_empty()).unwrap_or("True");
            pattern.type_ == condition.type_ && status == condition.status
        })
    };
    let condition = status.conditions.iter().flatten().find(fits)?;
    Some(format!("Pod {name} has condition {}", condition.type_))
}

fn exits_so<'a>(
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

/// The first rule by which these successes are enough.
pub(super) fn success(spec: &JobSpec, succeeded: &Indexes) -> Option<String> {
    let completions = spec.completions.unwrap_or(0);
    let met = |rule: &SuccessPolicyRule| match &rule.succeeded_indexes {
        Some(wanted) => {
            let wanted = Indexes::parse(wanted, completions);
            let common = wanted.common(succeeded);
            wanted.len() > 0
                && (common == wanted.len() || rule.succeeded_count.is_some_and(|count| common >= count))
        }
        None => rule.succeeded_count.is_some_and(|count| succeeded.len() >= count),
    };
    let rules = &spec.success_policy.as_ref().filter(|_| succeeded.len() > 0)?.rules;
    rules.iter().position(met).map(|at| format!("Matched rules at index {at}"))
}
