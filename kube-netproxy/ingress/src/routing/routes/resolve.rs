//! Resolves the Services that an Ingress names.

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

use crate::annotations::classify::find_service_access_annotation;
use crate::backends::backend::Backend;
use crate::backends::external_name::external_name_backend;
use crate::backends::lookups::ServiceLookups;
use crate::resources::events::WarningEvent;
use crate::resources::service::is_tcp;

/// Resolves Services of one namespace to backends, and records the problems.
pub(super) struct ServiceResolver<'r> {
    pub(super) namespace: &'r str,
    pub(super) lookups: &'r ServiceLookups<'r>,
    pub(super) problems: &'r mut Vec<WarningEvent>,
}

impl ServiceResolver<'_> {
    pub(super) fn resolve_first_port(&mut self, name: &str) -> Backend {
        let (service, _) = (self.lookups.find)(self.namespace, name);
        let mut ports =
            service.iter().flat_map(|service| &service.spec).flat_map(|spec| spec.ports.iter().flatten());
        let port = ports
            .find(|port| is_tcp(port))
            .map(|port| ServiceBackendPort { number: Some(port.port), name: None });
        self.resolve(&IngressServiceBackend { name: name.to_owned(), port })
    }

    pub(super) fn resolve(&mut self, reference: &IngressServiceBackend) -> Backend {
        let (service, slices) = (self.lookups.find)(self.namespace, &reference.name);
        let mut backend = Backend::from_service(self.namespace, reference, service.as_deref(), &slices);
        if let Some(key) =
            service.as_ref().and_then(|service| find_service_access_annotation(&service.metadata))
        {
            let message =
                format!("not served: Service {} has the unsupported access annotation {key}", backend.name);
            self.problems.push(WarningEvent::new("UnsupportedAnnotation", message));
            backend.endpoints.clear();
            return backend;
        }

        let mut cause = "it has no such TCP port";
        if let Some((external, refused)) =
            service.as_ref().and_then(|service| external_name_backend(service, reference, self.lookups))
        {
            let name = std::mem::replace(&mut backend, external).name;
            let denial = || self.lookups.destinations.policy_denial(&backend.endpoints, "TCP");
            if let Some(cause) = refused.map(|cause| cause.to_string()).or_else(denial) {
                let message = format!("the external name of Service {name} is not called: {cause}");
                self.problems.push(WarningEvent::new("DestinationRefused", message));
            }
            backend.name = name;
            cause = "its external name is no Service with that TCP port";
        } else if let Some(cause) = self.lookups.destinations.policy_denial(&backend.endpoints, "TCP") {
            self.problems.push(WarningEvent::denied_by_policy(&backend.name, &cause));
        }
        if !backend.has_port {
            let message = match service {
                Some(_) => format!("Service {} not found: {cause}", backend.name),
                None => format!("Service {}/{} not found", self.namespace, reference.name),
            };
            self.problems.push(WarningEvent::new("ServiceNotFound", message));
        }
        backend
    }
}
