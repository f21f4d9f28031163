//! SubjectAccessReview and its variants.

use serde_json::{Value, json};

use super::{PODS, RBAC, UserClient, admin, binding, caller, server, user_subject};

#[tokio::test]
async fn subject_access_reviews_match_actual_authorization() {
    let server = server().await;
    let admin = admin(&server);
    let ann = caller(&server, "ann", &[]);
    let to_ann = binding("RoleBinding", "ann", ["ClusterRole", "view"], user_subject("ann"));
    admin.send("POST", &format!("{RBAC}/namespaces/default/rolebindings"), to_ann).await.ok();
    ann.send_until(200, "GET", PODS, Value::Null).await;
    let send_review = async |sender: &UserClient<'_>, scope: &str, kind: &str, spec: Value| {
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
        let target = format!("/apis/authorization.k8s.io/v1{scope}/{}s", kind.to_lowercase());
        sender.send("POST", &target, review).await
    };
    let pods = |verb: &str| json!({"verb": verb, "resource": "pods", "namespace": "default"});
    for (verb, allowed) in [("list", true), ("delete", false)] {
        let own = send_review(&ann, "", "SelfSubjectAccessReview", json!({"resourceAttributes": pods(verb)}))
            .await
            .ok();
        let spec = json!({"user": "ann", "resourceAttributes": pods(verb)});
        let other = send_review(&admin, "", "SubjectAccessReview", spec.clone()).await.ok();
        let local =
            send_review(&admin, "/namespaces/default", "LocalSubjectAccessReview", spec.clone()).await.ok();
        assert_eq!(
            [&own, &other, &local].map(|review| review["status"]["allowed"] == allowed),
            [true; 3],
            "{verb}"
        );
        assert_eq!(
            send_review(&admin, "/namespaces/kube-system", "LocalSubjectAccessReview", spec).await.code,
            422
        );
    }
    let none = send_review(&ann, "", "SelfSubjectAccessReview", json!({})).await.status();
    assert!(
        none.2.contains("exactly one of nonResourceAttributes or resourceAttributes must be specified"),
        "{none:?}"
    );
    let list = send_review(&ann, "", "SelfSubjectRulesReview", json!({"namespace": "default"})).await.ok();
    assert_eq!(list["status"]["incomplete"], false);
    let rules = list["status"]["resourceRules"].as_array().unwrap();
    assert!(rules.iter().any(|rule| rule["resources"] == json!(["endpointslices"])), "{rules:?}");
    assert!(!list["status"]["nonResourceRules"].as_array().unwrap().is_empty());
    assert_eq!(send_review(&ann, "", "SelfSubjectRulesReview", json!({})).await.code, 400);
}
