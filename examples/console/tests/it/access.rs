use super::*;

const SECRET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: s, annotations: {copy: aHVudGVyMg==}}
data: {password: aHVudGVyMg==}";

#[tokio::test(start_paused = true)]
async fn a_call_needs_host_origin_and_token() {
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
async fn a_secret_is_sent_only_when_asked_for() {
    let (_cluster, console) = cluster(SECRET).await;
    let has_it = |answer: Value| answer.to_string().contains("aHVudGVyMg");
    let hidden = call(&console, "object", json!({"target": core("secrets", "s")})).await;
    assert!(hidden["hidden"] == true && !has_it(hidden));
    let rows = next(&mut send(&console, request("watch", &json!([core("secrets", "")]))).await.1).await;
    assert!(rows["rows"][0]["name"] == "s" && !has_it(rows));
    assert!(has_it(call(&console, "object", json!({"target": core("secrets", "s"), "reveal": true})).await));
}

#[tokio::test(start_paused = true)]
async fn a_name_leads_to_no_other_path() {
    let (_cluster, console) = cluster(SECRET).await;
    for name in ["", "..", "p/exec", "p%2Fproxy"] {
        let request = request("object", &json!({"target": core("pods", name)}));
        assert_eq!(send(&console, request).await.0, 400, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_has_only_the_clients_permissions() {
    let (cluster, admin) = cluster(SECRET).await;
    let uid = &call(&admin, "object", json!({"target": core("secrets", "s")})).await["uid"];
    let console = Console::new(cluster.service_account_client("default", "default"), Access::token("t"));
    let delete = json!({"target": core("secrets", "s"), "uid": uid, "action": {"delete": null}});
    assert_eq!(send(&console, request("act", &delete)).await.0, 403);
    let refused = next(&mut send(&console, request("watch", &json!([core("pods", "")]))).await.1).await;
    assert!(refused["refused"].as_str().unwrap().contains("cannot list resource \"pods\""), "{refused}");
}
