//! Reading objects, and waiting for them.

use std::time::Duration;

use kube::Resource;
use kube::api::ApiResource;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{TestCluster, report};
use crate::{Error, Result};

/// Pauses between two looks double from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));

/// Namespace and name of `NAME` or `NAMESPACE/NAME`.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or(("default", name))
}

/// Objects are named `NAME`, in the namespace `default` or in none, or `NAMESPACE/NAME`. Waits poll, so they may miss a state that lasts
/// less than a quarter of a second.
impl TestCluster {
    /// An object as it is now.
    ///
    /// # Errors
    /// If there is none, or it is no `K`.
    pub async fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, name: &str) -> Result<K> {
        let (namespace, name) = split(name);
        typed(&json!(self.objects(&ApiResource::erase::<K>(&()), namespace).get(name).await?))
    }

    /// Waits until an object exists and `holds` is true of it.
    ///
    /// # Errors
    /// [`Error::Timeout`], with the object's status and events, and those of the pods in its namespace that are not ready.
    pub async fn wait_for<K>(&self, name: &str, holds: impl Fn(&K) -> bool + Sync) -> Result<K>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let holds = |object: &Value| Ok(!object.is_null() && holds(&typed(object)?));
        typed(&self.poll(ApiResource::erase::<K>(&()), name, "the condition", &holds).await?)
    }

    /// Waits until a workload has rolled out, a Job is complete, a claim is bound, or any other object has the condition `Ready`,
    /// `Available` or `Established`.
    ///
    /// # Errors
    /// [`Error::Timeout`], as [`wait_for`](Self::wait_for).
    pub async fn wait_ready<K: Resource<DynamicType = ()> + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<K> {
        typed(
            &self
                .poll(ApiResource::erase::<K>(&()), name, "readiness", &|object| Ok(is_ready(object)))
                .await?,
        )
    }

    /// Waits until there is no such object.
    ///
    /// # Errors
    /// [`Error::Timeout`], with its finalizers.
    pub async fn wait_deleted<K: Resource<DynamicType = ()>>(&self, name: &str) -> Result<()> {
        self.poll(ApiResource::erase::<K>(&()), name, "deletion", &|object| Ok(object.is_null()))
            .await
            .map(drop)
    }

    /// An object that does not exist is `null`.
    async fn poll(
        &self,
        resource: ApiResource,
        name: &str,
        goal: &str,
        holds: &(dyn Fn(&Value) -> Result<bool> + Sync),
    ) -> Result<Value> {
        let ((namespace, name), began, mut pause) = (split(name), Instant::now(), PAUSES.0);
        let api = self.objects(&resource, namespace);
        loop {
            let object = json!(api.get_opt(name).await?);
            if holds(&object)? {
                return Ok(object);
            }
            if began.elapsed() >= self.timeout {
                let head = format!(
                    "timed out after {:?} waiting for {goal} of {} {name}",
                    self.timeout, resource.kind
                );
                return Err(Error::Timeout(head + &report::around(self, &object, namespace).await?));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
        }
    }
}

fn typed<K: DeserializeOwned>(object: &Value) -> Result<K> {
    serde_json::from_str(&object.to_string()).map_err(|error| kube::Error::SerdeError(error).into())
}

pub(super) fn is_ready(object: &Value) -> bool {
    let status = &object["status"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let is_observed = status["observedGeneration"].is_null()
        || status["observedGeneration"] == object["metadata"]["generation"];
    let all = |wanted: i64, fields: &[&str]| {
        count("observedGeneration") > 0 && fields.iter().all(|field| count(field) == wanted)
    };
    let replicas = object["spec"]["replicas"].as_i64().unwrap_or(1);
    let is_met = |condition: &Value| {
        matches!(condition["type"].as_str(), Some("Ready" | "Available" | "Established" | "Complete"))
            && condition["status"] == "True"
    };
    is_observed
        && match object["kind"]
            .as_str()
            .filter(|_| matches!(object["apiVersion"].as_str(), Some("v1" | "apps/v1")))
        {
            Some("Deployment" | "StatefulSet") => {
                all(replicas, &["replicas", "updatedReplicas", "readyReplicas"])
            }
            Some("ReplicaSet" | "ReplicationController") => all(replicas, &["replicas", "readyReplicas"]),
            Some("DaemonSet") => {
                all(count("desiredNumberScheduled"), &["updatedNumberScheduled", "numberReady"])
            }
            Some("PersistentVolumeClaim" | "PersistentVolume") => status["phase"] == "Bound",
            _ => status["conditions"].as_array().is_some_and(|conditions| conditions.iter().any(is_met)),
        }
}
