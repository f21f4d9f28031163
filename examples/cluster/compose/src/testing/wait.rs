//! Test helpers that get objects and wait for conditions on them.

use std::time::Duration;

use kube::Resource;
use kube::api::ApiResource;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{TestCluster, report};
use crate::{Error, Result};

/// The initial and maximum poll interval. The interval doubles after each poll.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));

/// Splits `NAME` or `NAMESPACE/NAME` into namespace and name. The namespace defaults to `default`.
pub(super) fn split_object_name(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or(("default", name))
}

/// An object is identified as `NAME` (cluster-scoped or in the `default` namespace) or as `NAMESPACE/NAME`.
/// Waits poll, so they may miss a state that lasts less than 250 ms.
impl TestCluster {
    /// Gets the current state of an object.
    ///
    /// # Errors
    /// Returns an error if the object does not exist or cannot be deserialized as `K`.
    pub async fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, name: &str) -> Result<K> {
        let (namespace, name) = split_object_name(name);
        deserialize_object(&json!(
            self.dynamic_api(&ApiResource::erase::<K>(&()), namespace).get(name).await?
        ))
    }

    /// Waits until an object exists and satisfies `predicate`.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the status and Events of the object and of the unready pods in its
    /// namespace.
    pub async fn wait_for<K>(&self, name: &str, predicate: impl Fn(&K) -> bool + Sync) -> Result<K>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let predicate = |object: &Value| Ok(!object.is_null() && predicate(&deserialize_object(object)?));
        deserialize_object(&self.poll(ApiResource::erase::<K>(&()), name, "the condition", &predicate).await?)
    }

    /// Waits until a workload has rolled out, a Job is complete, a PVC is bound, or any other object has the
    /// condition `Ready`, `Available` or `Established`.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the same report as [`wait_for`](Self::wait_for).
    pub async fn wait_ready<K: Resource<DynamicType = ()> + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<K> {
        deserialize_object(
            &self
                .poll(ApiResource::erase::<K>(&()), name, "readiness", &|object| Ok(is_ready(object)))
                .await?,
        )
    }

    /// Waits until the object no longer exists.
    ///
    /// # Errors
    /// Returns [`Error::Timeout`] with the object's remaining finalizers.
    pub async fn wait_deleted<K: Resource<DynamicType = ()>>(&self, name: &str) -> Result<()> {
        self.poll(ApiResource::erase::<K>(&()), name, "deletion", &|object| Ok(object.is_null()))
            .await
            .map(drop)
    }

    /// Polls an object until `predicate` accepts it. A missing object is passed as `null`.
    async fn poll(
        &self,
        resource: ApiResource,
        name: &str,
        goal: &str,
        predicate: &(dyn Fn(&Value) -> Result<bool> + Sync),
    ) -> Result<Value> {
        let ((namespace, name), start, mut interval) =
            (split_object_name(name), Instant::now(), POLL_INTERVALS.0);
        let api = self.dynamic_api(&resource, namespace);
        loop {
            let object = json!(api.get_opt(name).await?);
            if predicate(&object)? {
                return Ok(object);
            }
            if start.elapsed() >= self.timeout {
                let head = format!(
                    "timed out after {:?} waiting for {goal} of {} {name}",
                    self.timeout, resource.kind
                );
                return Err(Error::Timeout(head + &report::timeout_report(self, &object, namespace).await?));
            }
            tokio::time::sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVALS.1);
        }
    }
}

fn deserialize_object<K: DeserializeOwned>(object: &Value) -> Result<K> {
    serde_json::from_str(&object.to_string()).map_err(|error| kube::Error::SerdeError(error).into())
}

pub(super) fn is_ready(object: &Value) -> bool {
    let status = &object["status"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let is_observed = status["observedGeneration"].is_null()
        || status["observedGeneration"] == object["metadata"]["generation"];
    let all = |desired: i64, fields: &[&str]| {
        count("observedGeneration") > 0 && fields.iter().all(|field| count(field) == desired)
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
