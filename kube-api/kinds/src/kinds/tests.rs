use kube_api_schema::Level::V1_35;
use kube_api_values::names::NameRule;
use serde_json::json;

use super::*;

fn messages(errors: &[kube_api_schema::field::FieldError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn builtin_kinds_have_schemas_and_subresources() {
    let kinds = Kinds::at(V1_35);
    assert_eq!(kinds.iter().count(), 69);
    let pods = kinds.find("", "v1", "pods").unwrap();
    assert_eq!(pods.schema.name, "io.k8s.api.core.v1.Pod");
    assert_eq!(pods.subresource("eviction").unwrap().group, "policy");
    assert_eq!(pods.subresource("proxy").unwrap().kind, "PodProxyOptions");
    assert_eq!(kinds.by_kind("apps", "v1", "Deployment").unwrap().group_resource(), "deployments.apps");
    assert_eq!(kinds.groups()[0].group, "apiregistration.k8s.io");
    let autoscaling = kinds.groups().into_iter().find(|g| g.group == "autoscaling").unwrap();
    assert_eq!(autoscaling.versions, ["v2", "v1"]);
}

#[test]
fn create_overwrites_client_supplied_status() {
    let kinds = Kinds::at(V1_35);
    let cases = [
        ("persistentvolumes", json!({"phase": "Pending"})),
        ("persistentvolumeclaims", json!({"phase": "Pending"})),
        ("namespaces", json!({"phase": "Active"})),
        ("pods", json!({"phase": "Pending", "qosClass": "BestEffort"})),
    ];
    for (plural, expected) in cases {
        let mut object = json!({"metadata": {"name": "n"}, "spec": {}, "status": {"phase": "Bound"}});
        kinds.find("", "v1", plural).unwrap().prepare_create(&mut object);
        assert_eq!(object["status"], expected, "{plural}");
    }
}

#[test]
fn resource_claim_requests_default_allocation_mode_and_count() {
    let kinds = Kinds::at(V1_35);
    let subrequests = json!([{"name": "a"}, {"name": "b", "count": 2}]);
    let one = json!({"name": "one", "exactly": {"deviceClassName": "gpu", "tolerations": [{"key": "k"}]}});
    let all = json!({"name": "all", "exactly": {"allocationMode": "All"}});
    let devices = json!({"requests": [one, all, {"name": "some", "firstAvailable": subrequests}]});
    let spec = json!({"devices": devices});
    for (plural, spec) in
        [("resourceclaims", spec.clone()), ("resourceclaimtemplates", json!({"spec": spec}))]
    {
        let kind = kinds.find("resource.k8s.io", "v1", plural).unwrap();
        let mut object = json!({"metadata": {"name": "c", "namespace": "ns"}, "spec": spec});
        kind.rules.default(&mut object);
        let spec = if plural == "resourceclaims" { &object["spec"] } else { &object["spec"]["spec"] };
        let requests = &spec["devices"]["requests"];
        let exact = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1, "tolerations": [{"key": "k", "operator": "Equal"}]});
        assert_eq!(requests[0]["exactly"], exact);
        assert_eq!(requests[1]["exactly"], json!({"allocationMode": "All"}));
        let count = |index: usize| requests[2]["firstAvailable"][index]["count"].as_i64();
        assert_eq!((count(0), count(1)), (Some(1), Some(2)));
    }
}

#[test]
fn metadata_validation_errors_match_upstream() {
    let kind = Kinds::at(V1_35).find("", "v1", "configmaps").unwrap();
    let object = json!({"metadata": {"name": "Bad_Name", "labels": {"a b": "c d"}, "generateName": ""}});
    assert_eq!(
        messages(&kind.validate(&object)),
        [
            "metadata.name: Invalid value: \"Bad_Name\": a lowercase RFC 1123 subdomain must consist of lower case \
             alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. \
             'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
            "metadata.namespace: Required value",
            "metadata.labels: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or \
             '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', \
             regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')",
            "metadata.labels: Invalid value: \"c d\": a valid label must be an empty string or consist of alphanumeric \
             characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or \
             'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
        ]
    );
}

