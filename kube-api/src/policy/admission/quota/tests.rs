use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;

const POD: (&str, &str) = ("", "pods");

fn quota(spec: Value, used: Value) -> Value {
    json!({"metadata": {"name": "q"}, "spec": spec, "status": {"hard": spec["hard"], "used": used}})
}

fn change<'c>(kind: (&'c str, &'c str), old: Option<&'c Value>, new: Option<&'c Value>) -> Change<'c> {
    Change { kind, old, new, now: Timestamp::UNIX_EPOCH }
}

fn pod(cpu: &str) -> Value {
    let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu, "example.com/gpu": "1"}});
    json!({"spec": {"containers": [{"name": "a", "resources": resources}]}})
}

/// What is used after a change, or why it is refused.
fn after(quota: &Value, change: &Change<'_>) -> Result<Value, String> {
    charge(quota, change).map(|quota| quota.map(|quota| quota["status"]["used"].clone()).unwrap_or_default())
}

#[test]
fn objects_are_added_and_taken_away() {
    let hard = json!({"hard": {"pods": "2", "requests.cpu": "1", "secrets": "1"}});
    let quota = quota(hard, json!({"pods": "1", "requests.cpu": "500m", "secrets": "0"}));
    let (small, large) = (pod("500m"), pod("600m"));
    let used = |pods: &str, cpu: &str| Ok(json!({"pods": pods, "requests.cpu": cpu, "secrets": "0"}));
    assert_eq!(after(&quota, &change(POD, None, Some(&small))), used("2", "1"));
    assert_eq!(after(&quota, &change(POD, Some(&small), None)), used("0", "0"));
    assert_eq!(after(&quota, &change(POD, Some(&small), Some(&small))), Ok(Value::Null));
    assert_eq!(
        after(&quota, &change(POD, None, Some(&large))).unwrap_err(),
        "exceeded quota: q, requested: requests.cpu=600m, used: requests.cpu=500m, limited: requests.cpu=1"
    );
    let mut done = small.clone();
    done["status"]["phase"] = "Succeeded".into();
    assert_eq!(after(&quota, &change(POD, Some(&small), Some(&done))), used("0", "0"));
    let silent = json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
    assert_eq!(
        after(&quota, &change(POD, None, Some(&silent))).unwrap_err(),
        "failed quota: q: must specify requests.cpu for: a,b"
    );
}

#[test]
fn scopes_say_which_objects_count() {
    let of = |scopes: Value| quota(json!({"hard": {"pods": "0"}, "scopes": scopes}), json!({"pods": "0"}));
    let mut best = pod("1");
    best["status"]["qosClass"] = "BestEffort".into();
    let mut ending = pod("1");
    ending["spec"]["activeDeadlineSeconds"] = 5.into();
    let refused = |quota: &Value, pod: &Value| after(quota, &change(POD, None, Some(pod))).is_err();
    for (scopes, pod, counts) in [
        (json!(["BestEffort"]), &best, true),
        (json!(["NotBestEffort"]), &best, false),
        (json!(["Terminating"]), &ending, true),
        (json!(["Terminating", "BestEffort"]), &ending, false),
        (json!(["NotTerminating"]), &ending, false),
    ] {
        assert_eq!(refused(&of(scopes.clone()), pod), counts, "{scopes}");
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
    assert!(refused(&select("In", json!(["high"])), &high) && !refused(&select("In", json!(["low"])), &high));
    assert!(
        refused(&select("NotIn", json!(["low"])), &high) && !refused(&select("Exists", json!([])), &pod("1"))
    );
    // A scope is about some kinds, and other objects are in none.
    let secrets = quota(json!({"hard": {"secrets": "0"}, "scopes": ["BestEffort"]}), json!({"secrets": "0"}));
    assert!(after(&secrets, &change(("", "secrets"), None, Some(&json!({})))).is_ok());
}

#[test]
fn what_a_pod_tells_is_free_unless_somebody_counts_it() {
    let old = pod("1");
    let free = |new: &Value| change(POD, Some(&old), Some(new)).is_free();
    let told = |status: Value| {
        let mut new = old.clone();
        new["status"] = status;
        new
    };
    assert!(free(&told(json!({"phase": "Running", "podIP": "10.0.0.1"}))));
    assert!(!free(&told(json!({"phase": "Failed"}))), "it gives back what it had");
    assert!(!free(&told(json!({"qosClass": "BestEffort"}))), "it comes into a scope");
    assert!(!free(&pod("2")));
    assert!(!change(POD, None, Some(&old)).is_free() && !change(POD, Some(&old), None).is_free());
}

#[test]
fn every_kind_has_a_name_to_be_counted_by() {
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
        let names = uncounted(&quota, kind);
        assert_eq!(names, [name]);
        count(&mut quota, &names, kind, [object].into_iter(), Timestamp::UNIX_EPOCH);
        assert_eq!(quota["status"], json!({"hard": {name: "1k"}, "used": {name: amount}}), "{name}");
    }
    assert!(
        !is_counted(("", "events"))
            && uncounted(&quota(json!({"hard": {"pods": "1"}}), Value::Null), ("", "secrets")).is_empty()
    );
}

#[test]
fn a_quota_on_cpu_or_memory_refuses_pods_that_specify_none() {
    let of = |spec: Value| quota(spec, json!({"requests.cpu": "0", "limits.memory": "0"}));
    let hard = json!({"requests.cpu": "1", "limits.memory": "1Gi"});
    let silent = json!({"spec": {"containers": [{"name": "b"}], "initContainers": [{"name": "a"}]}});
    let edited = |field: &str, value: Value| {
        let mut pod = silent.clone();
        pod["spec"][field] = value;
        pod
    };
    let quota = of(json!({"hard": hard}));
    let refusal = "failed quota: q: must specify limits.memory for: a,b; requests.cpu for: a,b";
    assert_eq!(after(&quota, &change(POD, None, Some(&silent))).unwrap_err(), refusal);
    let terminating = edited("activeDeadlineSeconds", 5.into());
    assert_eq!(after(&quota, &change(POD, Some(&silent), Some(&terminating))).unwrap_err(), refusal);
    let tolerant = edited("tolerations", json!([{"operator": "Exists"}]));
    assert!(after(&quota, &change(POD, Some(&silent), Some(&tolerant))).is_ok(), "older than the quota");
    assert!(after(&quota, &change(POD, Some(&silent), None)).is_ok());
    let whole = edited("resources", json!({"requests": {"cpu": "1"}}));
    assert!(after(&quota, &change(POD, None, Some(&whole))).is_ok(), "pod-level resources");
    let scoped = of(json!({"hard": hard, "scopes": ["Terminating"]}));
    assert!(after(&scoped, &change(POD, None, Some(&silent))).is_ok());
    assert!(after(&scoped, &change(POD, None, Some(&terminating))).is_err());
}
