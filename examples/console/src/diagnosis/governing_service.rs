//! Compares a StatefulSet's `serviceName` with the Services, which give its pods their DNS names.

use k8s_openapi::api::core::v1::{Pod, Service};
use kube_ctrl_informer::Field;

use super::object::{Metadata, ServiceExt, SpecAndStatus, Workload};
use super::{Container, Finding, Observed, Severity};

/// Returns why the pods of a StatefulSet lack DNS names. Returns `None` for other kinds of workloads.
pub(super) fn check(set: &Workload, observed: &Observed) -> Option<Finding> {
    let service_name = set.service_name.as_deref()?;

    let Some(services) = observed.list::<Service>(set.namespace()) else {
        return Some(Finding::unreadable("Services"));
    };
    let selecting: Vec<&Service> =
        services.iter().copied().filter(|service| service.selects(&set.pod_labels)).collect();

    let Some(service) = services.iter().copied().find(|service| service.name() == service_name) else {
        if !observed.is_complete::<Service>(set.namespace()) {
            return None;
        }
        return Some(missing_service(set, service_name, &selecting, observed));
    };

    let title = format!("Service {service_name:?}, its serviceName,");
    let finding = if service.spec().selector.is_some() && !service.selects(&set.pod_labels) {
        Finding::warning(format!("{title} does not select its pods, so they have no DNS names"))
            .remedy("Make the Service's selector match the template's labels.")
    } else if !service.is_headless() {
        not_headless(&title, &selecting)
    } else if needs_unready_names(set, service, observed) {
        Finding::info(format!("{title} gives a pod its DNS name only once it is ready"))
            .remedy("If the pods must find each other to become ready, set publishNotReadyAddresses.")
    } else {
        return None;
    };
    Some(finding.about(service.link()))
}

fn not_headless(title: &str, selecting: &[&Service]) -> Finding {
    let Some(headless) = selecting.iter().find(|service| service.is_headless()) else {
        return Finding::info(format!("{title} is not headless, so the pods may have no DNS names"))
            .remedy("If clients address single pods, use a Service with clusterIP: None.");
    };

    let text = format!(
        "{title} is not headless, and the pods have no DNS names under the headless Service {:?}",
        headless.name()
    );
    Finding::warning(text)
        .remedy("Create the StatefulSet again, with the headless Service as its serviceName.")
}

fn missing_service(set: &Workload, name: &str, selecting: &[&Service], observed: &Observed) -> Finding {
    let text = format!("its serviceName {name:?} names no Service, so its pods have no DNS names");

    // The field used to be required, so it often names nothing. That is a fault only if the names are needed.
    let finding = if let Some(headless) = selecting.iter().find(|service| service.is_headless()) {
        Finding::warning(format!("{text}; the headless Service that selects them is {:?}", headless.name()))
    } else if let Some(client) = client_of_pod_names(set, observed) {
        Finding::warning(format!("{text}, which pod {:?} uses", client.name()))
    } else {
        let may_have_clients = !selecting.is_empty() || set.replicas.desired > 1;
        let severity = if may_have_clients { Severity::Info } else { Severity::Ok };
        Finding::new(severity, text)
    };
    finding.remedy("Create a Service of that name with clusterIP: None. A serviceName cannot be changed.")
}

/// Whether the pods may be waiting for each other's names, which the Service publishes only for ready pods.
fn needs_unready_names(set: &Workload, service: &Service, observed: &Observed) -> bool {
    set.replicas.ready < set.replicas.desired
        && service.spec().publish_not_ready_addresses != Some(true)
        && client_of_pod_names(set, observed).is_some()
}

/// Finds a pod whose arguments or variables have the DNS name of one of the StatefulSet's pods.
fn client_of_pod_names<'o>(set: &Workload, observed: &'o Observed) -> Option<&'o Pod> {
    let domain = format!(".{}", set.service_name.as_deref()?);

    for pod in observed.list::<Pod>(set.namespace())? {
        for container in Container::all(pod) {
            let variables =
                container.spec.env.items().iter().filter_map(|variable| variable.value.as_deref());
            let mut values = container.arguments().chain(variables);
            if values.any(|value| has_pod_name(value, &domain)) {
                return Some(pod);
            }
        }
    }
    None
}

/// Whether `value` has a name such as `db-0.SERVICE`, `$(POD).SERVICE` or `$POD.SERVICE`.
fn has_pod_name(value: &str, domain: &str) -> bool {
    value.match_indices(domain).any(|(start, _)| {
        let before = &value[..start];
        let hostname = before.rsplit_once([' ', '/', '=']).map_or(before, |(_, hostname)| hostname);

        let ends_in_ordinal = hostname.ends_with(|character: char| character.is_ascii_digit());
        let has_variable = hostname.ends_with([')', '}']) || hostname.contains('$');
        ends_in_ordinal || has_variable
    })
}
