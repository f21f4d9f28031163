//! What a disruption budget says about the eviction of a pod.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{field_mut, meta, text};
use kube_api_schema::pointer::Reach;
use kube_api_schema::selector::LabelSelector;
use serde_json::{Value, json};

/// So many evictions may wait until a controller has seen them.
const MAX_UNSEEN: usize = 2000;

fn number(budget: &Value, key: &str) -> i64 {
    budget.get("status").and_then(|status| status.get(key)).and_then(Value::as_i64).unwrap_or_default()
}

fn condition<'v>(object: &'v Value, ty: &str) -> Option<&'v Value> {
    let list = object.at("/status/conditions").and_then(Value::as_array)?;
    list.iter().find(|condition| condition["type"] == ty)
}

/// Whether a budget is about a pod. Without a selector it is about none.
pub(super) fn covers(budget: &Value, pod: &Value) -> bool {
    let labels = pod.at("/metadata/labels").unwrap_or(&Value::Null);
    let selector = budget.at("/spec/selector").filter(|selector| !selector.is_null());
    let selector = selector.and_then(|selector| LabelSelector::from_object(selector).ok());
    selector.is_some_and(|selector| selector.matches_object(labels))
}

/// Whether a pod may go without being asked for: it is not ready, and its budget does not mind.
pub(super) fn is_free(budget: &Value, pod: &Value) -> bool {
    let is_ready = condition(pod, "Ready").is_some_and(|ready| ready["status"] == "True");
    let wanted = number(budget, "desiredHealthy");
    let always = text(budget, "/spec/unhealthyPodEvictionPolicy") == "AlwaysAllow";
    !is_ready && (always || (number(budget, "currentHealthy") >= wanted && wanted > 0))
}

fn refused(message: String, retry_after: u32) -> Error {
    Error::Disruption { message, retry_after }
}

/// The refusal of a budget that is not up to date.
pub(super) fn unsettled(name: &str) -> Error {
    refused(format!("The disruption budget {name} is still being processed by the server."), 10)
}

/// The budget with one disruption less, which `pod` takes `now`.
pub(super) fn take(budget: &Value, pod: &str, now: &str) -> Result<Value> {
    let name = meta(budget, "name");
    let generation = budget.at("/metadata/generation").and_then(Value::as_i64).unwrap_or_default();
    let allowed = number(budget, "disruptionsAllowed");
    let unseen = budget.at("/status/disruptedPods").and_then(Value::as_object).map_or(0, |map| map.len());
    let target = || Target::new("policy", "poddisruptionbudget", name);
    if number(budget, "observedGeneration") < generation {
        return Err(unsettled(name));
    }
    if allowed < 0 {
        return Err(Error::forbidden(target(), "pdb disruptions allowed is negative"));
    }
    if unseen > MAX_UNSEEN {
        let detail = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(Error::forbidden(target(), detail));
    }
    if allowed == 0 {
        return Err(refused(reason(budget, name), 0));
    }
    let mut budget = budget.clone();
    let status = field_mut(&mut budget, "status");
    status.insert("disruptionsAllowed".to_owned(), (allowed - 1).into());
    kube_api_schema::object::map_mut(status.entry("disruptedPods").or_insert(Value::Null))
        .insert(pod.to_owned(), now.into());
    if allowed == 1 {
        let observed = number(&budget, "observedGeneration");
        set(
            &mut budget,
            "DisruptionAllowed",
            json!({"status": "False", "reason": "InsufficientPods", "message": "", "observedGeneration": observed}),
            now,
        );
    }
    Ok(budget)
}

/// Why a budget allows nothing.
fn reason(budget: &Value, name: &str) -> String {
    let (healthy, wanted) = (number(budget, "currentHealthy"), number(budget, "desiredHealthy"));
    let refusal = condition(budget, "DisruptionAllowed")
        .filter(|condition| condition["status"] == "False" && !text(condition, "/message").is_empty());
    let (why, said) =
        refusal.map_or(("", ""), |refusal| (text(refusal, "/reason"), text(refusal, "/message")));
    let nothing = format!("The disruption budget {name} does not allow evicting pods currently");
    match why {
        "SyncFailed" => format!("{nothing} because it failed sync: {said}"),
        _ if healthy <= wanted => {
            format!("The disruption budget {name} needs {wanted} healthy pods and has {healthy} currently")
        }
        _ if refusal.is_some() => format!("{nothing} ({why}): {said}"),
        _ => nothing,
    }
}

/// The pod with the condition that says that it is evicted.
pub(super) fn mark(pod: &Value, now: &str) -> Value {
    let mut pod = pod.clone();
    let condition =
        json!({"status": "True", "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"});
    set(&mut pod, "DisruptionTarget", condition, now);
    pod
}

/// Sets a condition; its time stays if its status does.
fn set(object: &mut Value, ty: &str, mut new: Value, now: &str) {
    let known = condition(object, ty).filter(|known| known["status"] == new["status"]);
    new["lastTransitionTime"] = known.map_or_else(|| now.into(), |known| known["lastTransitionTime"].clone());
    new["type"] = ty.into();
    let list = field_mut(object, "status").entry("conditions").or_insert(Value::Null);
    match list {
        Value::Array(list) => match list.iter_mut().find(|condition| condition["type"] == ty) {
            Some(known) => *known = new,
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
        let error = take(&budget(status), "p", "now").unwrap_err();
        let causes = error.status()["details"]["causes"].clone();
        assert_eq!((error.code().as_u16(), causes[0]["reason"].as_str()), (429, Some("DisruptionBudget")));
        assert_eq!(causes[0]["message"], expected);
    }

    #[test]
    fn a_budget_gives_away_what_it_has() {
        let status = json!({"observedGeneration": 2, "disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2});
        let taken = take(&budget(status), "p", "now").unwrap();
        assert_eq!(taken["status"]["disruptionsAllowed"], 0);
        assert_eq!(taken["status"]["disruptedPods"], json!({"p": "now"}));
        assert_eq!(condition(&taken, "DisruptionAllowed").unwrap()["reason"], "InsufficientPods");
    }

    #[test]
    fn a_budget_says_why_it_gives_nothing() {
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
    fn unhealthy_pods_go_when_the_budget_does_not_need_them() {
        let pod = |ready: &str| json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
        let enough = json!({"status": {"currentHealthy": 2, "desiredHealthy": 2}});
        let few = json!({"status": {"currentHealthy": 1, "desiredHealthy": 2}});
        let always = json!({"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}});
        for (budget, ready, free) in [
            (&enough, "False", true),
            (&enough, "True", false),
            (&few, "False", false),
            (&always, "False", true),
        ] {
            assert_eq!(is_free(budget, &pod(ready)), free, "{budget} {ready}");
        }
    }
}
