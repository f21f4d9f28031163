//! RBAC and Node authorization, as seen by clients.

use std::sync::Arc;

use http::Request;
use http_body_util::Full;
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;
use tower::ServiceExt;

use crate::raw::{TestResponse, collect};

mod escalation;
mod nodes;
mod reviews;
mod verbs;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// An in-process client that sends requests as one user.
pub(crate) struct UserClient<'s> {
    server: &'s ApiServer,
    user: User,
    headers: Vec<(&'static str, &'static str)>,
}

pub(crate) async fn server() -> ApiServer {
    server_with_store(Arc::new(MemoryStore::new())).await
}

async fn server_with_store(store: Arc<MemoryStore>) -> ApiServer {
    ApiServer::builder(store).authorization([Node, Rbac]).build().await.unwrap()
}

pub(crate) fn caller<'s>(server: &'s ApiServer, name: &str, groups: &[&str]) -> UserClient<'s> {
    UserClient { server, user: User::new(name, groups.iter().copied()), headers: Vec::new() }
}

pub(crate) fn admin(server: &ApiServer) -> UserClient<'_> {
    caller(server, "admin", &["system:masters"])
}

impl UserClient<'_> {
    pub(crate) fn with_headers(self, headers: &[(&'static str, &'static str)]) -> Self {
        Self { headers: headers.to_vec(), ..self }
    }

    pub(crate) async fn send(&self, method: &str, target: &str, body: Value) -> TestResponse {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut request = Request::builder().method(method).uri(target).header("content-type", kind);
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.body(Full::<bytes::Bytes>::from(body)).unwrap();
        collect(self.server.as_user(self.user.clone()).oneshot(request).await.unwrap()).await
    }

    pub(crate) async fn get(&self, target: &str) -> TestResponse {
        self.send("GET", target, Value::Null).await
    }

    /// Repeats a request until it returns this code, since RBAC changes take effect asynchronously.
    pub(crate) async fn send_until(
        &self,
        code: u16,
        method: &str,
        target: &str,
        body: Value,
    ) -> TestResponse {
        let deadline = Deadline::start();
        loop {
            let response = self.send(method, target, body.clone()).await;
            if response.code == code {
                return response;
            }
            deadline.sleep(std::time::Duration::from_millis(5)).await;
        }
    }
}

fn role(kind: &str, name: &str, rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "rules": rules})
}

fn binding(kind: &str, name: &str, role: [&str; 2], subject: Value) -> Value {
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": role[0], "name": role[1]});
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name},
        "roleRef": role, "subjects": [subject]})
}

