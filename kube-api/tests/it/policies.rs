//! Validating and mutating admission policies.

use std::time::Duration;

use kube_api::internal::AuditAnnotations;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::kubectl::KubectlFixture;
use crate::raw::{AdminFixture, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const GROUP: &str = "/apis/admissionregistration.k8s.io";

fn deployment(name: &str, replicas: u32) -> Value {
    let labels = json!({"app": name});
    json!({"metadata": {"name": name}, "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {
        "metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "example.com/app:1"}]},
    }}})
}

fn constraints(group: &str, resource: &str) -> Value {
    let rule = json!({"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": ["CREATE", "UPDATE"]});
    json!({"resourceRules": [rule]})
}

async fn wait_for_dry_run_status(admin: &AdminFixture, path: &str, object: Value, code: u16) {
    let deadline = Deadline::start();
    while admin.post(&format!("{path}?dryRun=All"), object.clone()).await.code != code {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn validating_admission_policy_denies_warns_and_audits() {
    let admin = admin().await;
    let policies = format!("{GROUP}/v1/validatingadmissionpolicies");
    let spec = json!({
        "failurePolicy": "Fail", "matchConstraints": constraints("apps", "deployments"),
        "variables": [
            {"name": "replicas", "expression": "object.spec.replicas"},
            {"name": "odd", "expression": "variables.replicas % 2 == 1"},
        ],
        "validations": [
            {"expression": "variables.replicas > 1", "messageExpression": "'wants replicas > 1, got ' + string(variables.replicas)"},
            {"expression": "variables.odd", "reason": "Forbidden"},
            {"expression": "namespaceObject.metadata.name == 'default' && request.userInfo.username != ''"},
            {"expression": "authorizer.group('apps').resource('deployments').namespace('default').check('create').allowed()"},
        ],
        "auditAnnotations": [{"key": "size", "valueExpression": "'r' + string(variables.replicas)"}],
    });
    admin.post(&policies, json!({"metadata": {"name": "size"}, "spec": spec})).await.ok();
    let bind = |name: &str, actions: &[&str], policy: &str| json!({"metadata": {"name": name}, "spec": {"policyName": policy, "validationActions": actions}});
    let bindings = format!("{GROUP}/v1/validatingadmissionpolicybindings");
    admin.post(&bindings, bind("size", &["Deny"], "size")).await.ok();
    wait_for_dry_run_status(&admin, DEPLOYMENTS, deployment("marker", 1), 422).await;
    let expected = "deployments.apps \"a\" is forbidden: ValidatingAdmissionPolicy 'size' with binding 'size' denied request: ";
    let refused = admin.post(DEPLOYMENTS, deployment("a", 1)).await.status();
    assert_eq!(refused, (422, "Invalid".to_owned(), format!("{expected}wants replicas > 1, got 1")));
    let refused = admin.post(DEPLOYMENTS, deployment("a", 2)).await.status();
    assert_eq!(refused, (403, "Forbidden".to_owned(), format!("{expected}failed expression: variables.odd")));
    let request = http::Request::post(DEPLOYMENTS).header("content-type", "application/json");
    let created = admin.send(request.body(deployment("a", 3).to_string().into()).unwrap()).await;
    assert_eq!(created.status(), 201);
    assert_eq!(created.extensions().get::<AuditAnnotations>().unwrap().0["size/size"], "r3");
    admin.delete(&format!("{bindings}/size")).await.ok();
    admin.post(&bindings, bind("mild", &["Warn", "Audit"], "size")).await.ok();
    wait_for_dry_run_status(&admin, DEPLOYMENTS, deployment("marker", 1), 201).await;
    let deadline = Deadline::start();
    let warned = loop {
        let created = admin.post(&format!("{DEPLOYMENTS}?dryRun=All"), deployment("b", 1)).await;
        if let Some(warning) = created.headers.get("warning") {
            break warning.to_str().unwrap().to_owned();
        }
        deadline.sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(
        warned,
        "299 - \"Validation failed for ValidatingAdmissionPolicy 'size' with binding 'mild': wants replicas > 1, got 1\""
    );
}

#[tokio::test]
async fn admission_policy_resolves_params_and_handles_missing_ones() {
    let admin = admin().await;
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "matchConstraints": constraints("apps", "deployments"),
        "matchConditions": [{"name": "not-exempt", "expression": "!has(object.metadata.labels)"}],
        "validations": [{"expression": "object.spec.replicas <= int(params.data.most)", "message": "too many"}],
    });
    let policy = json!({"metadata": {"name": "most"}, "spec": spec});
    admin.post(&format!("{GROUP}/v1/validatingadmissionpolicies"), policy).await.ok();
    let param = json!({"name": "limits", "parameterNotFoundAction": "Deny"});
    let binding = json!({"metadata": {"name": "most"}, "spec": {"policyName": "most", "paramRef": param, "validationActions": ["Deny"]}});
    admin.post(&format!("{GROUP}/v1/validatingadmissionpolicybindings"), binding).await.ok();
    wait_for_dry_run_status(&admin, DEPLOYMENTS, deployment("marker", 1), 422).await;
    let (_, _, message) = admin.post(DEPLOYMENTS, deployment("a", 1)).await.status();
    assert!(message.ends_with("failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction"), "{message}");
    admin.post(MAPS, json!({"metadata": {"name": "limits"}, "data": {"most": "2"}})).await.ok();
    admin.post(DEPLOYMENTS, deployment("a", 2)).await.ok();
    let (code, _, message) = admin.post(DEPLOYMENTS, deployment("b", 3)).await.status();
    assert!(code == 422 && message.ends_with("denied request: too many"), "{message}");
    let mut exempt = deployment("c", 3);
    exempt["metadata"]["labels"] = json!({"a": "b"});
    admin.post(DEPLOYMENTS, exempt).await.ok();
}

#[tokio::test]
async fn mutating_admission_policy_applies_configuration_and_json_patch() {
    let admin = admin().await;
    let apply = "Object{metadata: Object.metadata{labels: {'team': variables.team}}, spec: Object.spec{template: Object.spec.template{spec: \
        Object.spec.template.spec{containers: [Object.spec.template.spec.containers{name: 'side', image: 'example.com/side:1'}]}}}}";
    let patch = "[JSONPatch{op: 'replace', path: '/spec/replicas', value: object.spec.replicas + 1}]";
    let spec = json!({
        "failurePolicy": "Fail", "reinvocationPolicy": "Never", "matchConstraints": constraints("apps", "deployments"),
        "variables": [{"name": "team", "expression": "'core'"}],
        "mutations": [
            {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply}},
            {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}},
        ],
    });
    let policy = json!({"metadata": {"name": "side"}, "spec": spec});
    admin.post(&format!("{GROUP}/v1beta1/mutatingadmissionpolicies"), policy).await.ok();
    let binding = json!({"metadata": {"name": "side"}, "spec": {"policyName": "side"}});
    admin.post(&format!("{GROUP}/v1beta1/mutatingadmissionpolicybindings"), binding).await.ok();
    let deadline = Deadline::start();
    let created = loop {
        let created = admin.post(&format!("{DEPLOYMENTS}?dryRun=All"), deployment("a", 1)).await.ok();
        if created["spec"]["replicas"] == 2 {
            break created;
        }
        deadline.sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(created["metadata"]["labels"]["team"], "core");
    let containers = created.pointer("/spec/template/spec/containers").unwrap().as_array().unwrap();
    let names: Vec<_> = containers.iter().map(|container| container["name"].as_str().unwrap()).collect();
    assert!(names.len() == 2 && names.contains(&"main") && names.contains(&"side"), "{names:?}");
    assert_eq!(containers[0]["imagePullPolicy"], "IfNotPresent", "what is added gets its defaults");
}

