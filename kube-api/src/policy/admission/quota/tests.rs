use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;

const POD: (&str, &str) = ("", "pods");

fn quota(spec: Value, used: Value) -> Value {
    json!({"metadata": {"name": "q"}, "spec": spec, "status": {"hard": spec["hard"], "used": used}})
}

fn change<'c>(
    kind: (&'c str, &'c str),
    old: Option<&'c Value>,
    new: Option<&'c Value>,
) -> QuotaObjectChange<'c> {
    QuotaObjectChange { kind, old, new, now: Timestamp::UNIX_EPOCH }
}

fn pod(cpu: &str) -> Value {
    let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu, "example.com/gpu": "1"}});
    json!({"spec": {"containers": [{"name": "a", "resources": resources}]}})
}

/// Returns the quota's `status.used` after a change, or the denial message.
fn used_after(quota: &Value, change: &QuotaObjectChange<'_>) -> Result<Value, String> {
    charge(quota, change, &kube_api_values::totals::Amounts::new())
        .map(|quota| quota.map(|quota| quota["status"]["used"].clone()).unwrap_or_default())
        .map_err(|error| error.to_string())
}

#[test]
fn quota_usage_follows_pod_creation_and_deletion() {
    let hard = json!({"hard": {"pods": "2", "requests.cpu": "1", "secrets": "1"}});
    let quota = quota(hard, json!({"pods": "1", "requests.cpu": "500m", "secrets": "0"}));
    let small = pod("500m");
    let large = pod("600m");
    let used = |pods: &str, cpu: &str| Ok(json!({"pods": pods, "requests.cpu": cpu, "secrets": "0"}));
    assert_eq!(used_after(&quota, &change(POD, None, Some(&small))), used("2", "1"));
    assert_eq!(used_after(&quota, &change(POD, Some(&small), None)), used("0", "0"));
    assert_eq!(used_after(&quota, &change(POD, Some(&small), Some(&small))), Ok(Value::Null));
    assert_eq!(
        used_after(&quota, &change(POD, None, Some(&large))).unwrap_err(),
        "exceeded quota: q, requested: requests.cpu=600m, used: requests.cpu=500m, limited: requests.cpu=1"
    );
    let mut done = small.clone();
    done["status"]["phase"] = "Succeeded".into();
    assert_eq!(used_after(&quota, &change(POD, Some(&small), Some(&done))), used("0", "0"));
    let no_resources = json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
    assert_eq!(
        used_after(&quota, &change(POD, None, Some(&no_resources))).unwrap_err(),
        "failed quota: q: must specify requests.cpu for: a,b"
    );
}

