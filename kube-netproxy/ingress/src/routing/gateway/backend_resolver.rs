//! Resolves the `backendRefs` of a route to Services and their endpoints.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use kube_ctrl_informer::Key;

use super::backend_tls::BackendTlsPolicies;
use super::input::GatewayReconcileInput;
use super::route::{GatewayRoute, RouteKind};
use super::service::GatewayService;
use super::status::Condition;
use crate::annotations::classify::find_service_access_annotation;
use crate::backends::backend::Backend;
use crate::resources::gateway_api::{BackendRef, GatewayObjectReference};
use crate::resources::grants::{ReferenceSource, is_reference_permitted};
use crate::resources::service::{ServiceWithSlices, find_port_for};

/// Resolves the references of one route, and records the outcomes.
pub(super) struct BackendResolver<'a> {
    route: &'a GatewayRoute,
    policies: &'a BackendTlsPolicies<'a>,
    /// The addresses that lead to this controller's Gateways.
    own_sockets: &'a HashSet<SocketAddr>,
    input: &'a GatewayReconcileInput<'a>,
    /// The Services that were resolved.
    pub(super) services: BTreeSet<Key>,
    pub(super) backends: Vec<Arc<Backend>>,
    /// A false `ResolvedRefs` condition for the first reference that could not be resolved.
    pub(super) first_failure: Option<Condition>,
}

impl<'a> BackendResolver<'a> {
    pub(super) fn new(
        route: &'a GatewayRoute,
        policies: &'a BackendTlsPolicies<'a>,
        own_sockets: &'a HashSet<SocketAddr>,
        input: &'a GatewayReconcileInput<'a>,
    ) -> Self {
        Self {
            route,
            policies,
            own_sockets,
            input,
            services: BTreeSet::new(),
            backends: Vec::new(),
            first_failure: None,
        }
    }

    /// Returns the backend for a reference, or `None` if the reference is invalid.
    pub(super) fn resolve(&mut self, reference: &BackendRef) -> Option<Arc<Backend>> {
        match self.find_backend(reference) {
            Ok((service, backend)) => {
                let backend = Arc::new(backend);
                self.services.insert(service);
                self.backends.push(backend.clone());
                Some(backend)
            }
            Err(condition) => {
                self.first_failure.get_or_insert(condition);
                None
            }
        }
    }

    fn find_backend(&self, reference: &BackendRef) -> Result<(Key, Backend), Condition> {
        let key = self.permitted_service(&reference.object)?;
        let ServiceWithSlices { service, slices } = (self.input.find)(&key.namespace, &key.name);
        let Some(service) = service else {
            return Err(Condition::unresolved("BackendNotFound", format!("Service {key} not found")));
        };
        if let Some(annotation) = find_service_access_annotation(&service.metadata) {
            let message = format!("Service {key} has the unsupported access annotation {annotation}");
            return Err(Condition::unresolved("UnsupportedAnnotation", message));
        }

        let protocol = self.route.kind.transport();
        let service_backend = IngressServiceBackend {
            name: key.name.clone(),
            port: Some(ServiceBackendPort { number: reference.port, name: None }),
        };
        let port = find_port_for(protocol, &service, &service_backend);
        if !self.route.kind.carries_http() && port.is_none() {
            let message = format!("Service {key} has no such {protocol} port");
            return Err(Condition::unresolved("BackendNotFound", message));
        }

        // Such a route could lead back to itself, and nothing in a stream or datagram would end the loop.
        let mut backend = Backend::from_port(&key.namespace, &service_backend, port, &slices);
        if !self.route.kind.carries_http() && self.leads_to_gateway(&service, &backend) {
            return Err(Condition::unresolved("InvalidKind", format!("Service {key} leads to a Gateway")));
        }

        // gRPC needs HTTP/2, whatever the port's `appProtocol` says.
        backend.http2 |= self.route.kind == RouteKind::Grpc;
        self.policies.apply(&key, port.and_then(|port| port.name.as_deref()), &mut backend);
        Ok((key, backend))
    }

    /// Returns the key of the referenced object, if it is a Service that the route may use.
    fn permitted_service(&self, object: &GatewayObjectReference) -> Result<Key, Condition> {
        let namespace = object.namespace.as_deref().unwrap_or(self.route.namespace());
        let kind = object.kind.as_deref().unwrap_or("Service");
        let name = object.name.as_str();

        if kind != "Service" || !object.is_core_group() {
            let message = format!("{kind} {name}: only Service backends are supported");
            return Err(Condition::unresolved("InvalidKind", message));
        }

        let from = ReferenceSource { kind: self.route.kind.as_str(), namespace: self.route.namespace() };
        if !is_reference_permitted(&self.input.grants, from, kind, namespace, name) {
            let message = format!("no ReferenceGrant permits the reference to Service {namespace}/{name}");
            return Err(Condition::unresolved("RefNotPermitted", message));
        }
        Ok(Key::new(namespace, name))
    }

    fn leads_to_gateway(&self, service: &Service, backend: &Backend) -> bool {
        GatewayService::is_managed_by(service, self.input.controller)
            || backend.endpoints.iter().any(|endpoint| self.own_sockets.contains(endpoint))
    }
}
