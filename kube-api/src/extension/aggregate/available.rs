//! Checks the Service and EndpointSlices behind an `APIService`, with upstream's reasons and messages.

use std::sync::Arc;

use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::status::AvailableCondition;
use crate::catalog::aggregated::remote::ServiceReference;

/// Returns a false `Available` condition if the Service cannot serve the API.
pub(super) fn unavailable_condition(
    reference: &ServiceReference,
    service: Option<&Value>,
    slices: &[Arc<Value>],
) -> Option<AvailableCondition> {
    let ServiceReference { namespace, name, port } = reference;
    let description = format!("service/{name} in {namespace:?}");
    let Some(service) = service else {
        let message = format!("{description} is not present");
        return Some(AvailableCondition::unavailable("ServiceNotFound", message));
    };
    // The endpoint check applies only to ClusterIP Services.
    if text(service, "/spec/type") != "ClusterIP" {
        return None;
    }
    let Some(found) = list(service, "/spec/ports").iter().find(|entry| entry["port"] == *port) else {
        let message = format!("{description} is not listening on port {port}");
        return Some(AvailableCondition::unavailable("ServicePortError", message));
    };

    let mut service_slices = slices
        .iter()
        .filter(|slice| text(slice, "/metadata/labels/kubernetes.io~1service-name") == name)
        .peekable();
    if service_slices.peek().is_none() {
        let message = format!("cannot find endpointslices for {description}");
        return Some(AvailableCondition::unavailable("EndpointsNotFound", message));
    }

    // An EndpointSlice has the target port's number, so only the name links it to the Service's port.
    let port_name = text(found, "/name");
    if !service_slices.any(|slice| has_ready_endpoint(slice) && has_port(slice, port_name)) {
        let message =
            format!("endpointslices for {description} have no addresses with port name {port_name:?}");
        return Some(AvailableCondition::unavailable("MissingEndpoints", message));
    }
    None
}

/// Whether an EndpointSlice has a ready endpoint. One without the `ready` condition counts as ready.
fn has_ready_endpoint(slice: &Value) -> bool {
    list(slice, "/endpoints")
        .iter()
        .any(|endpoint| endpoint.at("/conditions/ready") != Some(&Value::Bool(false)))
}

fn has_port(slice: &Value, name: &str) -> bool {
    list(slice, "/ports").iter().any(|port| text(port, "/name") == name && port["port"].is_u64())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn apiservice_availability_reports_missing_service_port_or_endpoints() {
        let reference = ServiceReference { namespace: "n".to_owned(), name: "s".to_owned(), port: 443 };
        let service = |kind: &str, port: u16| json!({"spec": {"type": kind, "ports": [{"name": "https", "port": port}]}});
        let slice = |service: &str, port: &str, ready: Value| {
            json!({
                "metadata": {"labels": {"kubernetes.io/service-name": service}}, "ports": [{"name": port, "port": 8443}],
                "endpoints": [{"addresses": ["10.0.0.1"], "conditions": {"ready": ready}}],
            })
        };
        let none = "endpointslices for service/s in \"n\" have no addresses with port name \"https\"";
        let none = Some(("MissingEndpoints", none));
        for (service, slices, expected) in [
            (None, vec![], Some(("ServiceNotFound", "service/s in \"n\" is not present"))),
            (Some(service("ExternalName", 1)), vec![], None),
            (
                Some(service("ClusterIP", 1)),
                vec![],
                Some(("ServicePortError", "service/s in \"n\" is not listening on port 443")),
            ),
            (
                Some(service("ClusterIP", 443)),
                vec![slice("other", "https", true.into())],
                Some(("EndpointsNotFound", "cannot find endpointslices for service/s in \"n\"")),
            ),
            (Some(service("ClusterIP", 443)), vec![slice("s", "https", false.into())], none),
            (Some(service("ClusterIP", 443)), vec![slice("s", "http", true.into())], none),
            (Some(service("ClusterIP", 443)), vec![slice("s", "https", Value::Null)], None),
        ] {
            let slices: Vec<Arc<Value>> = slices.into_iter().map(Arc::new).collect();
            let found = unavailable_condition(&reference, service.as_ref(), &slices);
            let found = found.as_ref().map(|condition| (condition.reason, &*condition.message));
            assert_eq!(found, expected, "{service:?}");
        }
    }
}
