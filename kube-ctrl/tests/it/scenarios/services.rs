//! User scenarios for Services and their endpoints.

use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn denied_endpoint_write_emits_service_event() {
    for (operation, resource, reason) in [
        ("CREATE", "endpoints", "FailedToCreateEndpoint"),
        ("UPDATE", "endpoints", "FailedToUpdateEndpoint"),
        ("UPDATE", "endpointslices", "FailedToUpdateEndpointSlices"),
    ] {
        let user = ClusterUserClient::new().await;
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]});
        let never = json!({"expression": "false", "message": "not today"});
        let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [never]});
        user.create("validatingadmissionpolicies", policy).await;
        user.create(
            "validatingadmissionpolicybindings",
            json!({"policyName": "a", "validationActions": ["Deny"]}),
        )
        .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        user.create("services", json!({"selector": {"app": "a"}, "ports": [{"port": 80}]})).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        user.create("pods", template("Always")["spec"].take()).await;
        let has_denial_message = |list: &Value| list["items"][0]["message"].to_string().contains("not today");
        user.wait_for(
            &format!("events?fieldSelector=involvedObject.kind=Service,reason={reason}"),
            has_denial_message,
        )
        .await;
    }
}
