//! Reads the `scale` subresource of objects of any kind.

use crate::error::Error;
use crate::runner::Informers;
use crate::runner::discovery::{DiscoveredResource, DiscoveryResult};
use k8s_openapi::api::autoscaling::v1::Scale;
use kube::Resource;
use kube::api::{DynamicObject, Request};
use kube::core::Status;
use kube_shared_base::plain_message;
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
///
/// The message goes into Events and conditions, so it includes that of the source, without the client's type names.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScaleSubresourceError {
    /// The object does not exist, or its resource has no `scale` subresource.
    #[error("{}", .source.message)]
    NotFound { group_resource: String, source: Box<Status> },
    /// The API server does not serve the kind.
    #[error("no matches for kind {kind:?} in group {group:?}")]
    UnknownKind { group: String, kind: String },
    /// API discovery failed.
    #[error("{}", plain_message(&.0.to_string()))]
    Discovery(#[source] Error),
    /// The request could not be built.
    #[error("{}", plain_message(&.0.to_string()))]
    InvalidRequest(#[source] kube::core::request::Error),
    /// The request failed.
    #[error("{}", plain_message(&.0.to_string()))]
    Request(#[source] kube::Error),
}

impl ScaleClient {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), discovery: Mutex::default() }
    }

    /// Returns an object's API resource and its `Scale`.
    pub(crate) async fn get(
        &self,
        namespace: &str,
        api_version: &str,
        kind: &str,
        name: &str,
    ) -> Result<(DiscoveredResource, Scale), ScaleSubresourceError> {
        let discovered = self.resolve_kind(api_version, kind).await?;
        let request = Request::new(DynamicObject::url_path(&discovered.resource, Some(namespace)))
            .get_subresource("scale", name)
            .map_err(ScaleSubresourceError::InvalidRequest)?;

        match self.informers.client().request::<Scale>(request).await {
            Ok(scale) => Ok((discovered, scale)),
            Err(kube::Error::Api(status)) if status.code == 404 => Err(ScaleSubresourceError::NotFound {
                group_resource: discovered.group_resource(),
                source: status,
            }),
            Err(error) => Err(ScaleSubresourceError::Request(error)),
        }
    }

    /// Finds the resource of a kind through API discovery. Only the group of `api_version` matters.
    pub(crate) async fn resolve_kind(
        &self,
        api_version: &str,
        kind: &str,
    ) -> Result<DiscoveredResource, ScaleSubresourceError> {
        let group = api_group(api_version);
        let cached = self.discovery.lock().clone();
        if let Some(discovered) = find_kind(&cached, group, kind) {
            return Ok(discovered);
        }

        // The kind may have been installed since the last discovery.
        let fresh = self.informers.resources().await.map_err(ScaleSubresourceError::Discovery)?;
        *self.discovery.lock() = fresh.clone();
        find_kind(&fresh, group, kind).ok_or_else(|| ScaleSubresourceError::UnknownKind {
            group: group.to_owned(),
            kind: kind.to_owned(),
        })
    }
}

/// Returns the group of an `apiVersion`, which is empty for the core group.
pub(crate) fn api_group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _version)| group)
}

fn find_kind(discovery: &DiscoveryResult, group: &str, kind: &str) -> Option<DiscoveredResource> {
    discovery
        .resources
        .iter()
        .find(|discovered| discovered.resource.group == group && discovered.resource.kind == kind)
        .cloned()
}
