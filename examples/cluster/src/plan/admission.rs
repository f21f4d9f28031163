//! Sends new objects through the admission of an API server in this process, as `cluster check` does.

use std::collections::HashSet;

use kube_api::{Level, User};
use kube_cluster_compose::Failure;
use kube_sched::simulation::Objects;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::object::{Warning, name, namespace, remove_server_fields, text};
use crate::check::{AdmissionServer, Config, Severity, Verdict, WriteMode};

const CLASSES: [&str; 3] = ["PriorityClass", "RuntimeClass", "StorageClass"];
const POLICIES: [&str; 2] = ["ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"];

/// The reason why an object is not admitted.
#[derive(Debug, Clone)]
pub(super) enum Refusal {
    /// This cluster rejects the object.
    Rejected(String),
    /// No cluster would have stored the object, so the input is only a sketch of it.
    Invalid(String),
}

/// The admission of the simulated cluster, except for quotas. Every request is a dry run, so all forks can share it.
#[derive(Debug)]
pub(super) struct Admission {
    cluster: Server,
    /// A server without limits and policies, started at the first refusal to find its kind.
    lenient: Option<Server>,
    config: Config,
    has_policies: bool,
    runtime: Runtime,
}

#[derive(Debug)]
struct Server {
    api: AdmissionServer,
    /// The namespaces, and the ServiceAccounts as `namespace/name`, that have been stored.
    stored: HashSet<String>,
    warnings: Vec<Warning>,
}

impl Admission {
    /// Starts a server with the classes and policies of `objects`. Must not be called within a runtime.
    pub(super) fn start(objects: &Objects, level: Level) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let config = Config { level, ..Config::default() };
        let mut cluster = runtime.block_on(Server::start(objects, &config))?;
        let has_policies = runtime.block_on(cluster.enforce_policies(objects))?;
        Ok(Self { cluster, lenient: None, config, has_policies, runtime })
    }

    /// Whether a verdict can depend on any field, such as the name.
    pub(super) fn has_policies(&self) -> bool {
        self.has_policies
    }

    pub(super) fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.cluster.warnings)
    }

    /// Returns an object with its defaults and mutations. A pod's ServiceAccount is taken to exist.
    pub(super) fn admit(&mut self, objects: &Objects, object: &Value, user: &User) -> Result<Value, Refusal> {
        let Self { cluster, lenient, config, runtime, .. } = self;
        runtime.block_on(async {
            cluster.store_namespace(objects, namespace(object)).await;
            let message = match cluster.dry_run(object, user).await {
                Ok(admitted) => return Ok(admitted),
                Err(message) => message,
            };

            if lenient.is_none() {
                *lenient = Server::start(objects, config).await.ok();
            }
            let Some(lenient) = lenient else { return Err(Refusal::Invalid(message)) };
            lenient.store_namespace(&Objects::default(), namespace(object)).await;
            Err(match lenient.dry_run(object, user).await {
                Err(cause) if !is_about_missing_class(&cause) => Refusal::Invalid(cause),
                _ => Refusal::Rejected(message),
            })
        })
    }
}

impl Server {
    async fn start(objects: &Objects, config: &Config) -> Result<Self, Failure> {
        let api = AdmissionServer::start(config).await?;
        let mut server = Self { api, stored: HashSet::new(), warnings: Vec::new() };
        for class in CLASSES.iter().flat_map(|kind| objects.of_kind(kind, "")) {
            server.store(without_namespace(class), WriteMode::Create).await;
        }
        Ok(server)
    }

    /// Stores the policies that have bindings, and returns whether there are any.
    async fn enforce_policies(&mut self, objects: &Objects) -> Result<bool, Failure> {
        let mut all = Vec::new();
        for kind in POLICIES {
            for binding in objects.of_kind(&format!("{kind}Binding"), "") {
                match objects.get(kind, "", text(&binding["spec"]["policyName"])) {
                    Some(policy) if policy["spec"]["paramKind"].is_null() => all.extend([policy, binding]),
                    _ => self.warnings.push((
                        "admission policies that are missing or have parameters are not enforced",
                        text(&binding["spec"]["policyName"]).to_owned(),
                    )),
                }
            }
        }
        if all.is_empty() {
            return Ok(false);
        }

        // A policy could reject these later, although they exist.
        for object in objects.of_kind("Namespace", "") {
            self.store_namespace(objects, name(&object)).await;
        }
        for object in objects.of_kind("ServiceAccount", "") {
            self.store_namespace(objects, namespace(&object)).await;
            self.store_account(namespace(&object), name(&object)).await;
        }

        for object in all {
            self.store(without_namespace(object), WriteMode::Create).await;
        }
        self.api.enforce_policies().await?;
        Ok(true)
    }

    async fn store_namespace(&mut self, objects: &Objects, name: &str) {
        if !self.stored.insert(name.to_owned()) {
            return;
        }

        let labels = objects.get("Namespace", "", name).map(|mut it| it["metadata"]["labels"].take());
        let metadata =
            json!({"name": name, "labels": labels.filter(Value::is_object).unwrap_or_else(|| json!({}))});
        self.store(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}), WriteMode::Apply)
            .await;
        for range in objects.of_kind("LimitRange", name) {
            self.store(range, WriteMode::Create).await;
        }
    }

    async fn store_account(&mut self, namespace: &str, name: &str) {
        if self.stored.insert(format!("{namespace}/{name}")) {
            let metadata = json!({"namespace": namespace, "name": name});
            let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
            self.store(account, WriteMode::Create).await;
        }
    }

    async fn store(&mut self, mut object: Value, mode: WriteMode) {
        remove_server_fields(&mut object);
        let verdict = self.api.admit(&object, mode, &operator()).await;
        if verdict.has_errors() && verdict.object().is_none() {
            let subject = format!("{} {} ({})", text(&object["kind"]), name(&object), errors(&verdict));
            self.warnings.push(("admission lacks objects that an API server rejects", subject));
        }
    }

    async fn dry_run(&mut self, object: &Value, user: &User) -> Result<Value, String> {
        if object["kind"] == "Pod" {
            self.store_account(namespace(object), service_account(object)).await;
        }
        let verdict = self.api.admit(object, WriteMode::DryRun, user).await;
        verdict.object().ok_or_else(|| errors(&verdict))
    }
}

/// The user who applies manifests. Policies often exempt `system:masters`, so it is in no such group.
pub(super) fn operator() -> User {
    User::new("cluster-plan", ["system:authenticated"])
}

pub(super) fn service_account(pod: &Value) -> &str {
    let names = ["serviceAccountName", "serviceAccount"].map(|field| text(&pod["spec"][field]));
    names.into_iter().find(|name| !name.is_empty()).unwrap_or("default")
}

fn without_namespace(mut object: Value) -> Value {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("namespace");
    }
    object
}

/// A class can be deleted while a template names it, so such a pod is valid.
fn is_about_missing_class(message: &str) -> bool {
    message.contains("no PriorityClass with name")
        || message.contains("RuntimeClass") && message.contains("not found")
}

fn errors(verdict: &Verdict) -> String {
    let errors = verdict.messages.iter().filter(|message| message.severity == Severity::Error);
    let lines = errors.map(|message| match message.field.as_str() {
        "" => message.text.clone(),
        field => format!("{field}: {}", message.text),
    });
    lines.collect::<Vec<_>>().join("; ")
}
