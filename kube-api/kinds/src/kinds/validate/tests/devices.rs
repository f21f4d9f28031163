//! Tests for the DRA fields that are on by default from 1.36.

use kube_api_schema::Level::V1_36;
use serde_json::{Value, json};

use super::levels::{assert_errors, check, check_update, kind, new_object, pod};
use crate::kinds::ResourceOrSubresource;

fn slice(mut device: Value) -> Value {
    device["name"] = "e".into();
    json!({"driver": "d", "nodeName": "a", "pool": {"name": "p", "resourceSliceCount": 1}, "devices": [device]})
}

#[track_caller]
fn check_at_1_36(plural: &str, spec: &Value, expected: &str) {
    let kind = kind(V1_36, plural);
    assert_errors(V1_36, &kind.validate(&new_object(kind, "a", spec)), expected);
}

#[test]
fn request_policy_must_fit_shared_device_capacity() {
    let device = |is_shared: bool, policy: &Value| {
        let capacity = json!({"memory": {"value": "8", "requestPolicy": policy}});
        slice(json!({"allowMultipleAllocations": is_shared, "capacity": capacity}))
    };
    let range = |range: Value| json!({"default": "2", "validRange": range});
    let values = |values: Value| json!({"default": "2", "validValues": values});
    for (policy, expected) in [
        (json!({"default": "2"}), ""),
        (range(json!({"min": "0", "max": "6", "step": "2"})), ""),
        (values(json!(["1", "2"])), ""),
        (json!({"validValues": ["1"]}), "requestPolicy.default: Required"),
        (json!({"validValues": ["1"], "validRange": {"min": "1"}}), "exactly one policy"),
        (values(json!(["2", "1"])), "must be sorted"),
        (values(json!(["2", "2"])), "validValues[1]: Duplicate"),
        (values(json!(["2", "9"])), "option is larger"),
        (values(json!(["1"])), "default value is not valid"),
        (range(json!({})), "validRange.min: Required"),
        (range(json!({"min": "3"})), "default is less than min"),
        (range(json!({"min": "1", "max": "9"})), "max is larger"),
        (range(json!({"min": "1", "step": "0"})), "must be greater than zero"),
        (range(json!({"min": "1", "step": "2"})), "not a multiple"),
        (range(json!({"min": "2", "step": "7"})), "one step 9"),
    ] {
        check_at_1_36("resourceslices", &device(true, &policy), expected);
    }
    check_at_1_36("resourceslices", &device(false, &json!({})), "allowMultipleAllocations must be true");
}

#[test]
fn limits_of_taints_counters_and_binding_conditions_apply_from_1_36() {
    let taint = json!({"key": "k", "effect": "NoSchedule"});
    let consumption = json!({"counterSet": "s", "counters": {"c": {"value": "1"}}});
    for (device, expected) in [
        (json!({"taints": vec![taint; 17]}), "taints: Too many"),
        (json!({"consumesCounters": [consumption, consumption]}), "Duplicate"),
        (json!({"bindingConditions": ["A"]}), "bindingFailureConditions are required"),
        (json!({"bindingConditions": ["A"], "bindingFailureConditions": ["A"]}), "must not overlap"),
        (json!({"bindingConditions": ["A"], "bindingFailureConditions": ["B"]}), ""),
    ] {
        check("resourceslices", "a", &slice(device), V1_36, ["", expected]);
    }
    let mut both = slice(json!({}));
    both["sharedCounters"] = json!([{"name": "s", "counters": {"c": {"value": "1"}}}]);
    check("resourceslices", "a", &both, V1_36, ["", "only one of"]);
}

#[test]
fn device_class_names_an_extended_resource() {
    for (name, expected) in [
        ("example.com/gpu", ""),
        ("gpu", "extended resource name"),
        ("kubernetes.io/gpu", "extended resource name"),
    ] {
        check_at_1_36("deviceclasses", &json!({"extendedResourceName": name}), expected);
    }
}

#[test]
fn request_mappings_refer_to_container_requests() {
    let resources = json!({"requests": {"a.b/gpu": "1"}, "limits": {"a.b/gpu": "1"}});
    let stored = json!({"spec": pod(json!({"containers": [{"name": "c", "image": "i", "resources": resources}]})), "status": {}});
    let status = ResourceOrSubresource::from_subresource("status").unwrap();
    for (container, resource, expected) in [
        ("c", "a.b/gpu", ""),
        ("d", "a.b/gpu", "containerName: Invalid"),
        ("c", "a.b/nic", "resourceName: Invalid"),
    ] {
        let mapping = json!({"containerName": container, "resourceName": resource, "requestName": "r"});
        let claim = json!({"resourceClaimName": "claim", "requestMappings": [mapping]});
        let patch = json!({"status": {"extendedResourceClaimStatus": claim}});
        check_update(("pods", status), &stored, &patch, [expected; 2]);
    }
}