#[test]
fn update_keeps_status_and_increments_generation() {
    let kind = Kinds::at(V1_35).find("apps", "v1", "replicasets").unwrap();
    let old = json!({"metadata": {"generation": 3}, "spec": {"replicas": 1}, "status": {"replicas": 1}});
    let mut new = json!({"metadata": {}, "spec": {"replicas": 2}, "status": {"replicas": 9}});
    kind.prepare_update(&mut new, &old);
    assert_eq!(
        new,
        json!({"metadata": {"generation": 4}, "spec": {"replicas": 2}, "status": {"replicas": 1}})
    );
    let mut new = json!({"metadata": {}, "spec": {"replicas": 7}, "status": {"replicas": 9}});
    kind.prepare_status_update(&mut new, &old);
    assert_eq!(
        new,
        json!({"metadata": {"generation": 3}, "spec": {"replicas": 1}, "status": {"replicas": 9}})
    );
}

#[test]
fn update_rejects_immutable_metadata_changes() {
    let kind = Kinds::at(V1_35).find("", "v1", "configmaps").unwrap();
    let old = json!({"metadata": {"name": "a", "uid": "1", "resourceVersion": "1"}});
    let new = json!({"metadata": {"name": "a", "uid": "2"}});
    assert_eq!(
        messages(&kind.validate_update(&new, &old)),
        [
            "metadata.resourceVersion: Invalid value: \"\": must be specified for an update",
            "metadata.uid: Invalid value: \"2\": field is immutable",
        ]
    );
}

#[test]
fn events_convert_between_core_and_events_api() {
    let kind = Kinds::at(V1_35).find("events.k8s.io", "v1", "events").unwrap();
    let mut object = json!({"apiVersion": "events.k8s.io/v1", "note": "n", "regarding": {"kind": "Pod"}});
    kind.schema.check(&mut object, &[], kube_api_schema::schema::FieldValidation::Strict).unwrap();
    let before = object.clone();
    kind.to_storage(&mut object);
    // The core and `events.k8s.io` versions differ in which fields are always serialized.
    assert_eq!(
        object,
        json!({
            "apiVersion": "v1", "metadata": {}, "message": "n", "involvedObject": {"kind": "Pod"}, "source": {}, "eventTime": null,
            "firstTimestamp": null, "lastTimestamp": null, "reportingComponent": "", "reportingInstance": "",
        })
    );
    assert_eq!(kind.field_pointer("regarding.kind"), Some("/involvedObject/kind"));
    kind.from_storage(&mut object);
    assert_eq!(object, before);
}

#[test]
fn hpa_round_trips_between_v1_and_v2() {
    let kind = Kinds::at(V1_35).find("autoscaling", "v1", "horizontalpodautoscalers").unwrap();
    let mut object = json!({
        "spec": {"maxReplicas": 3, "targetCPUUtilizationPercentage": 50},
        "status": {"currentReplicas": 2, "desiredReplicas": 2, "currentCPUUtilizationPercentage": 70},
    });
    kind.schema.check(&mut object, &[], kube_api_schema::schema::FieldValidation::Strict).unwrap();
    kind.default(&mut object);
    let before = object.clone();
    kind.to_storage(&mut object);
    let metric = |field: &str, amount: serde_json::Value| json!([{"type": "Resource", "resource": {"name": "cpu", field: amount}}]);
    let target = json!({"type": "Utilization", "averageUtilization": 50});
    assert_eq!(object["spec"]["metrics"], metric("target", target));
    assert_eq!(object["status"]["currentMetrics"], metric("current", json!({"averageUtilization": 70})));
    kind.from_storage(&mut object);
    let carried = object["metadata"].as_object_mut().unwrap().remove("annotations").unwrap();
    assert!(carried["autoscaling.alpha.kubernetes.io/current-metrics"].is_string());
    assert_eq!(object, before);
}

#[test]
fn object_name_rules_accept_valid_and_reject_invalid_names() {
    let ok = [
        (NameRule::Dns1123Label, "a-1"),
        (NameRule::Dns1123Subdomain, "a.b-c"),
        (NameRule::Dns1035Label, "a1"),
        (NameRule::PathSegment, "system:node"),
    ];
    for (rule, name) in ok {
        assert!(rule.validate(name, false).is_empty(), "{name}");
    }
    assert!(NameRule::Dns1123Subdomain.validate("web-", true).is_empty());
    assert_eq!(NameRule::Dns1123Label.validate("a.b", false), ["must not contain dots"]);
    assert_eq!(NameRule::PathSegment.validate("a/b", false), ["may not contain '/'"]);
    assert_eq!(NameRule::PathSegment.validate("..", false), ["may not be '..'"]);
    assert!(!NameRule::Dns1035Label.validate("1a", false).is_empty());
}

