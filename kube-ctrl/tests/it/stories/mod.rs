//! What users do with workloads and what they see then, with all controllers over the real API.

mod batch;
mod replicas;
mod services;

use super::cluster::{Cluster, Server};
use http::Request;
use serde_json::{Value, json};

/// A cluster with one node. Places are written from the resource on: `jobs/a/status`.
struct User(Cluster);

fn path(place: &str) -> String {
    let group = match place.split(['/', '?']).next().unwrap() {
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" => "apis/apps",
        "jobs" | "cronjobs" => "apis/batch",
        "poddisruptionbudgets" => "apis/policy",
        "validatingadmissionpolicies" | "validatingadmissionpolicybindings" => {
            return format!("/apis/admissionregistration.k8s.io/v1/{place}");
        }
        _ => "api",
    };
    format!("/{group}/v1/namespaces/default/{place}")
}

/// Whether all that is wanted is there, items in any order.
fn has(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, wanted)| has(&found[name], wanted)),
        (Value::Array(found), Value::Array(items)) => {
            items.iter().all(|item| found.iter().any(|one| has(one, item)))
        }
        _ => found == wanted,
    }
}

fn template(restart: &str) -> Value {
    json!({"metadata": {"labels": {"app": "a"}}, "spec": {"restartPolicy": restart, "containers": [{"name": "c", "image": "demo:1"}]}})
}

fn merged(mut value: Value, more: &Value) -> Value {
    json_patch::merge(&mut value, more);
    value
}

impl User {
    async fn new() -> Self {
        let cluster = Cluster::start(Server::Real, &["*"]).await;
        cluster.create_node("node-1").await;
        cluster.keep_alive("node-1");
        cluster.run_pods();
        Self(cluster)
    }

    async fn call(&self, method: &str, place: &str, body: Value) -> kube::Result<Value> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path(place)).header("content-type", kind);
        self.0.client.request(request.body(body.to_string().into_bytes()).unwrap()).await
    }

    /// Makes an object called `a`.
    async fn make(&self, resource: &str, spec: Value) {
        self.call("POST", resource, json!({"metadata": {"name": "a", "labels": {"app": "a"}}, "spec": spec}))
            .await
            .unwrap();
    }

    async fn patch(&self, place: &str, patch: Value) {
        self.call("PATCH", place, patch).await.unwrap();
    }

    async fn wait(&self, place: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut found = Value::Null;
        for _ in 0..200 {
            found = self.call("GET", place, json!({})).await.unwrap_or_default();
            if holds(&found) {
                return found;
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        panic!("{place} stays {found}");
    }

    async fn status(&self, place: &str, wanted: Value) {
        self.wait(place, |found| has(&found["status"], &wanted)).await;
    }

    /// Waits until a list has so many objects, and answers them.
    async fn count(&self, place: &str, count: usize) -> Value {
        self.wait(place, |list| list["items"].as_array().map(Vec::len) == Some(count)).await["items"].take()
    }

    /// The place of the one running pod with a label.
    async fn pod(&self, label: &str) -> String {
        let pods =
            self.count(&format!("pods?fieldSelector=status.phase=Running&labelSelector={label}"), 1).await;
        format!("pods/{}", pods[0]["metadata"]["name"].as_str().unwrap())
    }
}
