//! Each verb and each subresource needs its own permission.

use serde_json::{Value, json};

use super::{PODS, RBAC, admin, binding, caller, grant, server, user_subject};

fn rule(verbs: &[&str], resource: &str, names: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": [""], "resources": [resource], "resourceNames": names})
}

#[tokio::test]
async fn security_exec_attach_and_port_forward_need_create_verb() {
    let server = server().await;
    let subresources = ["pods/exec", "pods/attach", "pods/portforward"];
    grant(&server, "reader", subresources.map(|subresource| rule(&["get"], subresource, &[])).into()).await;
    grant(&server, "creator", subresources.map(|subresource| rule(&["create"], subresource, &[])).into())
        .await;
    for subresource in ["exec", "attach", "portforward"] {
        let target = format!("{PODS}/none/{subresource}?command=id");
        let status_for = async |name| caller(&server, name, &[]).get(&target).await.code;
        assert_eq!((status_for("reader").await, status_for("creator").await), (403, 404), "{subresource}");
    }
}

/// The `list` verb does not imply `watch`, and `resourceNames` limit both (case 12 in `security/mod.rs`).
#[tokio::test]
async fn security_watch_needs_watch_verb() {
    let server = server().await;
    grant(&server, "lister", json!([rule(&["get", "list"], "pods", &[])])).await;
    grant(&server, "one", json!([rule(&["get", "list", "watch"], "pods", &["a"])])).await;
    let initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    for (username, query, code) in [
        ("lister", "", 200),
        ("lister", "watch=true", 403),
        ("lister", &format!("watch=true&{initial}"), 403),
        ("lister", "watch=true&fieldSelector=metadata.name%3Da", 403),
        ("one", "", 403),
        ("one", "fieldSelector=metadata.name%3Da", 200),
        ("one", "fieldSelector=metadata.name%3Db", 403),
        ("one", "fieldSelector=metadata.name!%3Da", 403),
        ("one", "fieldSelector=status.phase%3Da", 403),
        ("one", "watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3Da", 200),
        ("one", "watch=true", 403),
    ] {
        assert_eq!(
            caller(&server, username, &[]).get(&format!("{PODS}?{query}")).await.code,
            code,
            "{username} {query}"
        );
    }
    assert_eq!(caller(&server, "lister", &[]).get("/api/v1/watch/namespaces/default/pods").await.code, 403);
    // A permission in one namespace does not apply across all namespaces.
    let local = binding("RoleBinding", "local", ["ClusterRole", "view"], user_subject("local"));
    admin(&server).send("POST", &format!("{RBAC}/namespaces/default/rolebindings"), local).await.ok();
    let local = caller(&server, "local", &[]);
    local.send_until(200, "GET", &format!("{PODS}?watch=true&timeoutSeconds=1"), Value::Null).await;
    assert_eq!(local.get("/api/v1/pods?watch=true&timeoutSeconds=1").await.code, 403);
}

/// Permission on a resource does not cover its subresources (case 13 in `security/mod.rs`).
#[tokio::test]
async fn security_subresources_need_their_own_permissions() {
    let server = server().await;
    let verbs = ["get", "list", "watch", "create", "update", "patch", "delete"];
    grant(&server, "owner", json!([rule(&verbs, "pods", &[]), rule(&verbs, "serviceaccounts", &[])])).await;
    let admin_caller = admin(&server);
    admin_caller
        .send("POST", "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}}))
        .await
        .ok();
    let owner = caller(&server, "owner", &[]);
    let pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    owner.send("POST", PODS, pod).await.ok();
    for (method, target) in [
        ("DELETE", PODS.to_owned()),
        ("PATCH", format!("{PODS}/a/status")),
        ("PATCH", format!("{PODS}/a/resize")),
        ("PATCH", format!("{PODS}/a/ephemeralcontainers")),
        ("POST", format!("{PODS}/a/binding")),
        ("POST", format!("{PODS}/a/eviction")),
        ("GET", format!("{PODS}/a/log")),
        ("POST", "/api/v1/namespaces/default/serviceaccounts/default/token".to_owned()),
        ("POST", "/api/v1/namespaces/default/bindings".to_owned()),
        ("PATCH", "/apis/apps/v1/namespaces/default/deployments/a/scale".to_owned()),
        ("GET", "/metrics".to_owned()),
        ("PUT", "/version".to_owned()),
        ("GET", "/no/such/path".to_owned()),
    ] {
        assert_eq!(owner.send(method, &target, json!({})).await.code, 403, "{method} {target}");
    }
    assert_eq!(owner.send("DELETE", &format!("{PODS}/a"), Value::Null).await.code, 200);
}

/// For some kinds an update creates a missing object, which must not bypass the `create` verb.
#[tokio::test]
async fn create_on_update_needs_create_permission() {
    let server = server().await;
    let target = "/api/v1/namespaces/default/endpoints/a";
    let endpoints = json!({"metadata": {"name": "a"}});
    grant(&server, "changer", json!([rule(&["get", "update"], "endpoints", &[])])).await;
    grant(&server, "maker", json!([rule(&["create", "update"], "endpoints", &[])])).await;
    let changer = caller(&server, "changer", &[]);
    let (code, _, message) = changer.send("PUT", target, endpoints.clone()).await.status();
    assert!(code == 403 && message.contains("cannot create resource \"endpoints\""), "{message}");
    assert_eq!(changer.get(target).await.code, 404);
    assert_eq!(caller(&server, "maker", &[]).send("PUT", target, endpoints.clone()).await.code, 201);
    assert_eq!(changer.send("PUT", target, endpoints).await.code, 200);
}

#[tokio::test]
async fn rbac_escalate_with_resource_names_needs_name_in_url() {
    let server = server().await;
    let rule = |verbs: &[&str], names: &[&str]| json!({"verbs": verbs, "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "resourceNames": names});
    super::grant(&server, "ann", json!([rule(&["create", "patch"], &[]), rule(&["escalate"], &["mine"])]))
        .await;
    let ann = caller(&server, "ann", &[]);
    let roles = format!("{RBAC}/clusterroles");
    let secret_reader_role = |name| {
        super::role(
            "ClusterRole",
            name,
            json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]}]),
        )
    };
    assert_eq!(ann.send("POST", &roles, secret_reader_role("mine")).await.code, 403);
    for (name, code) in [("other", 403), ("mine", 201)] {
        let request = http::Request::patch(format!("{roles}/{name}?fieldManager=m"));
        let request = request
            .header("content-type", "application/apply-patch+yaml")
            .body(secret_reader_role(name).to_string());
        let response = tower::ServiceExt::oneshot(server.as_user(ann.user.clone()), request.unwrap()).await;
        assert_eq!(response.unwrap().status(), code, "{name}");
    }
}

#[tokio::test]
async fn node_restriction_denies_deleting_other_nodes() {
    let server = server().await;
    super::grant(
        &server,
        "system:node:a",
        json!([{"verbs": ["delete"], "apiGroups": [""], "resources": ["nodes"]}]),
    )
    .await;
    let node = caller(&server, "system:node:a", &["system:nodes"]);
    for (name, code) in [("a", 404), ("b", 403)] {
        assert_eq!(
            node.send("DELETE", &format!("/api/v1/nodes/{name}"), Value::Null).await.code,
            code,
            "{name}"
        );
    }
}