fn defaulted(group: &str, plural: &str, mut object: serde_json::Value) -> serde_json::Value {
    Kinds::at(V1_35).find(group, "v1", plural).unwrap().default(&mut object);
    object
}

#[test]
fn pod_defaults_match_upstream() {
    let pod = defaulted(
        "",
        "pods",
        json!({"spec": {"containers": [{
            "name": "a", "image": "nginx:1.25", "ports": [{"containerPort": 80}],
            "resources": {"limits": {"cpu": "1"}}, "livenessProbe": {"httpGet": {"port": 80}},
        }], "volumes": [{"name": "v"}, {"name": "s", "secret": {"secretName": "x"}}], "serviceAccountName": "sa"}}),
    );
    assert_eq!(
        pod["spec"],
        json!({
            "containers": [{
                "name": "a", "image": "nginx:1.25", "imagePullPolicy": "IfNotPresent",
                "ports": [{"containerPort": 80, "protocol": "TCP"}],
                "resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}},
                "livenessProbe": {"httpGet": {"port": 80, "path": "/", "scheme": "HTTP"}, "timeoutSeconds": 1,
                    "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3},
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
            }],
            "volumes": [{"name": "v", "emptyDir": {}}, {"name": "s", "secret": {"secretName": "x", "defaultMode": 420}}],
            "dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "securityContext": {},
            "terminationGracePeriodSeconds": 30, "schedulerName": "default-scheduler", "enableServiceLinks": true,
            "serviceAccountName": "sa", "serviceAccount": "sa",
        })
    );
}

#[test]
fn image_pull_policy_defaults_by_tag() {
    for (image, policy) in [
        ("nginx", "Always"),
        ("nginx:latest", "Always"),
        ("localhost:5000/nginx", "Always"),
        ("localhost:5000/nginx:1", "IfNotPresent"),
        ("nginx@sha256:abc", "IfNotPresent"),
    ] {
        let pod = defaulted("", "pods", json!({"spec": {"containers": [{"name": "a", "image": image}]}}));
        assert_eq!(pod["spec"]["containers"][0]["imagePullPolicy"], policy, "{image}");
    }
}

#[test]
fn deployments_services_and_secrets_are_defaulted() {
    let deployment =
        defaulted("apps", "deployments", json!({"spec": {"template": {"spec": {"containers": []}}}}));
    assert_eq!(
        deployment["spec"]["strategy"]["rollingUpdate"],
        json!({"maxSurge": "25%", "maxUnavailable": "25%"})
    );
    assert_eq!(deployment["spec"]["template"]["spec"]["restartPolicy"], "Always");
    assert_eq!(deployment["spec"]["progressDeadlineSeconds"], 600);
    let recreate =
        defaulted("apps", "deployments", json!({"spec": {"replicas": 0, "strategy": {"type": "Recreate"}}}));
    assert_eq!(recreate["spec"]["strategy"], json!({"type": "Recreate"}));
    assert_eq!(recreate["spec"]["replicas"], 0);
    let mut service = defaulted("", "services", json!({"spec": {"ports": [{"port": 80}]}}));
    Kinds::at(V1_35).find("", "v1", "services").unwrap().prepare_create(&mut service);
    assert_eq!(
        service["spec"],
        json!({
            "ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}], "type": "ClusterIP", "sessionAffinity": "None",
            "internalTrafficPolicy": "Cluster",
        })
    );
    let secret = defaulted("", "secrets", json!({"stringData": {"a": "b"}}));
    assert_eq!((&secret["data"]["a"], &secret["type"]), (&json!("Yg=="), &json!("Opaque")));
}

#[test]
fn create_sets_initial_status_generation_and_finalizers() {
    let create = |plural: &str, mut object: serde_json::Value| {
        Kinds::at(V1_35).find("", "v1", plural).unwrap().prepare_create(&mut object);
        object
    };
    let pod =
        create("pods", json!({"metadata": {}, "spec": {"containers": []}, "status": {"phase": "Running"}}));
    assert_eq!(pod["status"], json!({"phase": "Pending", "qosClass": "BestEffort"}));
    assert_eq!(pod["metadata"]["generation"], 1);
    let namespace = create("namespaces", json!({"metadata": {"name": "a"}}));
    assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(namespace["status"]["phase"], "Active");
}

#[test]
fn conditional_defaults_depend_on_other_fields() {
    let spec = |group: &str, plural: &str, spec: serde_json::Value| {
        defaulted(group, plural, json!({"metadata": {"name": "a"}, "spec": spec}))["spec"].take()
    };
    let strategy =
        |given| spec("apps", "statefulsets", json!({"updateStrategy": given}))["updateStrategy"].take();
    assert_eq!(strategy(json!({})), json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}));
    assert_eq!(strategy(json!({"type": "RollingUpdate"})), json!({"type": "RollingUpdate"}));
    let job = spec("batch", "jobs", json!({"podFailurePolicy": {"rules": []}, "backoffLimitPerIndex": 1}));
    assert_eq!((&job["podReplacementPolicy"], &job["backoffLimit"]), (&json!("Failed"), &json!(i32::MAX)));
    let first = spec("autoscaling", "horizontalpodautoscalers", json!({}));
    assert_eq!(first, json!({"minReplicas": 1, "targetCPUUtilizationPercentage": 80}));
    let shared = json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}], "resources": {"limits": {"cpu": "2", "memory": "1Gi"}}});
    assert_eq!(spec("", "pods", shared)["resources"]["requests"], json!({"cpu": "1", "memory": "1Gi"}));
    let service = spec("", "services", json!({"externalIPs": ["1.2.3.4"], "ports": [{"port": 1}]}));
    assert_eq!(service["externalTrafficPolicy"], "Cluster");
}

