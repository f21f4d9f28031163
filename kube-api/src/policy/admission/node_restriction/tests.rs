use kube_api_http::user::User;
use kube_api_kinds::kinds::Kinds;
use serde_json::json;

use super::*;
use crate::policy::admission::AdmissionContext;
use crate::policy::auth::SystemAuthorizer;

/// A `Lookup` with one node, `n`, and its pods.
struct FakeLookup;

#[async_trait]
impl Lookup for FakeLookup {
    async fn get(&self, _: &str, plural: &str, _: &str, name: &str) -> Result<Option<Arc<Value>>> {
        let node = if name == "theirs" { "other" } else { "n" };
        let object = json!({"metadata": {"name": name, "uid": "u"}, "spec": {"nodeName": node, "volumes": [
            {"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}, {"serviceAccountToken": {"audience": "vault"}}]}},
        ]}});
        Ok((plural == "pods" || name == "n").then(|| Arc::new(object)))
    }

    async fn list(&self, _: &str, _: &str, _: &str) -> Result<Vec<Arc<Value>>> {
        Ok(Vec::new())
    }

    fn suffix(&self) -> String {
        String::new()
    }
}

/// Runs admission for a write by node `n`. Expects an error that contains `expected_error`, or success if
/// that is empty.
#[track_caller]
fn check(
    resource: [&str; 3],
    operation: Operation,
    object: Option<Value>,
    old: Option<Value>,
    expected_error: &str,
) {
    let [group, plural, subresource] = resource;
    let kinds = Kinds::builtin();
    let kind = kinds.iter().find(|kind| kind.group == group && kind.plural == plural).unwrap();
    let user = User::new("system:node:n", ["system:nodes"]);
    let named =
        object.as_ref().or(old.as_ref()).map(|object| meta(object, "name")).unwrap_or_default().to_owned();
    let review = Review {
        operation,
        kind,
        namespace: "kube-node-lease",
        name: &named,
        subresource,
        user: &user,
        dry_run: false,
        context: &AdmissionContext::default(),
    };
    let plugin = NodeRestriction { authorizer: Arc::new(SystemAuthorizer) };
    assert!(plugin.handles(&review));
    let result = tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        match object {
            Some(mut object) => plugin.admit(&review, &mut object, old.as_ref(), &FakeLookup).await,
            None => plugin.validate(&review, None, old.as_ref(), &FakeLookup).await,
        }
    });
    match result {
        Ok(()) => assert_eq!(expected_error, "", "{resource:?} {named} was allowed"),
        Err(error) => {
            assert!(!expected_error.is_empty() && error.to_string().contains(expected_error), "{error}")
        }
    }
}

#[test]
fn security_node_restriction_protects_labels_and_taints() {
    let node = |name: &str, labels: Value, spec: Value| json!({"metadata": {"name": name, "labels": labels}, "spec": spec});
    let taint = json!({"taints": [{"key": "a", "effect": "NoSchedule"}]});
    let none = || json!({});
    let nodes = ["", "nodes", ""];
    let good = json!({"a": "b", "kubernetes.io/hostname": "n", "x.node.kubernetes.io/y": "1"});
    check(nodes, Operation::Create, Some(node("n", good.clone(), taint.clone())), None, "");
    check(
        nodes,
        Operation::Create,
        Some(node("m", none(), none())),
        None,
        "not allowed to modify node \"m\"",
    );
    for label in [
        "node-restriction.kubernetes.io/a",
        "x.node-restriction.kubernetes.io/a",
        "kubernetes.io/x",
        "a.k8s.io/x",
    ] {
        let labels = json!({label: "1"});
        check(nodes, Operation::Create, Some(node("n", labels.clone(), none())), None, label);
        check(
            nodes,
            Operation::Update,
            Some(node("n", none(), none())),
            Some(node("n", labels, none())),
            label,
        );
    }
    let update = |spec: Value| Some(node("n", good.clone(), spec));
    check(nodes, Operation::Update, update(taint.clone()), update(taint.clone()), "");
    check(nodes, Operation::Update, update(none()), update(taint), "not allowed to modify taints");
    let mut owned = node("n", good.clone(), none());
    owned["metadata"]["ownerReferences"] = json!([{"name": "x"}]);
    check(["", "nodes", "status"], Operation::Update, Some(owned), update(none()), "modify ownerReferences");
    check(
        ["coordination.k8s.io", "leases", ""],
        Operation::Create,
        Some(node("m", none(), none())),
        None,
        "same name",
    );
    check(
        ["storage.k8s.io", "csinodes", ""],
        Operation::Delete,
        None,
        Some(node("m", none(), none())),
        "same name",
    );
    check(
        ["storage.k8s.io", "csinodes", ""],
        Operation::Update,
        Some(node("n", none(), none())),
        update(none()),
        "",
    );
}

