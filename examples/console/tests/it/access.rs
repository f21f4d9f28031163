use super::*;

const SECRET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: s, annotations: {copy: aHVudGVyMg==}}
data: {password: aHVudGVyMg==}";

#[tokio::test(start_paused = true)]
async fn api_request_requires_host_origin_and_token() {
    let (_cluster, console) = cluster(SECRET).await;
    for (header, value, expected) in [
        ("accept", Some("*/*"), 200),
        ("host", Some("rebound.example:1"), 403),
        ("host", None, 403),
        ("origin", Some("http://localhost:2"), 403),
        ("origin", Some("null"), 403),
        ("origin", None, 403),
        ("authorization", Some("Bearer u"), 401),
        ("authorization", None, 401),
    ] {
        // With valid headers, the write routes get as far as rejecting the empty input.
        for (name, admitted) in [("kinds", 200), ("act", 400), ("edit", 400)] {
            let status = send(&console, with_header(request(name, &json!({})), header, value)).await.0;
            assert_eq!(
                status,
                if expected == 200 { admitted } else { expected },
                "{name}, {header}: {value:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn secret_values_are_hidden_until_revealed() {
    let (_cluster, console) = cluster(SECRET).await;
    let has_secret = |response: Value| response.to_string().contains("aHVudGVyMg");
    let hidden = call(&console, "object", json!({"target": core_target("secrets", "s")})).await;
    assert!(hidden["hidden"] == true && !has_secret(hidden));
    let summary = call(&console, "summary", json!({"target": core_target("secrets", "s")})).await;
    assert!(summary["facts"][1] == json!(["Keys", "password"]) && !has_secret(summary));
    let rows =
        next_message(&mut send(&console, request("watch", &json!([core_target("secrets", "")]))).await.1)
            .await;
    assert!(rows["rows"][0]["name"] == "s" && !has_secret(rows));
    assert!(has_secret(
        call(&console, "object", json!({"target": core_target("secrets", "s"), "reveal": true})).await
    ));
}

#[tokio::test(start_paused = true)]
async fn object_name_cannot_traverse_to_other_paths() {
    let (_cluster, console) = cluster(SECRET).await;
    for name in ["", "..", "p/exec", "p%2Fproxy"] {
        let request = request("object", &json!({"target": core_target("pods", name)}));
        assert_eq!(send(&console, request).await.0, 400, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn console_uses_only_client_rbac_permissions() {
    let (cluster, admin) = cluster(SECRET).await;
    let uid = &call(&admin, "object", json!({"target": core_target("secrets", "s")})).await["uid"];
    let console = Console::new(cluster.service_account_client("default", "default"), Access::token("t"));
    let delete = json!({"target": core_target("secrets", "s"), "uid": uid, "action": {"delete": null}});
    assert_eq!(send(&console, request("act", &delete)).await.0, 403);
    let refused =
        next_message(&mut send(&console, request("watch", &json!([core_target("pods", "")]))).await.1).await;
    assert!(refused["refused"].as_str().unwrap().contains("cannot list resource \"pods\""), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn permissions_are_reported_per_namespace() {
    let role = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: view},
 subjects: [{kind: ServiceAccount, name: default, namespace: default}], roleRef: {kind: Role, name: pods}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: pods},
 rules: [{apiGroups: [''], resources: [pods], verbs: [list]}]}";
    let (cluster, _) = cluster(role).await;
    let console = Console::new(cluster.service_account_client("default", "default"), Access::token("t"));
    let check = |verb, namespace| json!({"verb": verb, "resource": "pods", "namespace": namespace});
    let checks = json!([check("list", "default"), check("list", ""), check("delete", "default")]);
    assert_eq!(call(&console, "allowed", checks).await, json!([true, false, false]));
}

#[tokio::test(start_paused = true)]
async fn editor_and_terminal_are_off_by_default() {
    let (cluster, _) = cluster(SECRET).await;
    let console = Console::new(cluster.client(), Access::token("t"));
    assert_eq!(send(&console, request("edit", &json!({}))).await.0, 404);
    assert_eq!(send(&console, terminal::handshake("p")).await.0, 404);
}
