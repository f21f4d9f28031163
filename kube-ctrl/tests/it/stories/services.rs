//! Services and their endpoints.

use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_service_tells_why_its_endpoints_are_not_written() {
    for (operation, resource, reason) in [
        ("CREATE", "endpoints", "FailedToCreateEndpoint"),
        ("UPDATE", "endpoints", "FailedToUpdateEndpoint"),
        ("UPDATE", "endpointslices", "FailedToUpdateEndpointSlices"),
    ] {
        let user = User::new().await;
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]});
        let never = json!({"expression": "false", "message": "not today"});
        let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [never]});
        user.make("validatingadmissionpolicies", policy).await;
        user.make(
            "validatingadmissionpolicybindings",
            json!({"policyName": "a", "validationActions": ["Deny"]}),
        )
        .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        user.make("services", json!({"selector": {"app": "a"}, "ports": [{"port": 80}]})).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        user.make("pods", template("Always")["spec"].take()).await;
        let says_why = |list: &Value| list["items"][0]["message"].to_string().contains("not today");
        user.wait(&format!("events?fieldSelector=involvedObject.kind=Service,reason={reason}"), says_why)
            .await;
    }
}
