//! Checks a pod eviction against a PodDisruptionBudget (PDB).

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{field_mut, list, map_mut, meta, text};
use kube_api_values::selector::LabelSelector;
use serde_json::{Map, Value, json};

/// The maximum size of `status.disruptedPods`: evictions that the disruption controller has not observed yet.
const MAX_DISRUPTED_PODS: usize = 2000;
/// The `Retry-After` of an eviction that has to wait for the disruption controller or for other evictions.
pub(super) const RETRY_AFTER_SECONDS: u32 = 10;

/// Whether a PDB selects a pod. A PDB without a valid selector selects no pods.
pub(super) fn selects_pod(budget: &Value, pod: &Value) -> bool {
    let selector = &budget["spec"]["selector"];
    if selector.is_null() {
        return false;
    }
    LabelSelector::from_object(selector)
        .is_ok_and(|selector| selector.matches_object(&pod["metadata"]["labels"]))
}

/// Returns the PDB with `disruptionsAllowed` decremented and `pod` recorded in `disruptedPods`.
pub(super) fn check_and_decrement(budget: &Value, pod: &str, now: &str) -> Result<Value> {
    check_disruption_allowed(budget)?;
    let remaining = status_int(budget, "disruptionsAllowed") - 1;
    let observed_generation = status_int(budget, "observedGeneration");

    // `disruptedPods` keeps the controller from counting the pod as healthy until it has seen the deletion.
    let mut budget = budget.clone();
    let status = field_mut(&mut budget, "status");
    status.insert("disruptionsAllowed".to_owned(), remaining.into());
    let disrupted_pods = map_mut(status.entry("disruptedPods").or_insert(Value::Null));
    disrupted_pods.insert(pod.to_owned(), now.into());

    if remaining == 0 {
        let condition = json!({
            "status": "False",
            "reason": "InsufficientPods",
            "message": "",
            "observedGeneration": observed_generation,
        });
        set_condition(&mut budget, "DisruptionAllowed", condition, now);
    }
    Ok(budget)
}

/// Fails unless the PDB's status is current and allows at least one more disruption.
fn check_disruption_allowed(budget: &Value) -> Result<()> {
    let name = meta(budget, "name");
    let generation = budget["metadata"]["generation"].as_i64().unwrap_or_default();
    if status_int(budget, "observedGeneration") < generation {
        return Err(stale_budget_error(name));
    }

    let allowed = status_int(budget, "disruptionsAllowed");
    if allowed < 0 {
        let detail = "pdb disruptions allowed is negative";
        return Err(invalid_budget_error(name, detail, detail));
    }

    let disrupted_pods = budget["status"]["disruptedPods"].as_object().map_or(0, Map::len);
    if disrupted_pods > MAX_DISRUPTED_PODS {
        let detail = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        let cause = "too many pending evictions not confirmed by PDB controller";
        return Err(invalid_budget_error(name, detail, cause));
    }

    if allowed == 0 {
        return Err(Error::Disruption { message: rejection_message(budget, name), retry_after: 0 });
    }
    Ok(())
}

/// Returns the pod with the `DisruptionTarget` condition for an eviction.
pub(super) fn with_disruption_target(pod: &Value, now: &str) -> Value {
    let mut pod = pod.clone();
    let condition =
        json!({"status": "True", "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"});
    set_condition(&mut pod, "DisruptionTarget", condition, now);
    pod
}

/// Returns the error for a PDB whose status is out of date.
pub(super) fn stale_budget_error(name: &str) -> Error {
    let message = format!("The disruption budget {name} is still being processed by the server.");
    Error::Disruption { message, retry_after: RETRY_AFTER_SECONDS }
}

/// Returns the 403 for a PDB with an invalid status. Its cause tells it apart from a denial by an authorizer.
fn invalid_budget_error(name: &str, detail: &str, cause: &str) -> Error {
    let mut status = Error::forbidden(Target::new("policy", "poddisruptionbudget", name), detail).status();
    let message = format!("The disruption budget {name} does not allow evicting pods currently: {cause}");
    status["details"]["causes"] = json!([{"reason": "DisruptionBudget", "message": message}]);
    Error::Refused(Box::new(status))
}

/// Explains why a PDB allows no disruptions.
fn rejection_message(budget: &Value, name: &str) -> String {
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");
    let explanation = condition(budget, "DisruptionAllowed")
        .filter(|condition| condition["status"] == "False" && !text(condition, "/message").is_empty());

    // After a failed sync the pod counts are not current, so they would mislead.
    if let Some(explanation) = explanation
        && explanation["reason"] == "SyncFailed"
    {
        return format!("{prefix} because it failed sync: {}", text(explanation, "/message"));
    }

    let healthy = status_int(budget, "currentHealthy");
    let desired = status_int(budget, "desiredHealthy");
    if healthy <= desired {
        return format!(
            "The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"
        );
    }

    match explanation {
        Some(explanation) => {
            format!("{prefix} ({}): {}", text(explanation, "/reason"), text(explanation, "/message"))
        }
        None => prefix,
    }
}

/// Sets a condition, keeping `lastTransitionTime` if the status is unchanged.
fn set_condition(object: &mut Value, condition_type: &str, mut new: Value, now: &str) {
    let transition_time = match condition(object, condition_type) {
        Some(existing) if existing["status"] == new["status"] => existing["lastTransitionTime"].clone(),
        _ => now.into(),
    };
    new["lastTransitionTime"] = transition_time;
    new["type"] = condition_type.into();

    let conditions = field_mut(object, "status").entry("conditions").or_insert(Value::Null);
    let Value::Array(conditions) = conditions else {
        *conditions = json!([new]);
        return;
    };
    match conditions.iter_mut().find(|condition| condition["type"] == condition_type) {
        Some(existing) => *existing = new,
        None => conditions.push(new),
    }
}

fn condition<'v>(object: &'v Value, condition_type: &str) -> Option<&'v Value> {
    list(object, "/status/conditions").iter().find(|condition| condition["type"] == condition_type)
}

fn status_int(budget: &Value, key: &str) -> i64 {
    budget["status"][key].as_i64().unwrap_or_default()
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
