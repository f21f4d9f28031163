//! Token authentication webhooks and authorization webhooks.

use std::sync::Arc;
use std::time::Duration;

use kube_api::auth::{Authentication, AuthorizationConfiguration, ReviewVersion, StaticTokens, TokenWebhook};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;

use super::loopback::FakeAuthServer;
use super::{PODS, name_and_groups, send, token_review_status, whoami};

#[tokio::test]
async fn token_webhook_authenticates_and_caches_results() {
    let webhook_server = FakeAuthServer::start(|_, _, review| {
        let ann = json!({"username": "ann", "groups": ["people"]});
        let status = match review["spec"]["token"].as_str() {
            Some("good") => json!({"authenticated": true, "user": ann}),
            Some("elsewhere") => json!({"authenticated": true, "user": ann, "audiences": ["elsewhere"]}),
            _ => json!({"authenticated": false}),
        };
        (201, json!({"kind": review["kind"], "apiVersion": review["apiVersion"], "status": status}))
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = webhook_server.kubeconfig(dir.path(), "/who");
    let webhook = TokenWebhook::new(&kubeconfig, ReviewVersion::V1beta1, Duration::from_secs(60)).unwrap();
    let mut authentication = Authentication::default();
    authentication.tokens.push(Arc::new(webhook));
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication);
    let server = server.build().await.unwrap();
    for _ in 0..3 {
        let expected = ["people", "system:authenticated"].map(str::to_owned).to_vec();
        assert_eq!(name_and_groups(&whoami(&server, "good").await), ("ann".to_owned(), expected));
        assert_eq!(whoami(&server, "bad").await.code, 401);
    }
    assert_eq!(webhook_server.count("/who"), 2, "once for each token");
    assert_eq!(whoami(&server, "elsewhere").await.code, 401);
    assert_eq!(
        token_review_status(&server, "elsewhere", &["elsewhere"]).await["audiences"],
        json!(["elsewhere"])
    );
}

fn configuration(kubeconfig: &std::path::Path, policy: &str) -> AuthorizationConfiguration {
    let webhook = json!({
        "timeout": "10s", "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
        "failurePolicy": policy, "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
        "matchConditions": [{"expression": "has(request.resourceAttributes)"}, {"expression": "request.user != 'bob'"}],
    });
    let authorizers =
        json!([{"type": "Webhook", "name": "rights", "webhook": webhook}, {"type": "RBAC", "name": "rbac"}]);
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers,
    });
    AuthorizationConfiguration::from_yaml(&file.to_string()).unwrap()
}

/// Starts an API server with static tokens for four users.
async fn server(configuration: AuthorizationConfiguration) -> ApiServer {
    let mut authentication = Authentication::default();
    let people = StaticTokens::from_csv("ann,ann,1\neve,eve,2\nbob,bob,3\njoe,joe,4").unwrap();
    authentication.tokens.push(Arc::new(people));
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication);
    server.authorizers(configuration.authorizers).build().await.unwrap()
}

#[tokio::test]
async fn authorization_webhook_decides_before_rbac() {
    let webhook_server = FakeAuthServer::start(|_, _, review| {
        let status = match review["spec"]["user"].as_str() {
            Some("ann") => json!({"allowed": true}),
            Some("eve") => json!({"allowed": false, "denied": true, "reason": "not her"}),
            _ => json!({"allowed": false}),
        };
        (200, json!({"status": status}))
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let server = server(configuration(&webhook_server.kubeconfig(dir.path(), "/may"), "NoOpinion")).await;
    let list = async |username: &str| send(&server, username, "GET", PODS, Value::Null).await;
    assert_eq!([list("ann").await.code, list("ann").await.code, list("joe").await.code], [200, 200, 403]);
    let (code, _, message) = list("eve").await.status();
    assert!(code == 403 && message.ends_with("in the namespace \"default\": not her"), "{message}");
    assert_eq!(
        (list("bob").await.code, webhook_server.count("/may")),
        (403, 3),
        "bob is nobody that it decides about"
    );
    // RBAC lets every user read `/version`, and the match conditions keep that request from the webhook.
    assert_eq!(send(&server, "eve", "GET", "/version", Value::Null).await.code, 200);
    assert_eq!(webhook_server.count("/may"), 3);
}

#[tokio::test]
async fn failing_authorization_webhook_never_allows_request() {
    let webhook_server = FakeAuthServer::start(|own, _, _| (302, format!("{own}/there").into())).await;
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = webhook_server.kubeconfig(dir.path(), "/may");
    let namespace = "/api/v1/namespaces/default";
    for (policy, by_role) in [("NoOpinion", 200), ("Deny", 403)] {
        let server = server(configuration(&kubeconfig, policy)).await;
        let binding = json!({
            "metadata": {"name": "joe"}, "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "joe"}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        });
        let admin =
            crate::raw::AdminFixture { service: server.as_user(User::admin()), server: server.clone() };
        admin.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await.ok();
        let deadline = Deadline::start();
        while by_role == 200 && send(&server, "joe", "GET", namespace, Value::Null).await.code != 200 {
            deadline.sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(send(&server, "joe", "GET", namespace, Value::Null).await.code, by_role, "{policy}");
        assert_eq!(send(&server, "ann", "GET", namespace, Value::Null).await.code, 403, "{policy}");
    }
    assert_eq!(webhook_server.count("/there"), 0);
}
