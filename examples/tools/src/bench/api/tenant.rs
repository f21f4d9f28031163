//! Measures a bystander's writes while the tenant of another namespace makes a mistake.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use futures::future::{join_all, try_join};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::client::{ApiClient, Http1Connection};
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::measurement::p99;
use crate::store::compare::{OptimizationGoal, Workload};

const DURATION: Duration = Duration::from_secs(5);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const TENANT_CONNECTIONS: usize = 16;
const LARGE_OBJECTS: usize = 20;
const CONFIG_MAPS: &str = "/api/v1/namespaces/tenant/configmaps";
const BYSTANDERS_OBJECT: &str = "/api/v1/namespaces/bystander/configmaps/state";
const MERGE_PATCH: &str = "merge-patch+json";

#[derive(Clone, Copy)]
enum Mistake {
    /// Changes one key of a large ConfigMap.
    Rewrite,
    /// Lists all large ConfigMaps.
    List,
    /// Creates small ConfigMaps.
    Create,
    /// Creates large Secrets, whose webhook never answers.
    Webhook,
}

const MISTAKES: [(&str, Mistake); 4] = [
    ("rewrite", Mistake::Rewrite),
    ("list", Mistake::List),
    ("create", Mistake::Create),
    ("webhook", Mistake::Webhook),
];

pub(super) struct TenantWorkload;

pub(super) struct SharedServer {
    tenant: ApiClient,
    bystander: ApiClient,
    _webhook: TcpListener,
    _server: ApiServerProcess,
}

impl Workload<ApiServerBinary> for TenantWorkload {
    type Ready = SharedServer;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        MISTAKES
            .map(|(name, _)| (format!("bystander-p99-beside-{name}-ms"), OptimizationGoal::Minimize))
            .into()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<SharedServer, Failure> {
        let server = ApiServerProcess::start(program).await?;
        let mut admin = server.client.connect().await?;
        create_namespace(&mut admin, "tenant").await?;
        create_namespace(&mut admin, "bystander").await?;

        let state = json!({"metadata": {"name": "state"}});
        create(&mut admin, "/api/v1/namespaces/bystander/configmaps", &state).await?;
        for number in 0..LARGE_OBJECTS {
            let metadata = json!({"name": format!("large-{number}"), "labels": {"size": "large"}});
            let large = json!({"metadata": metadata, "data": {"payload": random_text(900_000)}});
            create(&mut admin, CONFIG_MAPS, &large).await?;
        }

        let webhook = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let configuration = json!({"metadata": {"name": "tenant"}, "webhooks": [{
            "name": "hook.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "timeoutSeconds": 3,
            "clientConfig": {"url": format!("https://{}/", webhook.local_addr()?)},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
        }]});
        let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
        create(&mut admin, webhooks, &configuration).await?;

        // Both servers read roles and webhooks from caches.
        sleep(Duration::from_secs(2)).await;
        let tenant = server.client_of("tenant")?;
        let bystander = server.client_of("bystander")?;
        Ok(SharedServer { tenant, bystander, _webhook: webhook, _server: server })
    }

    async fn sample(&self, server: &mut SharedServer) -> Result<Vec<f64>, Failure> {
        let mut values = Vec::new();
        for (_, mistake) in MISTAKES {
            let bystander = server.bystander.connect().await?;
            let connections = server.tenant.connect_many(TENANT_CONNECTIONS).await?;

            let end = Instant::now() + DURATION;
            let (latencies, ()) =
                try_join(time_writes(bystander, end), load(connections, mistake, end)).await?;
            values.push(p99(latencies).ok_or("the bystander has not written")?);
        }
        Ok(values)
    }
}

/// Creates a namespace in which the user of the same name may do everything.
async fn create_namespace(admin: &mut Http1Connection, name: &str) -> Result<(), Failure> {
    create(admin, "/api/v1/namespaces", &json!({"metadata": {"name": name}})).await?;

    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}});
    create(admin, &format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}/rolebindings"), &binding)
        .await
}

async fn create(connection: &mut Http1Connection, path: &str, object: &Value) -> Result<(), Failure> {
    connection.call(Method::POST, path, "json", object.to_string()).await?;
    Ok(())
}

async fn time_writes(mut connection: Http1Connection, end: Instant) -> Result<Vec<Duration>, Failure> {
    let mut latencies = Vec::new();
    while Instant::now() < end {
        let started = Instant::now();
        connection.call(Method::PATCH, BYSTANDERS_OBJECT, MERGE_PATCH, counter_patch()).await?;
        latencies.push(started.elapsed());
        sleep(WRITE_INTERVAL).await;
    }
    Ok(latencies)
}

/// Fails unless some request had the mistake's intended effect, so that a refused load is not taken for a harmless one.
async fn load(connections: Vec<Http1Connection>, mistake: Mistake, end: Instant) -> Result<(), Failure> {
    let results = join_all(connections.into_iter().map(|connection| repeat(connection, mistake, end))).await;
    if results.contains(&true) {
        Ok(())
    } else {
        Err("the server has refused all of the tenant's requests".into())
    }
}

/// Returns whether a request had its effect. The server may refuse others, as it protects itself.
async fn repeat(mut connection: Http1Connection, mistake: Mistake, end: Instant) -> bool {
    let large = format!("{CONFIG_MAPS}/large-0");
    let all_large = format!("{CONFIG_MAPS}?labelSelector=size%3Dlarge");
    let small = json!({"metadata": {"generateName": "small-"}}).to_string();
    let secret =
        json!({"metadata": {"name": "large"}, "stringData": {"a": random_text(140_000)}}).to_string();

    let mut had_effect = false;
    while Instant::now() < end {
        had_effect |= match mistake {
            Mistake::Rewrite => {
                connection.call(Method::PATCH, &large, MERGE_PATCH, counter_patch()).await.is_ok()
            }
            Mistake::List => connection.call(Method::GET, &all_large, "json", "").await.is_ok(),
            Mistake::Create => {
                connection.call(Method::POST, CONFIG_MAPS, "json", small.clone()).await.is_ok()
            }
            Mistake::Webhook => {
                let secrets = "/api/v1/namespaces/tenant/secrets";
                let response = connection.call(Method::POST, secrets, "json", secret.clone()).await;
                response.is_err_and(|error| error.to_string().contains("hook.example.com"))
            }
        };
    }
    had_effect
}

fn counter_patch() -> String {
    json!({"data": {"counter": random_text(16)}}).to_string()
}

fn random_text(length: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(length).collect()
}