#[tokio::test]
async fn admission_policy_applies_to_binding_and_eviction() {
    let admin = admin().await;
    admin.client().await;
    let pods = "/api/v1/namespaces/default/pods";
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    admin.post(pods, json!({"metadata": {"name": "p"}, "spec": spec})).await.ok();
    let fine = "request.resource.resource == 'pods' && request.subResource == 'binding' && object.target.name == 'good'";
    let mut constraints = constraints("", "pods/binding");
    constraints["resourceRules"][0]["resources"] = json!(["pods/binding", "pods/eviction"]);
    let spec = json!({"matchConstraints": constraints, "validations": [{"expression": fine}]});
    let policy = json!({"metadata": {"name": "parts"}, "spec": spec});
    admin.post(&format!("{GROUP}/v1/validatingadmissionpolicies"), policy).await.ok();
    let binding = json!({"metadata": {"name": "parts"}, "spec": {"policyName": "parts", "validationActions": ["Deny"]}});
    admin.post(&format!("{GROUP}/v1/validatingadmissionpolicybindings"), binding).await.ok();
    let to = |node: &str| json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": node}});
    wait_for_dry_run_status(&admin, &format!("{pods}/p/binding"), to("bad"), 422).await;
    let eviction = json!({"metadata": {"name": "p"}});
    assert_eq!(admin.post(&format!("{pods}/p/eviction"), eviction).await.code, 422);
    admin.post(&format!("{pods}/p/binding"), to("good")).await.ok();
}

