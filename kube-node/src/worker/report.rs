//! Reports pod status to the API server.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::{
    Resource,
    api::{DeleteParams, Patch, PatchParams, Preconditions, Request},
};
use serde_json::{Map, Value, json};

use super::ops::Subject;
use crate::{
    Error, Result,
    pod::{conditions::RESIZING, mirror::is_static, spec::pod_ref},
};

/// The strategic merge patch that turns `known` into `wanted`; `None` when there is nothing to change.
pub(super) fn difference(known: &PodStatus, wanted: &PodStatus) -> Option<Value> {
    let object = |status: &PodStatus| match serde_json::to_value(status) {
        Ok(Value::Object(map)) => map,
        _ => Map::new(),
    };
    let (known, mut wanted) = (object(known), object(wanted));
    let mut patch = Map::new();
    if let Some(changed) = changed_conditions(known.get("conditions"), wanted.remove("conditions")) {
        patch.insert("conditions".to_owned(), changed);
    }
    for key in ["reason", "message"] {
        if known.contains_key(key) && !wanted.contains_key(key) {
            patch.insert(key.to_owned(), Value::Null);
        }
    }
    for (key, value) in wanted {
        let before = known.get(&key);
        if before == Some(&value) {
            continue;
        }
        let merged_by_ip = matches!(key.as_str(), "podIPs" | "hostIPs") && before.is_some();
        let value = match value {
            // These lists are merged by address; what was there must go.
            Value::Array(mut list) if merged_by_ip => {
                list.push(json!({"$patch": "replace"}));
                Value::Array(list)
            }
            other => other,
        };
        patch.insert(key, value);
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// The conditions that are not as they are known; a field that one has lost is unset, since a merge would keep it.
fn changed_conditions(known: Option<&Value>, wanted: Option<Value>) -> Option<Value> {
    let known = known.and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Array(wanted)) = wanted else { return None };
    let kinds: Vec<String> =
        wanted.iter().filter_map(|c| c.get("type")?.as_str()).map(str::to_owned).collect();
    let mut changed: Vec<Value> = wanted.into_iter().filter(|c| !known.contains(c)).collect();
    let is_over = |known: &&Value| {
        let kind = known.get("type").and_then(Value::as_str).unwrap_or_default();
        RESIZING.contains(&kind) && !kinds.contains(&kind.to_owned())
    };
    let over =
        known.iter().filter(is_over).map(|known| json!({"type": known.get("type"), "$patch": "delete"}));
    for condition in &mut changed {
        let before = known.iter().find(|k| k.get("type") == condition.get("type")).and_then(Value::as_object);
        if let (Some(before), Some(condition)) = (before, condition.as_object_mut()) {
            unset_lost(before, condition);
        }
    }
    changed.extend(over);
    (!changed.is_empty()).then_some(Value::Array(changed))
}

fn unset_lost(before: &Map<String, Value>, after: &mut Map<String, Value>) {
    for key in before.keys() {
        after.entry(key.clone()).or_insert(Value::Null);
    }
}

/// Sends a [`difference`]; the text of the pod as the API server has it then.
pub(super) async fn send(subject: &Subject, status: Value) -> Result<String> {
    let whose = pod_ref(&subject.pod);
    let mut patch = match is_static(&subject.pod) {
        // Its mirror has another uid, and is this pod's whatever that is.
        true => json!({}),
        // The uid makes sure that a new pod of the same name is left alone.
        false => json!({"metadata": {"uid": whose.uid}}),
    };
    patch["status"] = status;
    let pods = Request::new(Pod::url_path(&(), Some(&whose.namespace)));
    let request =
        pods.patch_subresource("status", &whose.name, &PatchParams::default(), &Patch::Strategic(patch));
    Ok(subject.context.client.request_text(request.map_err(kube::Error::BuildRequest)?).await?)
}

/// Removes the pod from the API, now that nothing of it runs. That it is gone already is fine.
pub(super) async fn delete(subject: &Subject) -> Result<()> {
    let whose = pod_ref(&subject.pod);
    let pods = Request::new(Pod::url_path(&(), Some(&whose.namespace)));
    let params = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions { uid: Some(whose.uid), resource_version: None }),
        ..DeleteParams::default()
    };
    let request = pods.delete(&whose.name, &params).map_err(kube::Error::BuildRequest)?;
    match subject.context.client.request_text(request).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        Err(error) => Err(Error::from(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(json: Value) -> PodStatus {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn what_is_lost_is_unset() {
        let ready = |message: Option<&str>| {
            let mut condition = json!({"type": "Ready", "status": "False", "reason": "PodFailed"});
            if let Some(message) = message {
                condition["message"] = message.into();
            }
            json!({"phase": "Failed", "conditions": [condition]})
        };
        let (mut known, wanted) = (ready(Some("not ready")), ready(None));
        known["reason"] = "Evicted".into();
        let patch = difference(&status(known), &status(wanted.clone())).unwrap();
        let expected = json!({"reason": null, "conditions": [
            {"type": "Ready", "status": "False", "reason": "PodFailed", "message": null}]});
        assert_eq!(patch, expected);
        assert_eq!(difference(&status(wanted.clone()), &status(wanted)), None);
    }

    #[test]
    fn the_conditions_of_a_resize_go_with_it_and_those_of_others_stay() {
        let kinds = |kinds: &[&str]| {
            let all: Vec<Value> = kinds.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
            status(json!({"conditions": all}))
        };
        let patch = difference(&kinds(&["Ready", "mine", "PodResizeInProgress"]), &kinds(&["Ready"]));
        let expected = json!({"conditions": [{"type": "PodResizeInProgress", "$patch": "delete"}]});
        assert_eq!(patch, Some(expected));
    }
}
