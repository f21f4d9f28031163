//! Test helpers that get objects and wait for conditions on them.

use std::time::Duration;

use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::readiness::unready_field;
use super::served::later_version_hint;
use super::{TestCluster, TestObject, report};
use crate::{Error, Result};

/// The first poll interval. The interval doubles after each poll.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The purpose of a wait, which its error names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Condition,
    Readiness,
    Deletion,
}

impl Goal {
    fn as_str(self) -> &'static str {
        match self {
            Self::Condition => "the condition",
            Self::Readiness => "readiness",
            Self::Deletion => "deletion",
        }
    }
}

/// Splits `NAME` or `NAMESPACE/NAME` into namespace and name. The namespace defaults to `default`.
pub(super) fn split_object_name(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or(("default", name))
}

/// An object is identified as `NAME` (cluster-scoped or in the `default` namespace) or as `NAMESPACE/NAME`.
/// Waits poll, so they may miss a state that lasts less than 250 ms; [`history_of`](Self::history_of) does
/// not. Every wait fails as soon as a component has failed or panicked.
///
/// These methods take the types of the re-exported `kube` and `k8s_openapi`. For those of another version, use
/// [`object_of`](Self::object_of) or [`apply_object`](Self::apply_object).
impl TestCluster {
    /// Gets the current state of an object.
    ///
    /// # Errors
    /// Returns an error if the object does not exist or cannot be deserialized as `K`.
    pub async fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, name: &str) -> Result<K> {
        self.typed_object(name).get().await
    }

    /// Waits until an object exists and satisfies `predicate`.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the status and Events of the object and of the unready pods in its
    /// namespace, and with the requests of the code under test that were refused. It also has the refused requests
    /// and the current errors of [custom controllers](crate::Builder::controller), and the kinds that they wait for.
    pub async fn wait_for<K>(&self, name: &str, predicate: impl Fn(&K) -> bool + Sync) -> Result<K>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        self.typed_object(name).wait_for(predicate).await
    }

    /// Waits until a workload has rolled out, a Job is complete, a PVC is bound, or any other object has the
    /// condition `Ready`, or in its absence `Available` or `Established`. An `observedGeneration` in the status
    /// or in that condition must be current.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the same report as [`wait_for`](Self::wait_for), or
    /// [`Error::Failed`] as soon as a Job has failed or a pod without an owner has terminated.
    pub async fn wait_ready<K: Resource<DynamicType = ()> + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<K> {
        self.typed_object(name).wait_ready().await
    }

    /// Waits until the object no longer exists.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the object's remaining finalizers, or [`Error::Invalid`] if the kind is
    /// not served.
    pub async fn wait_deleted<K: Resource<DynamicType = ()>>(&self, name: &str) -> Result<()> {
        self.typed_object::<K>(name).wait_deleted().await
    }

    pub(super) fn typed_object<K: Resource<DynamicType = ()>>(&self, name: &str) -> TestObject<'_, K> {
        TestObject::new(self, ApiResource::erase::<K>(&()), name)
    }

    /// Polls an object until `predicate` accepts it. A missing object is passed as `null`.
    pub(super) async fn poll(
        &self,
        resource: ApiResource,
        name: &str,
        goal: Goal,
        predicate: &(dyn Fn(&Value) -> Result<bool> + Sync),
    ) -> Result<Value> {
        self.check_kind(&resource)?;
        let kind = &resource.kind;
        let (namespace, name) = split_object_name(name);

        let start = Instant::now();
        let mut interval = MIN_POLL_INTERVAL;
        let mut object = Value::Null;
        loop {
            if let Some(failure) = self.assembly().supervisor().failure() {
                return Err(failure);
            }

            // The kind is looked up each time, because its CRD may be installed during the wait.
            let verdict = match self.served_api(&resource, namespace).get_opt(name).await {
                // The API server is restarting.
                Err(kube::Error::Api(status)) if status.code == 503 => Ok(false),
                found => {
                    object = json!(found?);
                    predicate(&object)
                }
            };

            match verdict {
                Ok(true) => return Ok(object),
                Ok(false) if start.elapsed() < self.timeout => {
                    tokio::time::sleep(interval).await;
                    interval = (interval * 2).min(MAX_POLL_INTERVAL);
                }
                Ok(false) => {
                    let details = self.failure_details(&resource, &object, namespace, goal).await;
                    return Err(Error::Timeout(format!(
                        "timed out after {:?} waiting for {} of {kind} {name}{details}",
                        self.timeout,
                        goal.as_str()
                    )));
                }
                Err(Error::Failed(reason)) => {
                    let details = self.failure_details(&resource, &object, namespace, goal).await;
                    let message = format!("{kind} {name} will never be ready: {reason}{details}");
                    return Err(Error::Failed(message));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the lines that explain a failed wait, each preceded by a newline.
    async fn failure_details(
        &self,
        resource: &ApiResource,
        object: &Value,
        namespace: &str,
        goal: Goal,
    ) -> String {
        let report = report::failure_report(self, resource, object, namespace).await;
        if goal == Goal::Readiness
            && !object.is_null()
            && let Some(field) = unready_field(object)
        {
            return format!("\n{field}{report}");
        }
        report
    }

    /// Returns an `Api` with the plural that the server has for the kind, since that of an untyped object is a guess.
    pub(super) fn served_api(&self, resource: &ApiResource, namespace: &str) -> Api<DynamicObject> {
        let mut resource = resource.clone();
        if let Some(kind) = self.api().kinds().of_object(&resource.api_version, &resource.kind) {
            resource.plural = kind.plural.to_string();
        }
        self.dynamic_api(&resource, namespace)
    }

    /// Fails for a kind that no CRD can add: one without a name, or a built-in one of a later Kubernetes version.
    pub(super) fn check_kind(&self, resource: &ApiResource) -> Result<()> {
        let ApiResource { api_version, kind, .. } = resource;
        if api_version.is_empty() || kind.is_empty() {
            let remedy = "name them with TestCluster::object(..).typed()";
            return Err(Error::Invalid(format!("the object's type has no apiVersion and kind: {remedy}")));
        }

        let hint = later_version_hint(self.api(), |kinds| kinds.of_object(api_version, kind).is_some());
        if let Some(hint) = hint {
            return Err(Error::Invalid(format!("{api_version} {kind} is not served: {hint}")));
        }
        Ok(())
    }

    /// Returns a message if a kind is not served. It asks the server, because the kind may be aggregated.
    pub(super) async fn not_served(&self, resource: &ApiResource) -> Option<String> {
        let ApiResource { api_version, kind, .. } = resource;
        let listed = self.served_api(resource, "default").list(&ListParams::default().limit(1)).await;
        match listed {
            Err(kube::Error::Api(status)) if status.code == 404 => {
                Some(format!("{api_version} {kind} is not served: install its CRD first"))
            }
            _ => None,
        }
    }
}