/// Grants a user these rules cluster-wide, and waits until they take effect.
pub(crate) async fn grant(server: &ApiServer, name: &str, rules: Value) {
    let admin = admin(server);
    admin.send("POST", &format!("{RBAC}/clusterroles"), role("ClusterRole", name, rules)).await.ok();
    let binding = binding("ClusterRoleBinding", name, ["ClusterRole", name], user_subject(name));
    admin.send("POST", &format!("{RBAC}/clusterrolebindings"), binding).await.ok();
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview", "spec": {"namespace": "x"}});
    let target = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let grantee = caller(server, name, &[]);
    let count = async || {
        grantee.send("POST", target, review.clone()).await.ok()["status"]["resourceRules"]
            .as_array()
            .unwrap()
            .len()
    };
    let deadline = Deadline::start();
    // Every authenticated user already has two resource rules.
    while count().await <= 2 {
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
}

fn user_subject(name: &str) -> Value {
    json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": name})
}

#[tokio::test]
async fn rbac_binding_takes_effect_without_restart() {
    let server = server().await;
    let admin = admin(&server);
    let ann = caller(&server, "ann", &[]);
    let refusal = ann.get(PODS).await.status();
    let text = r#"pods is forbidden: User "ann" cannot list resource "pods" in API group "" in the namespace "default""#;
    assert_eq!(refusal, (403, "Forbidden".to_owned(), text.to_owned()));
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    admin
        .send("POST", &bindings, binding("RoleBinding", "ann", ["ClusterRole", "view"], user_subject("ann")))
        .await
        .ok();
    ann.send_until(200, "GET", PODS, Value::Null).await;
    assert_eq!(ann.get("/api/v1/pods").await.code, 403, "not in all namespaces");
    assert_eq!(ann.get("/api/v1/namespaces/default/secrets").await.code, 403, "no secrets");
    assert_eq!(ann.get("/api/v1/namespaces/default").await.code, 200);
    admin.send("DELETE", &format!("{bindings}/ann"), Value::Null).await.ok();
    ann.send_until(403, "GET", PODS, Value::Null).await;
    let anonymous = UserClient { user: User::anonymous(), ..caller(&server, "", &[]) };
    assert_eq!(anonymous.get("/version").await.code, 200);
    assert_eq!(anonymous.get("/apis").await.code, 403);
    assert_eq!(ann.get("/apis").await.code, 200);
}

#[tokio::test]
async fn rbac_bootstrap_roles_are_created_and_reconciled() {
    let store = Arc::new(MemoryStore::new());
    let server = server_with_store(Arc::clone(&store)).await;
    let admin_caller = admin(&server);
    let count = async |plural: &str| {
        admin_caller.get(&format!("{RBAC}/{plural}")).await.ok()["items"].as_array().unwrap().len()
    };
    let counts = (count("clusterroles").await, count("clusterrolebindings").await);
    assert_eq!((counts, count("roles").await, count("rolebindings").await), ((73, 54), 7, 7));
    let get = async |name: &str| admin_caller.get(&format!("{RBAC}/clusterroles/{name}")).await.ok();
    let admins = get("admin").await;
    let edit = get("edit").await;
    assert_eq!(edit["metadata"]["managedFields"][0]["manager"], "kube-apiserver");
    let rules = |role: &Value| role["rules"].as_array().unwrap().clone();
    assert!(rules(&edit).len() > 20 && rules(&edit).iter().all(|rule| rules(&admins).contains(rule)));
    // A restart restores removed rules and keeps added ones, unless the role has `autoupdate: "false"`.
    let url = |name: &str| format!("{RBAC}/clusterroles/{name}");
    let mine = json!({"verbs": ["get"], "apiGroups": ["mine"], "resources": ["things"]});
    admin_caller.send("PATCH", &url("system:basic-user"), json!({"rules": [mine]})).await.ok();
    let opt_out = json!({"rules": [], "metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}});
    admin_caller.send("PATCH", &url("system:heapster"), opt_out).await.ok();
    let other =
        binding("ClusterRoleBinding", "system:discovery", ["ClusterRole", "view"], user_subject("ann"));
    admin_caller
        .send("DELETE", &format!("{RBAC}/clusterrolebindings/system:discovery"), Value::Null)
        .await
        .ok();
    admin_caller.send("POST", &format!("{RBAC}/clusterrolebindings"), other).await.ok();
    let again = server_with_store(store).await;
    let admin_caller = admin(&again);
    let basic = admin_caller.get(&url("system:basic-user")).await.ok();
    assert_eq!((rules(&basic).len(), &rules(&basic)[0]), (4, &mine));
    assert_eq!(admin_caller.get(&url("system:heapster")).await.ok()["rules"], Value::Null);
    let discovery = admin_caller.get(&format!("{RBAC}/clusterrolebindings/system:discovery")).await.ok();
    assert_eq!(discovery["roleRef"]["name"], "system:discovery");
}

#[tokio::test]
async fn aggregated_cluster_role_picks_up_new_labeled_role() {
    let server = server().await;
    let admin = admin(&server);
    let mut part =
        role("ClusterRole", "part", json!([{"verbs": ["get"], "apiGroups": ["x"], "resources": ["things"]}]));
    part["metadata"]["labels"] = json!({"rbac.authorization.k8s.io/aggregate-to-view": "true"});
    admin.send("POST", &format!("{RBAC}/clusterroles"), part).await.ok();
    let eve = binding("ClusterRoleBinding", "eve", ["ClusterRole", "admin"], user_subject("eve"));
    admin.send("POST", &format!("{RBAC}/clusterrolebindings"), eve).await.ok();
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {
        "user": "eve", "resourceAttributes": {"verb": "get", "group": "x", "resource": "things"}}});
    let deadline = Deadline::start();
    loop {
        let response = admin
            .send("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review.clone())
            .await
            .ok();
        if response["status"]["allowed"] == true {
            let reason = r#"RBAC: allowed by ClusterRoleBinding "eve" of ClusterRole "admin" to User "eve""#;
            return assert_eq!(response["status"]["reason"], reason);
        }
        deadline.sleep(std::time::Duration::from_millis(5)).await;
    }
}
