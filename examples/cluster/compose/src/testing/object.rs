//! Gets and waits for objects as JSON, or as any type with serde.

use std::marker::PhantomData;

use kube::api::{ApiResource, DeleteParams, GroupVersionKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::TestCluster;
use super::readiness::{is_ready, terminal_failure};
use super::wait::{Goal, split_object_name};
use crate::{Error, Result};

/// A reference to an object that is read as `K`. The object and its CRD need not exist yet.
///
/// `K` needs only serde, so it may come from any version of kube or k8s-openapi.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> kube_cluster::Result<()> {
/// use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
/// use kube_cluster::testing::TestCluster;
///
/// let cluster = TestCluster::builder().start().await?;
/// let mut shop = Namespace::default();
/// shop.metadata.name = Some("shop".into());
///
/// let shop = cluster.apply_object(&shop).await?;
/// let account = cluster.object_of::<ServiceAccount>("shop/default");
/// account.wait_for(|account| account.metadata.uid.is_some()).await?;
///
/// shop.delete().await?;
/// account.wait_deleted().await
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TestObject<'a, K = Value> {
    cluster: &'a TestCluster,
    resource: ApiResource,
    name: String,
    read_as: PhantomData<fn() -> K>,
}

/// References to objects, for JSON and for the types of other versions of kube or k8s-openapi.
impl TestCluster {
    /// Refers to the object `NAME` or `NAMESPACE/NAME` as JSON, as in
    /// `cluster.object("apps/v1", "Deployment", "web").wait_ready()`. [`TestObject::typed`] gives it a type.
    #[must_use]
    pub fn object(&self, api_version: &str, kind: &str, name: &str) -> TestObject<'_> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        TestObject::new(self, ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)), name)
    }

    /// Refers to the object `NAME` or `NAMESPACE/NAME` by its type, as in `cluster.object_of::<Deployment>("web")`.
    /// The `apiVersion` and `kind` are those of the type's default value.
    #[must_use]
    pub fn object_of<K: Default + Serialize>(&self, name: &str) -> TestObject<'_, K> {
        // Each use of the reference reports a missing kind.
        self.object_like(&to_json(&K::default()).unwrap_or_default(), name).typed()
    }

    /// Creates or updates an object, like [`apply`](Self::apply), and returns a reference to it.
    ///
    /// # Errors
    /// Returns an error if the object lacks an `apiVersion`, a `kind` or a name, or is rejected.
    pub async fn apply_object<K: Serialize>(&self, object: &K) -> Result<TestObject<'_, K>> {
        let object = to_json(object)?;
        self.apply_json(&object).await?;

        let metadata = &object["metadata"];
        let namespace = metadata["namespace"].as_str().filter(|namespace| !namespace.is_empty());
        let namespace = namespace.unwrap_or("default");
        let name = metadata["name"].as_str().unwrap_or_default();
        Ok(self.object_like(&object, &format!("{namespace}/{name}")).typed())
    }

    /// Refers to the object `name` that has the `apiVersion` and `kind` of `model`.
    fn object_like(&self, model: &Value, name: &str) -> TestObject<'_> {
        let api_version = model["apiVersion"].as_str().unwrap_or_default();
        let kind = model["kind"].as_str().unwrap_or_default();
        self.object(api_version, kind, name)
    }
}

impl<'a, K> TestObject<'a, K> {
    pub(super) fn new(cluster: &'a TestCluster, resource: ApiResource, name: &str) -> Self {
        Self { cluster, resource, name: name.to_owned(), read_as: PhantomData }
    }

    /// Reads the object as `T`, which may have only the fields that the test needs.
    #[must_use]
    pub fn typed<T>(self) -> TestObject<'a, T> {
        TestObject::new(self.cluster, self.resource, &self.name)
    }

    /// Deletes the object, without waiting for its finalizers or dependents.
    ///
    /// # Errors
    /// Returns an error if the object does not exist.
    pub async fn delete(&self) -> Result<()> {
        let (namespace, name) = split_object_name(&self.name);
        self.cluster.check_kind(&self.resource)?;
        self.cluster.served_api(&self.resource, namespace).delete(name, &DeleteParams::background()).await?;
        Ok(())
    }

    /// Waits until the object no longer exists.
    ///
    /// # Errors
    /// Returns the errors of [`TestCluster::wait_deleted`].
    pub async fn wait_deleted(&self) -> Result<()> {
        self.cluster.check_kind(&self.resource)?;

        // Every object of a kind that is not served would look deleted.
        if let Some(reason) = self.cluster.not_served(&self.resource).await {
            return Err(Error::Invalid(reason));
        }

        self.poll(Goal::Deletion, &|object| Ok(object.is_null())).await?;
        Ok(())
    }

    async fn poll(&self, goal: Goal, predicate: &(dyn Fn(&Value) -> Result<bool> + Sync)) -> Result<Value> {
        self.cluster.poll(self.resource.clone(), &self.name, goal, predicate).await
    }
}

impl<K: DeserializeOwned> TestObject<'_, K> {
    /// Gets the current state of the object.
    ///
    /// # Errors
    /// Returns an error if the object does not exist or cannot be deserialized as `K`.
    pub async fn get(&self) -> Result<K> {
        let (namespace, name) = split_object_name(&self.name);
        self.cluster.check_kind(&self.resource)?;
        from_json(&json!(self.cluster.served_api(&self.resource, namespace).get(name).await?))
    }

    /// Waits until the object exists and satisfies `predicate`.
    ///
    /// # Errors
    /// Returns the errors of [`TestCluster::wait_for`].
    pub async fn wait_for(&self, predicate: impl Fn(&K) -> bool + Sync) -> Result<K> {
        let predicate = |object: &Value| Ok(!object.is_null() && predicate(&from_json(object)?));
        from_json(&self.poll(Goal::Condition, &predicate).await?)
    }

    /// Waits until the object is [ready](TestCluster::wait_ready).
    ///
    /// # Errors
    /// Returns the errors of [`TestCluster::wait_ready`].
    pub async fn wait_ready(&self) -> Result<K> {
        from_json(&self.poll(Goal::Readiness, &check_readiness).await?)
    }

    /// Returns [every state](TestCluster::history_of) that the object has had.
    ///
    /// # Errors
    /// Returns the errors of [`TestCluster::history_of`].
    pub async fn history(&self) -> Result<Vec<K>> {
        self.cluster.check_kind(&self.resource)?;
        self.cluster.states(&self.resource, &self.name).await?.iter().map(from_json).collect()
    }
}

/// Returns whether an object is ready, or [`Error::Failed`] if it never will be.
fn check_readiness(object: &Value) -> Result<bool> {
    match terminal_failure(object) {
        Some(reason) => Err(Error::Failed(reason)),
        None => Ok(is_ready(object)),
    }
}

pub(super) fn to_json(object: &impl Serialize) -> Result<Value> {
    serde_json::to_value(object).map_err(|error| kube::Error::SerdeError(error).into())
}

pub(super) fn from_json<K: DeserializeOwned>(object: &Value) -> Result<K> {
    serde_json::from_str(&object.to_string()).map_err(|error| kube::Error::SerdeError(error).into())
}
