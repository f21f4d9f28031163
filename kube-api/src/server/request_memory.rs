//! Decides whose memory a request uses, and how much. Small requests use none, and so never wait for large ones.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use http::{Response, Version};
use kube_api_http::body::Body;
use kube_api_http::config::Config;
use kube_api_http::request::Verb;
use kube_api_http::user::{AUTHENTICATED, InProcessUser};
use kube_api_schema::error::Result;

use super::InProcessComponent;
use super::call::ApiRequest;
use super::inflight::is_long_running;
use crate::net::tenant_memory::{MemoryPool, Reservation, TenantMemory};

const SYSTEM_NAMESPACE: &str = "kube-system";
/// Each pool is an eighth of the machine's memory, of which one tenant gets half.
const MACHINE_DIVISOR: usize = 8;
/// Smaller bodies and objects need no reservation. The limits on concurrent requests bound them.
pub(super) const MIN_RESERVED_WRITE_BYTES: usize = 16 << 10;
/// The estimated memory of a write for each byte of its object, which it holds in several decoded copies.
const WRITE_MEMORY_PER_BYTE: usize = 32;
/// The estimated buffers of a watch that shares an HTTP/2 connection, and of a stream that has a connection of its own.
const MULTIPLEXED_WATCH_BYTES: usize = 64 << 10;
const STREAM_BYTES: usize = 256 << 10;

/// The memory for requests in flight.
#[derive(Debug)]
pub(super) struct RequestMemory {
    /// Streams are refused instead of queued, since one may last for hours.
    streams: Arc<MemoryPool>,
    /// Uploads are refused too, since an unread body takes the HTTP/2 window that the admitted ones need.
    uploads: Arc<MemoryPool>,
    processing: Arc<MemoryPool>,
}

impl RequestMemory {
    pub(super) fn new(config: &Config) -> Self {
        let limit = config.memory_bytes / MACHINE_DIVISOR;

        // A request waits for memory as long as it would for its seats.
        let max_wait = config.request_timeout / 4;
        Self {
            streams: MemoryPool::new("watches and streams", limit, max_wait),
            uploads: MemoryPool::new("uploads", limit, max_wait),
            processing: MemoryPool::new("large reads and writes", limit, max_wait),
        }
    }

    /// Reserves the buffers of a long-running request. The reservation is also put into the request's extensions, for
    /// a connection that is upgraded.
    pub(super) fn reserve_stream(&self, call: &mut ApiRequest) -> Result<Option<Reservation>> {
        if !is_long_running(&call.info) || has_unlimited_streams(call) {
            return Ok(None);
        }

        let is_multiplexed = call.info.verb == Verb::Watch && call.parts.version == Version::HTTP_2;
        let bytes = if is_multiplexed { MULTIPLEXED_WATCH_BYTES } else { STREAM_BYTES };
        let reservation = self.streams.for_tenant(tenant(call)).try_reserve(bytes)?;
        call.parts.extensions.insert(reservation.clone());
        Ok(Some(reservation))
    }

    /// Reserves the memory for receiving a body. An in-process component needs no reservation.
    pub(super) fn reserve_upload(&self, call: &ApiRequest, bytes: usize) -> Result<Option<Reservation>> {
        if is_in_process_component(call) {
            return Ok(None);
        }
        self.uploads.for_tenant(writer(call)).try_reserve(bytes).map(Some)
    }

    /// Waits for the memory to write an object of this size. Controllers wait too, since they copy tenants' templates.
    pub(super) async fn reserve_write(&self, call: &ApiRequest, object_bytes: usize) -> Result<Reservation> {
        let memory = self.processing.for_tenant(writer(call)).releasing(call.seats.clone());
        memory.reserve(object_bytes * WRITE_MEMORY_PER_BYTE).await
    }

    /// Returns the memory for a response, or `None` for an in-process component, which needs no buffers.
    pub(super) fn for_reads(&self, call: &ApiRequest) -> Option<TenantMemory> {
        if is_in_process_component(call) {
            return None;
        }
        Some(self.processing.for_tenant(tenant(call)).releasing(call.seats.clone()))
    }
}

/// Keeps a reservation until the response has been read.
pub(super) fn hold(response: Response<Body>, reservation: Option<Reservation>) -> Response<Body> {
    response.map(|body| body.with_guard(reservation))
}

/// Passes a handler's reservation on in the response's extensions, since encoding the body would drop a guard.
pub(super) fn pass_on(mut response: Response<Body>, reservation: Option<Reservation>) -> Response<Body> {
    if let Some(reservation) = reservation {
        response.extensions_mut().insert(reservation);
    }
    response
}

fn is_in_process_component(call: &ApiRequest) -> bool {
    call.parts.extensions.get::<InProcessComponent>().is_some()
}

/// Whether the request comes from a user of the embedding program, whose name and groups make it no component.
fn is_embedded_user(call: &ApiRequest) -> bool {
    call.parts.extensions.get::<InProcessUser>().is_some() && !is_in_process_component(call)
}

/// Whether a request's streams are unlimited: those of administrators, and a component's own, which grow with the
/// cluster. A kubelet watches objects in every namespace of its pods, and limits these watches itself.
fn has_unlimited_streams(call: &ApiRequest) -> bool {
    let is_for_cluster = matches!(call.info.namespace.as_str(), "" | SYSTEM_NAMESPACE);
    is_in_process_component(call)
        || call.user.is_in("system:masters")
        || (call.user.is_in("system:nodes") && !is_embedded_user(call))
        || (is_for_cluster && is_component(call))
}

/// Whether the user is a component of the cluster: a service account in `kube-system`, or else an in-process
/// component or a `system:` user such as the scheduler.
fn is_component(call: &ApiRequest) -> bool {
    if is_embedded_user(call) {
        return false;
    }
    match service_account_namespace(call) {
        Some(namespace) => namespace == SYSTEM_NAMESPACE,
        None => {
            is_in_process_component(call)
                || (call.user.name.starts_with("system:") && call.user.is_in(AUTHENTICATED))
        }
    }
}

fn service_account_namespace(call: &ApiRequest) -> Option<&str> {
    let (namespace, _) = call.user.name.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    Some(namespace)
}

/// Describes the tenant of a request. A user with `edit` can create any number of service accounts in a namespace, so
/// they are one tenant. A component of the cluster works for all tenants, so it is a separate one in each namespace.
fn tenant(call: &ApiRequest) -> String {
    let user = &call.user.name;
    if is_component(call) && !call.info.namespace.is_empty() {
        return format!("user {user:?} in namespace {:?}", call.info.namespace);
    }
    match service_account_namespace(call) {
        Some(SYSTEM_NAMESPACE) | None => format!("user {user:?}"),
        Some(namespace) => format!("the service accounts in namespace {namespace:?}"),
    }
}

/// Describes the tenant of a write, which keeps its memory while it waits for a webhook. An administrator or a
/// deployment tool writes to many namespaces, and the webhook of one must not delay its writes to the others.
fn writer(call: &ApiRequest) -> String {
    let namespace = call.info.namespace.as_str();
    if namespace.is_empty() || is_component(call) || service_account_namespace(call) == Some(namespace) {
        return tenant(call);
    }
    format!("{} for namespace {namespace:?}", tenant(call))
}
