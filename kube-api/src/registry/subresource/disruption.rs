//! Checks a pod eviction against a PodDisruptionBudget (PDB).

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{field_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::{Value, json};

/// The maximum size of `status.disruptedPods`: evictions that the disruption controller has not observed yet.
const MAX_DISRUPTED_PODS: usize = 2000;

fn status_int(budget: &Value, key: &str) -> i64 {
    budget.get("status").and_then(|status| status.get(key)).and_then(Value::as_i64).unwrap_or_default()
}

fn condition<'v>(object: &'v Value, ty: &str) -> Option<&'v Value> {
    let list = object.at("/status/conditions").and_then(Value::as_array)?;
    list.iter().find(|condition| condition["type"] == ty)
}

/// Whether a PDB selects a pod. A PDB without a selector selects no pods.
pub(super) fn selects_pod(budget: &Value, pod: &Value) -> bool {
    let labels = pod.at("/metadata/labels").unwrap_or(&Value::Null);
    let selector = budget.at("/spec/selector").filter(|selector| !selector.is_null());
    let selector = selector.and_then(|selector| LabelSelector::from_object(selector).ok());
    selector.is_some_and(|selector| selector.matches_object(labels))
}

fn disruption_error(message: String, retry_after: u32) -> Error {
    Error::Disruption { message, retry_after }
}

/// Returns the error for a PDB whose status is out of date.
pub(super) fn stale_budget_error(name: &str) -> Error {
    disruption_error(format!("The disruption budget {name} is still being processed by the server."), 10)
}

/// Returns the 403 for a PDB with an invalid status. Its cause tells it apart from a denial by an authorizer.
fn invalid_budget_error(name: &str, detail: &str, cause: &str) -> Error {
    let mut status = Error::forbidden(Target::new("policy", "poddisruptionbudget", name), detail).status();
    let message = format!("The disruption budget {name} does not allow evicting pods currently: {cause}");
    status["details"]["causes"] = json!([{"reason": "DisruptionBudget", "message": message}]);
    Error::Refused(Box::new(status))
}

/// Returns the PDB with `disruptionsAllowed` decremented and `pod` recorded in `disruptedPods`.
pub(super) fn check_and_decrement(budget: &Value, pod: &str, now: &str) -> Result<Value> {
    let name = meta(budget, "name");
    let generation = budget.at("/metadata/generation").and_then(Value::as_i64).unwrap_or_default();
    let allowed = status_int(budget, "disruptionsAllowed");
    let disrupted_pods =
        budget.at("/status/disruptedPods").and_then(Value::as_object).map_or(0, |map| map.len());
    if status_int(budget, "observedGeneration") < generation {
        return Err(stale_budget_error(name));
    }
    if allowed < 0 {
        let detail = "pdb disruptions allowed is negative";
        return Err(invalid_budget_error(name, detail, detail));
    }
    if disrupted_pods > MAX_DISRUPTED_PODS {
        let detail = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        let cause = "too many pending evictions not confirmed by PDB controller";
        return Err(invalid_budget_error(name, detail, cause));
    }
    if allowed == 0 {
        return Err(disruption_error(rejection_message(budget, name), 0));
    }
    let mut budget = budget.clone();
    let status = field_mut(&mut budget, "status");
    status.insert("disruptionsAllowed".to_owned(), (allowed - 1).into());
    kube_api_schema::object::map_mut(status.entry("disruptedPods").or_insert(Value::Null))
        .insert(pod.to_owned(), now.into());
    if allowed == 1 {
        let observed = status_int(&budget, "observedGeneration");
        set_condition(
            &mut budget,
            "DisruptionAllowed",
            json!({"status": "False", "reason": "InsufficientPods", "message": "", "observedGeneration": observed}),
            now,
        );
    }
    Ok(budget)
}