#[test]
fn quota_scopes_select_counted_objects() {
    let quota_with =
        |scopes: Value| quota(json!({"hard": {"pods": "0"}, "scopes": scopes}), json!({"pods": "0"}));
    let mut best = pod("1");
    best["status"]["qosClass"] = "BestEffort".into();
    let mut terminating = pod("1");
    terminating["spec"]["activeDeadlineSeconds"] = 5.into();
    let is_rejected = |quota: &Value, pod: &Value| used_after(quota, &change(POD, None, Some(pod))).is_err();
    for (scopes, pod, counts) in [
        (json!(["BestEffort"]), &best, true),
        (json!(["NotBestEffort"]), &best, false),
        (json!(["Terminating"]), &terminating, true),
        (json!(["Terminating", "BestEffort"]), &terminating, false),
        (json!(["NotTerminating"]), &terminating, false),
    ] {
        assert_eq!(is_rejected(&quota_with(scopes.clone()), pod), counts, "{scopes}");
    }
    let select = |operator: &str, values: Value| {
        let expression = json!({"scopeName": "PriorityClass", "operator": operator, "values": values});
        quota(
            json!({"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [expression]}}),
            json!({"pods": "0"}),
        )
    };
    let mut high = pod("1");
    high["spec"]["priorityClassName"] = "high".into();
    assert!(
        is_rejected(&select("In", json!(["high"])), &high)
            && !is_rejected(&select("In", json!(["low"])), &high)
    );
    assert!(
        is_rejected(&select("NotIn", json!(["low"])), &high)
            && !is_rejected(&select("Exists", json!([])), &pod("1"))
    );
    // A scope applies only to certain kinds. Objects of other kinds never match it.
    let secrets = quota(json!({"hard": {"secrets": "0"}, "scopes": ["BestEffort"]}), json!({"secrets": "0"}));
    assert!(used_after(&secrets, &change(("", "secrets"), None, Some(&json!({})))).is_ok());
}

#[test]
fn quota_ignores_pod_updates_that_keep_usage_and_scope() {
    let old = pod("1");
    let is_neutral = |new: &Value| change(POD, Some(&old), Some(new)).is_quota_neutral();
    let with_status = |status: Value| {
        let mut new = old.clone();
        new["status"] = status;
        new
    };
    assert!(is_neutral(&with_status(json!({"phase": "Running", "podIP": "10.0.0.1"}))));
    assert!(!is_neutral(&with_status(json!({"phase": "Failed"}))), "it gives back what it had");
    assert!(!is_neutral(&with_status(json!({"qosClass": "BestEffort"}))), "it comes into a scope");
    assert!(!is_neutral(&pod("2")));
    assert!(
        !change(POD, None, Some(&old)).is_quota_neutral()
            && !change(POD, Some(&old), None).is_quota_neutral()
    );
}

#[test]
fn quota_counts_resource_names_for_each_kind() {
    let service = json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 1}, {"port": 2}]}});
    let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}});
    let request = json!({"exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 3}});
    let devices = json!({"spec": {"devices": {"requests": [request, request]}}});
    let gpu = pod("1");
    for (kind, object, name, amount) in [
        (("", "services"), &service, "services.nodeports", "2"),
        (("", "services"), &service, "services.loadbalancers", "1"),
        (("", "persistentvolumeclaims"), &claim, "gold.storageclass.storage.k8s.io/requests.storage", "1Gi"),
        (("resource.k8s.io", "resourceclaims"), &devices, "gpu.deviceclass.resource.k8s.io/devices", "6"),
        (("apps", "deployments"), &json!({}), "count/deployments.apps", "1"),
        (("", "configmaps"), &json!({}), "configmaps", "1"),
        (POD, &gpu, "limits.cpu", "1"),
        (POD, &gpu, "count/pods", "1"),
    ] {
        let mut quota = quota(json!({"hard": {name: "1k"}}), Value::Null);
        let names = resources_without_usage(&quota, kind);
        assert_eq!(names, [name]);
        calculate_usage(&mut quota, &names, kind, [object].into_iter(), Timestamp::UNIX_EPOCH);
        assert_eq!(quota["status"], json!({"hard": {name: "1k"}, "used": {name: amount}}), "{name}");
    }
    assert!(
        !is_counted(("", "events"))
            && resources_without_usage(&quota(json!({"hard": {"pods": "1"}}), Value::Null), ("", "secrets"))
                .is_empty()
    );
}

#[test]
fn cpu_or_memory_quota_rejects_pods_without_requests() {
    let quota_with = |spec: Value| quota(spec, json!({"requests.cpu": "0", "limits.memory": "0"}));
    let hard = json!({"requests.cpu": "1", "limits.memory": "1Gi"});
    let no_resources = json!({"spec": {"containers": [{"name": "b"}], "initContainers": [{"name": "a"}]}});
    let edited = |field: &str, value: Value| {
        let mut pod = no_resources.clone();
        pod["spec"][field] = value;
        pod
    };
    let quota = quota_with(json!({"hard": hard}));
    let denial = "failed quota: q: must specify limits.memory for: a,b; requests.cpu for: a,b";
    assert_eq!(used_after(&quota, &change(POD, None, Some(&no_resources))).unwrap_err(), denial);
    let terminating = edited("activeDeadlineSeconds", 5.into());
    assert_eq!(
        used_after(&quota, &change(POD, Some(&no_resources), Some(&terminating))).unwrap_err(),
        denial
    );
    let tolerant = edited("tolerations", json!([{"operator": "Exists"}]));
    assert!(
        used_after(&quota, &change(POD, Some(&no_resources), Some(&tolerant))).is_ok(),
        "older than the quota"
    );
    assert!(used_after(&quota, &change(POD, Some(&no_resources), None)).is_ok());
    let pod_level = edited("resources", json!({"requests": {"cpu": "1"}}));
    assert!(used_after(&quota, &change(POD, None, Some(&pod_level))).is_ok(), "pod-level resources");
    let scoped = quota_with(json!({"hard": hard, "scopes": ["Terminating"]}));
    assert!(used_after(&scoped, &change(POD, None, Some(&no_resources))).is_ok());
    assert!(used_after(&scoped, &change(POD, None, Some(&terminating))).is_err());
}
