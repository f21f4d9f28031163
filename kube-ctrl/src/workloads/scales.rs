//! Reads the `scale` subresource of objects of any kind.

use crate::runner::Informers;
use crate::runner::discovery::{DiscoveredResource, DiscoveryResult};
use k8s_openapi::api::autoscaling::v1::Scale;
use kube::Resource;
use kube::api::{DynamicObject, Request};
use parking_lot::Mutex;
use std::sync::Arc;

/// A client for the `scale` subresource.
#[derive(Debug)]
pub(crate) struct ScaleClient {
    informers: Arc<Informers>,
    /// The cached discovery result, refreshed whenever a kind is not found in it.
    discovery: Mutex<Arc<DiscoveryResult>>,
}

/// An error from reading a `scale` subresource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScaleSubresourceError {
    /// The object or the subresource was not found. Holds the group resource and the API server's message.
    NotFound(String, String),
    /// Any other failure, with its message.
    Failed(String),
}

impl ScaleSubresourceError {
    pub(crate) fn message(self) -> String {
        let (Self::NotFound(_, message) | Self::Failed(message)) = self;
        message
    }
}

fn failed(error: impl ToString) -> ScaleSubresourceError {
    ScaleSubresourceError::Failed(kube_shared_base::plain_message(&error.to_string()).into_owned())
}

impl ScaleClient {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), discovery: Mutex::default() }
    }

    /// Returns an object's API resource and its `Scale`.
    pub(crate) async fn get(
        &self,
        namespace: &str,
        (api_version, kind): (&str, &str),
        name: &str,
    ) -> Result<(DiscoveredResource, Scale), ScaleSubresourceError> {
        let kind = self.resolve_kind(api_version, kind).await?;
        let path = Request::new(DynamicObject::url_path(&kind.resource, Some(namespace)));
        let request = path.get_subresource("scale", name).map_err(failed)?;
        match self.informers.client().request::<Scale>(request).await {
            Ok(scale) => Ok((kind, scale)),
            Err(kube::Error::Api(status)) if status.code == 404 => {
                Err(ScaleSubresourceError::NotFound(kind.group_resource(), status.message))
            }
            Err(error) => Err(failed(error)),
        }
    }

    pub(crate) async fn resolve_kind(
        &self,
        api_version: &str,
        kind: &str,
    ) -> Result<DiscoveredResource, ScaleSubresourceError> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let find = |all: &DiscoveryResult| {
            all.resources
                .iter()
                .find(|cached| cached.resource.group == group && cached.resource.kind == kind)
                .cloned()
        };
        let cached = self.discovery.lock().clone();
        if let Some(cached) = find(&cached) {
            return Ok(cached);
        }
        let all = self.informers.resources().await.map_err(failed)?;
        *self.discovery.lock() = all.clone();
        find(&all).ok_or_else(|| {
            ScaleSubresourceError::Failed(format!("no matches for kind {kind:?} in group {group:?}"))
        })
    }
}