/// Explains why a PDB allows no disruptions.
fn rejection_message(budget: &Value, name: &str) -> String {
    let healthy = status_int(budget, "currentHealthy");
    let desired = status_int(budget, "desiredHealthy");
    let disallowed = condition(budget, "DisruptionAllowed")
        .filter(|condition| condition["status"] == "False" && !text(condition, "/message").is_empty());
    let (condition_reason, message) =
        disallowed.map_or(("", ""), |disallowed| (text(disallowed, "/reason"), text(disallowed, "/message")));
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");
    match condition_reason {
        "SyncFailed" => format!("{prefix} because it failed sync: {message}"),
        _ if healthy <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
        }
        _ if disallowed.is_some() => format!("{prefix} ({condition_reason}): {message}"),
        _ => prefix,
    }
}

/// Returns the pod with the `DisruptionTarget` condition for an eviction.
pub(super) fn with_disruption_target(pod: &Value, now: &str) -> Value {
    let mut pod = pod.clone();
    let condition =
        json!({"status": "True", "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"});
    set_condition(&mut pod, "DisruptionTarget", condition, now);
    pod
}

/// Sets a condition, keeping `lastTransitionTime` if the status is unchanged.
fn set_condition(object: &mut Value, ty: &str, mut new: Value, now: &str) {
    let existing = condition(object, ty).filter(|existing| existing["status"] == new["status"]);
    new["lastTransitionTime"] =
        existing.map_or_else(|| now.into(), |existing| existing["lastTransitionTime"].clone());
    new["type"] = ty.into();
    let list = field_mut(object, "status").entry("conditions").or_insert(Value::Null);
    match list {
        Value::Array(list) => match list.iter_mut().find(|condition| condition["type"] == ty) {
            Some(existing) => *existing = new,
            None => list.push(new),
        },
        other => *other = json!([new]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(status: Value) -> Value {
        json!({"metadata": {"name": "b", "generation": 2}, "status": status})
    }

    #[track_caller]
    fn check(status: Value, expected: &str) {
        let error = check_and_decrement(&budget(status), "p", "now").unwrap_err();
        let causes = error.status()["details"]["causes"].clone();
        assert_eq!((error.code().as_u16(), causes[0]["reason"].as_str()), (429, Some("DisruptionBudget")));
        assert_eq!(causes[0]["message"], expected);
    }

    #[test]
    fn eviction_decrements_pdb_disruptions_allowed() {
        let status = json!({"observedGeneration": 2, "disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2});
        let taken = check_and_decrement(&budget(status), "p", "now").unwrap();
        assert_eq!(taken["status"]["disruptionsAllowed"], 0);
        assert_eq!(taken["status"]["disruptedPods"], json!({"p": "now"}));
        assert_eq!(condition(&taken, "DisruptionAllowed").unwrap()["reason"], "InsufficientPods");
    }

    #[test]
    fn pdb_rejection_explains_cause() {
        check(
            json!({"observedGeneration": 1}),
            "The disruption budget b is still being processed by the server.",
        );
        check(
            json!({"observedGeneration": 2, "currentHealthy": 1, "desiredHealthy": 2}),
            "The disruption budget b needs 2 healthy pods and has 1 currently",
        );
        let failed =
            json!([{"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "m"}]);
        check(
            json!({"observedGeneration": 2, "conditions": failed}),
            "The disruption budget b does not allow evicting pods currently because it failed sync: m",
        );
        check(
            json!({"observedGeneration": 2, "currentHealthy": 3, "desiredHealthy": 2}),
            "The disruption budget b does not allow evicting pods currently",
        );
    }

    #[test]
    fn invalid_pdb_status_is_forbidden_with_cause() {
        let status = json!({"observedGeneration": 2, "disruptionsAllowed": -1});
        let error = check_and_decrement(&budget(status), "p", "now").unwrap_err();
        assert_eq!((error.code().as_u16(), error.reason()), (403, "Forbidden"));
        assert_eq!(error.status()["details"]["causes"][0]["reason"], "DisruptionBudget");
    }
}
