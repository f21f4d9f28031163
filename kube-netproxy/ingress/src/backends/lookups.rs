//! The lookups that resolving a backend needs.

use std::sync::Arc;

use super::destinations::BackendAddressAuthorizer;
use crate::resources::service::ServiceWithSlices;

/// Finds Services, and decides which of their addresses a namespace may reach.
#[derive(Clone, Copy)]
pub(crate) struct ServiceLookups<'l> {
    /// Looks up a Service and its EndpointSlices by namespace and name.
    pub(crate) find: &'l dyn Fn(&str, &str) -> ServiceWithSlices,
    pub(crate) destinations: &'l Arc<BackendAddressAuthorizer>,
}
