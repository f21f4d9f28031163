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
        let mut request = request("kinds", &json!({}));
        request.headers_mut().remove(header);
        request
            .headers_mut()
            .extend(value.map(|value| (header.parse::<http::HeaderName>().unwrap(), value.parse().unwrap())));
        assert_eq!(send(&console, request).await.0, expected, "{header}: {value:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn secret_values_are_hidden_until_revealed() {
    let (_cluster, console) = cluster(SECRET).await;
    let has_secret = |response: Value| response.to_string().contains("aHVudGVyMg");
    let hidden = call(&console, "object", json!({"target": core_target("secrets", "s")})).await;
    assert!(hidden["hidden"] == true && !has_secret(hidden));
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