#[test]
fn security_node_restriction_denies_self_deletion_to_shed_taints() {
    let check = |labels: Value, key: &str, expected_error: &str| {
        let taints = json!([{"key": key, "effect": "NoSchedule"}]);
        let node = json!({"metadata": {"name": "n", "labels": labels}, "spec": {"taints": taints}});
        check(["", "nodes", ""], Operation::Delete, None, Some(node), expected_error);
    };
    let cordoned = "node.kubernetes.io/unschedulable";
    check(json!({"a": "b"}), cordoned, "");
    check(json!({}), "a", "delete itself: it has a");
    check(json!({"node-restriction.kubernetes.io/a": "1"}), cordoned, "delete itself");
}

#[test]
fn security_mirror_pod_cannot_reference_api_objects() {
    let mirror = |change: &dyn Fn(&mut Value)| {
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true});
        let mut pod = json!({"metadata": {"name": "p", "annotations": {"kubernetes.io/config.mirror": "x"}, "ownerReferences": [owner]},
            "spec": {"nodeName": "n", "containers": [{"name": "c"}], "volumes": [{"name": "h", "hostPath": {"path": "/"}}]}});
        change(&mut pod);
        Some(pod)
    };
    let refused = |change: &dyn Fn(&mut Value), expected_error: &str| {
        check(["", "pods", ""], Operation::Create, mirror(change), None, expected_error);
    };
    refused(&|_| {}, "");
    refused(&|pod| pod["metadata"]["annotations"] = json!({}), "can only create mirror pods");
    refused(&|pod| pod["spec"]["nodeName"] = "m".into(), "spec.nodeName set to itself");
    refused(&|pod| pod["metadata"]["ownerReferences"] = json!([]), "an owner reference set to itself");
    refused(&|pod| pod["metadata"]["ownerReferences"][0]["uid"] = "v".into(), "UID mismatch");
    refused(&|pod| pod["spec"]["serviceAccountName"] = "s".into(), "reference serviceaccounts");
    refused(&|pod| pod["spec"]["resourceClaims"] = json!([{"name": "a"}]), "reference resourceclaims");
    refused(
        &|pod| pod["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "s"}}]),
        "reference secrets",
    );
    refused(&|pod| pod["spec"]["volumes"] = json!([{"secret": {"secretName": "s"}}]), "reference secrets");
    refused(&|pod| pod["spec"]["volumes"] = json!([{"csi": {"driver": "s"}}]), "reference csidrivers");
    let token = json!([{"projected": {"sources": [{"serviceAccountToken": {"path": "x"}}]}}]);
    refused(&|pod| pod["spec"]["volumes"] = token.clone(), "reference projected volumes");
    refused(&|pod| pod["spec"]["volumes"] = json!([{"projected": {"sources": [{"downwardAPI": {}}]}}]), "");
}

#[test]
fn node_restriction_limits_kubelet_to_own_pods() {
    let pod = |node: &str, labels: Value| json!({"metadata": {"name": "p", "labels": labels}, "spec": {"nodeName": node}});
    let mine = || Some(pod("n", json!({})));
    let theirs = || Some(pod("m", json!({})));
    for subresource in ["", "eviction"] {
        check(["", "pods", subresource], Operation::Delete, None, mine(), "");
        check(["", "pods", subresource], Operation::Delete, None, theirs(), "set to itself");
    }
    let eviction = |pod: &str| Some(json!({"metadata": {"name": pod}}));
    check(["", "pods", "eviction"], Operation::Create, eviction("mine"), None, "");
    check(["", "pods", "eviction"], Operation::Create, eviction("theirs"), None, "set to itself");
    check(["", "pods", "status"], Operation::Update, mine(), mine(), "");
    check(["", "pods", "status"], Operation::Update, theirs(), theirs(), "set to itself");
    check(
        ["", "pods", "status"],
        Operation::Update,
        Some(pod("n", json!({"a": "b"}))),
        mine(),
        "cannot update labels",
    );
    check(["", "pods", ""], Operation::Update, mine(), mine(), "can only create and delete mirror pods");
    let token = |pod: &str, uid: &str, audiences: Value| {
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid});
        Some(json!({"metadata": {"name": "s"}, "spec": {"boundObjectRef": bound, "audiences": audiences}}))
    };
    for (request, expected_error) in [
        (token("mine", "u", json!([])), ""),
        (token("mine", "u", json!(["vault"])), ""),
        (token("mine", "u", json!(["other"])), "not found in pod spec volume"),
        (token("mine", "v", json!([])), "does not match the UID"),
        (token("mine", "", json!([])), "without a uid"),
        (token("theirs", "u", json!([])), "scheduled on a different node"),
        (Some(json!({"metadata": {"name": "s"}, "spec": {}})), "not bound to a pod"),
    ] {
        check(["", "serviceaccounts", "token"], Operation::Create, request, None, expected_error);
    }
}
