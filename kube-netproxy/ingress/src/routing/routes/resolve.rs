//! Resolves the Services that an Ingress names.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

use crate::annotations::classify::find_service_access_annotation;
use crate::backends::backend::Backend;
use crate::backends::external_name::external_name_backend;
use crate::backends::lookups::ServiceLookups;
use crate::backends::named::CheckedBackend;
use crate::resources::events::WarningEvent;
use crate::resources::service::{ServiceWithSlices, is_tcp, service_ports};

/// Resolves Services of one namespace to backends, and records the problems.
pub(super) struct ServiceResolver<'r> {
    pub(super) namespace: &'r str,
    pub(super) lookups: &'r ServiceLookups<'r>,
    pub(super) problems: &'r mut Vec<WarningEvent>,
}

impl ServiceResolver<'_> {
    /// Resolves a Service's first TCP port, for the `default-backend` annotation, which names no port.
    pub(super) fn resolve_first_port(&mut self, name: &str) -> Backend {
        let service = (self.lookups.find)(self.namespace, name).service;
        let ports = service.as_deref().map_or_default(service_ports);
        let port = ports
            .iter()
            .find(|port| is_tcp(port))
            .map(|port| ServiceBackendPort { number: Some(port.port), name: None });

        self.resolve(&IngressServiceBackend { name: name.to_owned(), port })
    }

    /// Resolves a port of a Service. If that cannot be served, the backend has no endpoints.
    pub(super) fn resolve(&mut self, reference: &IngressServiceBackend) -> Backend {
        let ServiceWithSlices { service, slices } = (self.lookups.find)(self.namespace, &reference.name);
        let mut backend = Backend::from_service(self.namespace, reference, service.as_deref(), &slices);

        if let Some(service) = &service {
            // Another controller would enforce this annotation, so serving the Service would expose it.
            if let Some(key) = find_service_access_annotation(&service.metadata) {
                let message = format!(
                    "not served: Service {} has the unsupported access annotation {key}",
                    backend.name
                );
                self.problems.push(WarningEvent::new("UnsupportedAnnotation", message));
                backend.endpoints.clear();
                return backend;
            }

            if let Some(external) = self.resolve_external_name(service, reference, &backend.name) {
                return external;
            }
        }

        if let Some(cause) = self.policy_denial(&backend) {
            self.problems.push(WarningEvent::denied_by_policy(&backend.name, &cause));
        }
        if !backend.has_port {
            let message = match service {
                Some(_) => format!("Service {} not found: it has no such TCP port", backend.name),
                None => format!("Service {}/{} not found", self.namespace, reference.name),
            };
            self.problems.push(WarningEvent::new("ServiceNotFound", message));
        }
        backend
    }

    /// Follows an `ExternalName` Service, whose backend is called `name`. Returns `None` for other Services.
    fn resolve_external_name(
        &mut self,
        service: &Service,
        reference: &IngressServiceBackend,
        name: &str,
    ) -> Option<Backend> {
        let CheckedBackend { mut backend, refused } =
            external_name_backend(service, reference, self.lookups)?;
        name.clone_into(&mut backend.name);

        let cause = match refused {
            Some(refusal) => Some(refusal.to_string()),
            None => self.policy_denial(&backend),
        };
        if let Some(cause) = cause {
            let message = format!("the external name of Service {name} is not called: {cause}");
            self.problems.push(WarningEvent::new("DestinationRefused", message));
        }

        if !backend.has_port {
            let message =
                format!("Service {name} not found: its external name is no Service with that TCP port");
            self.problems.push(WarningEvent::new("ServiceNotFound", message));
        }
        Some(backend)
    }

    /// Returns the explanation for an Event, if NetworkPolicies keep the proxy from one of a backend's endpoints.
    fn policy_denial(&self, backend: &Backend) -> Option<String> {
        self.lookups.destinations.policy_denial(&backend.endpoints, "TCP")
    }
}
