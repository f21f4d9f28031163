//! Users cannot gain permissions by writing roles or through impersonation.

use serde_json::{Value, json};

use super::{RBAC, UserClient, admin, binding, caller, role, server, user_subject};

#[tokio::test]
async fn security_rbac_prevents_privilege_escalation() {
    let server = server().await;
    let admin = admin(&server);
    let ann = caller(&server, "ann", &["people"]);
    let rules = json!([
        {"verbs": ["*"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["*"], "resourceNames": []},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    // List the verbs explicitly, because `*` would include `escalate` and `bind`.
    let verbs = json!(["get", "list", "create", "update", "patch", "delete"]);
    let mut limited = rules;
    limited[0]["verbs"] = verbs;
    admin.send("POST", &format!("{RBAC}/clusterroles"), role("ClusterRole", "editor", limited)).await.ok();
    let to_ann = binding("ClusterRoleBinding", "ann", ["ClusterRole", "editor"], user_subject("ann"));
    admin.send("POST", &format!("{RBAC}/clusterrolebindings"), to_ann).await.ok();
    ann.send_until(200, "GET", &format!("{RBAC}/clusterroles"), Value::Null).await;

    let rule = |verbs: &[&str]| json!([{"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}]);
    let roles = format!("{RBAC}/namespaces/default/roles");
    ann.send("POST", &roles, role("Role", "mine", rule(&["get"]))).await.ok();
    let refusal = ann.send("POST", &roles, role("Role", "more", rule(&["get", "delete"]))).await.status();
    let text = "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"ann\" (groups=[\"people\" \"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\"]}";
    assert_eq!(refusal, (403, "Forbidden".to_owned(), text.to_owned()));
    let mine = format!("{roles}/mine");
    assert_eq!(ann.send("PATCH", &mine, json!({"rules": rule(&["delete"])})).await.code, 403);
    assert_eq!(ann.send("PATCH", &mine, json!({"metadata": {"finalizers": ["a.b/c"]}})).await.code, 200);

    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    let bind = |name: &str, role| binding("RoleBinding", name, role, user_subject("ann"));
    ann.send("POST", &bindings, bind("a", ["Role", "mine"])).await.ok();
    assert_eq!(ann.send("POST", &bindings, bind("b", ["ClusterRole", "cluster-admin"])).await.code, 403);
    assert_eq!(ann.send("POST", &bindings, bind("c", ["Role", "none"])).await.code, 404);
    let mut trick = role("ClusterRole", "sum", json!([]));
    trick["aggregationRule"] =
        json!({"clusterRoleSelectors": [{"matchLabels": {"kubernetes.io/bootstrapping": "rbac-defaults"}}]});
    let refusal = ann.send("POST", &format!("{RBAC}/clusterroles"), trick).await.status().2;
    assert!(refusal.ends_with("must have cluster-admin privileges to use the aggregationRule"), "{refusal}");

    // The `bind` verb allows binding a role regardless of its rules.
    let bind_admin = json!([{"verbs": ["bind"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"],
        "resourceNames": ["cluster-admin"]}]);
    admin.send("POST", &format!("{RBAC}/clusterroles"), role("ClusterRole", "binder", bind_admin)).await.ok();
    let to_ann = binding("ClusterRoleBinding", "binder", ["ClusterRole", "binder"], user_subject("ann"));
    admin.send("POST", &format!("{RBAC}/clusterrolebindings"), to_ann).await.ok();
    ann.send_until(201, "POST", &bindings, bind("b", ["ClusterRole", "cluster-admin"])).await;
}

#[tokio::test]
async fn security_impersonation_needs_permission_for_every_attribute() {
    let server = server().await;
    let admin_caller = admin(&server);
    let rules = json!([
        {"verbs": ["impersonate"], "apiGroups": [""], "resources": ["users"], "resourceNames": ["eve"]},
        {"verbs": ["impersonate"], "apiGroups": [""], "resources": ["groups"], "resourceNames": ["people"]},
        {"verbs": ["impersonate"], "apiGroups": ["authentication.k8s.io"], "resources": ["userextras/scopes"]},
    ]);
    admin_caller
        .send("POST", &format!("{RBAC}/clusterroles"), role("ClusterRole", "actor", rules))
        .await
        .ok();
    let to_ann = binding("ClusterRoleBinding", "ann", ["ClusterRole", "actor"], user_subject("ann"));
    admin_caller.send("POST", &format!("{RBAC}/clusterrolebindings"), to_ann).await.ok();
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let whoami = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let eve = ("impersonate-user", "eve");
    let group = ("impersonate-group", "people");
    let scopes = ("impersonate-extra-scopes", "a");
    let impersonating = |headers: &[(&'static str, &'static str)]| UserClient {
        headers: headers.to_vec(),
        ..caller(&server, "ann", &[])
    };
    let response =
        impersonating(&[eve, group, scopes]).send_until(201, "POST", whoami, review.clone()).await.ok();
    let expected =
        json!({"username": "eve", "groups": ["people", "system:authenticated"], "extra": {"scopes": ["a"]}});
    assert_eq!(response["status"]["userInfo"], expected);
    for (headers, resource, group) in [
        (vec![("impersonate-user", "bob")], "users", ""),
        (vec![("impersonate-user", "system:serviceaccount:default:eve")], "serviceaccounts", ""),
        (vec![eve, ("impersonate-group", "system:masters")], "groups", ""),
        (vec![eve, ("impersonate-uid", "1")], "uids", "authentication.k8s.io"),
        (vec![eve, ("impersonate-extra-other", "1")], "userextras/other", "authentication.k8s.io"),
    ] {
        let (code, _, message) = impersonating(&headers).send("POST", whoami, review.clone()).await.status();
        let expected =
            format!(r#"User "ann" cannot impersonate resource "{resource}" in API group "{group}""#);
        assert!(code == 403 && message.contains(&expected), "{code} {message}");
    }
    assert_eq!(impersonating(&[group]).send("POST", whoami, review).await.code, 500);
}