#[tokio::test]
async fn invalid_cel_expression_is_rejected_on_write() {
    let admin = admin().await;
    let conditions = json!([{"name": "a", "expression": "... [] bad expression"}]);
    let webhook = json!({
        "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "matchConditions": conditions,
        "clientConfig": {"url": "https://localhost/"},
    });
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [webhook]});
    let response = admin.post(&format!("{GROUP}/v1/validatingwebhookconfigurations"), configuration).await;
    let (code, reason, message) = response.status();
    assert_eq!((code, reason.as_str()), (422, "Invalid"));
    assert!(
        message.contains("webhooks[0].matchConditions[0].expression")
            && message.contains("compilation failed"),
        "{message}"
    );
}

#[tokio::test]
async fn kubectl_shows_admission_policy_denial() {
    let kubectl = KubectlFixture::start().await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]});
    let spec = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.metadata.name.startsWith('team-')", "message": "names begin with team-"}],
    });
    let policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": "names"}, "spec": spec,
    });
    let binding = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": "names"}, "spec": {"policyName": "names", "validationActions": ["Deny"]},
    });
    let both = json!({"apiVersion": "v1", "kind": "List", "items": [policy, binding]});
    std::fs::write(kubectl.path().join("policy.json"), both.to_string()).unwrap();
    kubectl.ok("create -f policy.json").await;
    let create = "create configmap mine --from-literal=a=b";
    let deadline = Deadline::start();
    while kubectl.run(&format!("{create} --dry-run=server")).await.status.success() {
        deadline.check();
    }
    let refused = kubectl.fails(create).await;
    let expected =
        "ValidatingAdmissionPolicy 'names' with binding 'names' denied request: names begin with team-";
    assert!(refused.contains(expected), "{refused}");
    kubectl.ok("create configmap team-mine --from-literal=a=b").await;
    assert!(kubectl.ok("get validatingadmissionpolicies").await.contains("names"));
}

#[tokio::test]
async fn admission_policy_can_read_request_options() {
    let admin = admin().await;
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]});
    let expression =
        "request.options.?fieldManager.orValue('') == 'me' || has(request.options.propagationPolicy)";
    enforce(&admin, rule, expression).await;
    let map = json!({"metadata": {"name": "a"}});
    admin.post(&format!("{MAPS}?fieldManager=me"), map).await.ok();
    assert_eq!(admin.delete(&format!("{MAPS}/a")).await.code, 422);
    admin.delete(&format!("{MAPS}/a?propagationPolicy=Background")).await.ok();
}

#[tokio::test]
async fn admission_policy_sees_subresource_body_kind() {
    let admin = admin().await;
    let pods = "/api/v1/namespaces/default/pods";
    admin.post(DEPLOYMENTS, deployment("a", 1)).await.ok();
    admin
        .post(
            pods,
            json!({"metadata": {"name": "a"}, "spec": deployment("a", 1)["spec"]["template"]["spec"]}),
        )
        .await
        .ok();
    let rule =
        json!({"apiGroups": ["", "apps"], "apiVersions": ["v1"], "resources": ["*/*"], "operations": ["*"]});
    let expression = "request.kind.kind in ['Scale', 'Eviction'] && object.kind == request.kind.kind";
    enforce(&admin, rule, expression).await;
    admin
        .patch(&format!("{DEPLOYMENTS}/a/scale"), "merge-patch", json!({"spec": {"replicas": 2}}))
        .await
        .ok();
    admin.post(&format!("{pods}/a/eviction"), json!({"metadata": {"name": "a"}})).await.ok();
    assert_eq!(admin.get(&format!("{pods}/a")).await.code, 404);
}

/// Installs a policy with a binding, and waits until it rejects a plain ConfigMap.
async fn enforce(admin: &AdminFixture, rule: Value, expression: &str) {
    let spec =
        json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
    let binding = json!({"policyName": "a", "validationActions": ["Deny"]});
    for (plural, spec) in [("policies", spec), ("policybindings", binding)] {
        admin
            .post(
                &format!("{GROUP}/v1/validatingadmission{plural}"),
                json!({"metadata": {"name": "a"}, "spec": spec}),
            )
            .await
            .ok();
    }
    wait_for_dry_run_status(admin, MAPS, json!({"metadata": {"name": "a"}}), 422).await;
}
