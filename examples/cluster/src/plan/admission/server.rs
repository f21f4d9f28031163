//! An API server that holds those objects of the input that admission reads.
//!
//! Classes and policies are stored at the start. A namespace with its LimitRanges, and a ServiceAccount, are stored
//! when the first request needs them.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_cluster_compose::Failure;
use kube_sched::simulation::Objects;
use serde_json::Value;

use super::{Request, manifest_user};
use crate::check::{AdmissionServer, Config, Severity, Verdict, WriteMode};
use crate::plan::caveats::Warning;
use crate::plan::object;

const CLASS_KINDS: [&str; 3] = ["PriorityClass", "RuntimeClass", "StorageClass"];
const POLICY_KINDS: [&str; 2] = ["ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"];

#[derive(Debug)]
pub(super) struct Server {
    api: AdmissionServer,
    stored_namespaces: HashSet<String>,
    /// The keys are `namespace/name`.
    stored_service_accounts: HashSet<String>,
    warnings: Vec<Warning>,
}

impl Server {
    /// Starts a server with the classes of `objects`.
    pub(super) async fn start(objects: &Objects, config: &Config) -> Result<Self, Failure> {
        let mut server = Self {
            api: AdmissionServer::start(config).await?,
            stored_namespaces: HashSet::new(),
            stored_service_accounts: HashSet::new(),
            warnings: Vec::new(),
        };

        for kind in CLASS_KINDS {
            for class in objects.of_kind(kind, "") {
                server.store_cluster_scoped(class).await;
            }
        }
        Ok(server)
    }

    /// Puts the policies that have bindings in force, and returns whether there are any.
    pub(super) async fn enforce_policies(&mut self, objects: &Objects) -> Result<bool, Failure> {
        let policies_and_bindings = self.select_policies(objects);
        if policies_and_bindings.is_empty() {
            return Ok(false);
        }

        // A policy could reject these later, although they exist.
        for namespace in objects.of_kind("Namespace", "") {
            self.store_namespace(objects, object::name(&namespace)).await;
        }
        for account in objects.of_kind("ServiceAccount", "") {
            let namespace = object::namespace(&account);
            self.store_namespace(objects, namespace).await;
            self.store_service_account(namespace, object::name(&account)).await;
        }

        for policy_or_binding in policies_and_bindings {
            self.store_cluster_scoped(policy_or_binding).await;
        }
        self.api.enforce_policies().await?;
        Ok(true)
    }

    /// Sends a request as a dry run. A namespace that is new to this server is taken from `objects`.
    pub(super) async fn dry_run(&mut self, objects: &Objects, request: Request<'_>) -> Verdict {
        let namespace = object::namespace(request.object);
        self.store_namespace(objects, namespace).await;
        if let Some(name) = request.service_account {
            self.store_service_account(namespace, name).await;
        }

        self.api.admit(request.object, WriteMode::DryRun, request.user).await
    }

    pub(super) fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns each binding that can be enforced, preceded by its policy, and warns of the others.
    ///
    /// They stay JSON, because the types of Kubernetes 1.35 have no MutatingAdmissionPolicy in `v1`.
    fn select_policies(&mut self, objects: &Objects) -> Vec<Value> {
        let mut selected = Vec::new();
        for kind in POLICY_KINDS {
            for binding in objects.of_kind(&format!("{kind}Binding"), "") {
                let policy_name = binding["spec"]["policyName"].as_str().unwrap_or_default();

                // Parameters can be of any kind, and the input has only the kinds that a simulation reads.
                if let Some(policy) = objects.get(kind, "", policy_name)
                    && policy["spec"]["paramKind"].is_null()
                {
                    selected.push(policy);
                    selected.push(binding);
                } else {
                    self.warnings.push(Warning {
                        cause: "admission policies that are missing or have parameters are not enforced",
                        subject: policy_name.to_owned(),
                    });
                }
            }
        }
        selected
    }

    /// Stores a namespace with its labels and LimitRanges, unless that has been done. The input may lack it.
    async fn store_namespace(&mut self, objects: &Objects, name: &str) {
        if self.stored_namespaces.contains(name) {
            return;
        }
        self.stored_namespaces.insert(name.to_owned());

        let labels = objects.get("Namespace", "", name).map_or_default(|found| object::labels(&found));
        let metadata =
            ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() };
        let namespace = Namespace { metadata, ..Namespace::default() };
        // The server starts with some namespaces, such as `default`, which need their labels too.
        self.store(object::encode(&namespace), WriteMode::Apply).await;

        for limit_range in objects.of_kind("LimitRange", name) {
            self.store(limit_range, WriteMode::Create).await;
        }
    }

    async fn store_service_account(&mut self, namespace: &str, name: &str) {
        let is_new = self.stored_service_accounts.insert(format!("{namespace}/{name}"));
        if !is_new {
            return;
        }

        let metadata = ObjectMeta {
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        };
        let account = ServiceAccount { metadata, ..ServiceAccount::default() };
        self.store(object::encode(&account), WriteMode::Create).await;
    }

    async fn store_cluster_scoped(&mut self, mut object: Value) {
        // `Objects` gives every object a namespace, even if its kind has none.
        object::remove_namespace(&mut object);
        self.store(object, WriteMode::Create).await;
    }

    /// Stores an object of the input. One that the server rejects only adds a warning, so that the rest still applies.
    async fn store(&mut self, mut object: Value, mode: WriteMode) {
        object::remove_server_fields(&mut object);
        let verdict = self.api.admit(&object, mode, &manifest_user()).await;

        // An unknown field is an error too, but the object is stored without it.
        if verdict.has_errors() && verdict.object().is_none() {
            self.warnings.push(Warning {
                cause: "admission lacks objects that an API server rejects",
                subject: format!(
                    "{} {} ({})",
                    object::kind(&object),
                    object::name(&object),
                    error_text(&verdict)
                ),
            });
        }
    }
}

/// Joins the errors of a verdict into one line.
pub(super) fn error_text(verdict: &Verdict) -> String {
    let errors: Vec<String> = verdict
        .messages
        .iter()
        .filter(|message| message.severity == Severity::Error)
        .map(|message| match message.field.as_str() {
            "" => message.text.clone(),
            field => format!("{field}: {}", message.text),
        })
        .collect();
    errors.join("; ")
}