#[test]
fn new_defaults_do_not_change_stored_pod_template() {
    let kind = Kinds::at(V1_35).find("apps", "v1", "deployments").unwrap();
    // An object stored before `divisor` was defaulted.
    let source = json!({"resourceFieldRef": {"resource": "limits.cpu"}});
    let container = json!({"name": "a", "image": "x:1", "env": [{"name": "A", "valueFrom": source}]});
    let stored =
        json!({"metadata": {"generation": 1}, "spec": {"template": {"spec": {"containers": [container]}}}});
    let updated = |edit: fn(&mut serde_json::Value)| {
        let mut new = stored.clone();
        edit(&mut new["spec"]);
        kind.default(&mut new);
        kind.prepare_update(&mut new, &stored);
        new["spec"]["template"].take()
    };
    assert_eq!(updated(|spec| spec["replicas"] = 3.into()), stored["spec"]["template"]);
    let changed = updated(|spec| spec["template"]["spec"]["containers"][0]["image"] = "x:2".into());
    assert_eq!(changed["spec"]["containers"][0]["env"][0]["valueFrom"]["resourceFieldRef"]["divisor"], "0");
}

#[test]
fn daemon_set_template_generation_counts_template_changes() {
    let kind = Kinds::at(V1_35).find("apps", "v1", "daemonsets").unwrap();
    let mut old = json!({"metadata": {}, "spec": {"template": {"spec": {"containers": []}}}});
    kind.prepare_create(&mut old);
    let generation = |object: &serde_json::Value| {
        object["metadata"]["annotations"]["deprecated.daemonset.template.generation"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let mut new = old.clone();
    kind.prepare_update(&mut new, &old);
    assert_eq!((generation(&old), generation(&new)), ("1".to_owned(), "1".to_owned()));
    new["spec"]["template"]["spec"]["hostPID"] = true.into();
    kind.prepare_update(&mut new, &old);
    assert_eq!(generation(&new), "2");
}

#[test]
fn daemon_set_create_keeps_positive_template_generation() {
    let kind = Kinds::at(V1_35).find("apps", "v1", "daemonsets").unwrap();
    let name = "deprecated.daemonset.template.generation";

    for (sent, stored) in [("2", "2"), ("0", "1")] {
        let mut set = json!({"metadata": {"annotations": {name: sent}}, "spec": {}});
        kind.prepare_create(&mut set);
        assert_eq!(set["metadata"]["annotations"][name], stored);
    }
}
