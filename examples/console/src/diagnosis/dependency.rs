//! Compares the addresses that a container is given with the Services behind them.

use k8s_openapi::api::core::v1::{Namespace, Pod, Service, ServicePort};
use kube_ctrl_informer::Field;

use super::address::{Address, is_label_char};
use super::finding::worst;
use super::object::{Metadata, ServiceExt, SpecAndStatus};
use super::policy::{self, Source};
use super::{Container, Finding, Lookup, Observed, Severity, log, ports, service};

/// Finds an address in the container's variables or arguments that leads nowhere.
pub(super) fn check(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let addresses = Address::all(container, observed);
    worst(addresses.iter().filter_map(|address| check_address(container, address, observed)))
}

/// Finds a Service without endpoints among the words of a failing container's command.
pub(super) fn unready_service(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let pod = container.pod;
    let words: Vec<&str> = container
        .arguments()
        .flat_map(|argument| argument.split(|character: char| !is_label_char(character)))
        .collect();

    observed
        .list::<Service>(pod.namespace())?
        .into_iter()
        .filter(|service| words.contains(&service.name()))
        .find_map(|service| without_endpoints("it", pod, service, observed))
}

/// Adds an explanation if the quoted log shows a service link, such as `WEB_PORT=tcp://10.96.0.7:80`.
pub(super) fn annotate_service_link(finding: Finding, observed: &Observed) -> Finding {
    let Some(service) = linked_service(&finding, observed) else { return finding };

    let variable = service.name().to_uppercase().replace('-', "_");
    let text = format!(
        "{}; its log shows the URL that Service {:?} puts in {variable}_PORT",
        finding.text,
        service.name()
    );
    let remedy =
        "If the program expects a number there, set the variable yourself, or set enableServiceLinks: false.";
    Finding { text, ..finding }.remedy(remedy)
}

fn linked_service<'o>(finding: &Finding, observed: &'o Observed) -> Option<&'o Service> {
    let line = finding.log_lines.iter().rfind(|line| line.contains("tcp://"))?;
    let pod = finding.object.as_ref()?;

    observed.list::<Service>(&pod.namespace)?.into_iter().find(|service| {
        let cluster_ip = service.spec().cluster_ip.as_deref().unwrap_or_default();
        line.contains(&format!("tcp://{cluster_ip}:"))
    })
}

fn check_address(container: &Container<'_>, address: &Address<'_>, observed: &Observed) -> Option<Finding> {
    let pod = container.pod;
    let service = match resolve(pod, address.host, observed) {
        Lookup::Found(service) => Some(service),
        Lookup::Missing => None,
        Lookup::Unknown => return None,
    };
    let finding = match service {
        Some(service) => unreachable_service(pod, address, service, observed)?,
        None => unknown_host(pod, address, observed),
    };

    // A variable may be unused, so the finding is a guess unless the log agrees.
    let cluster_ip = service.and_then(|service| service.spec().cluster_ip.as_deref());
    let is_confirmed = log::tail(container, observed).iter().any(|line| {
        log::is_failure(line)
            && (mentions(line, address.host) || cluster_ip.is_some_and(|ip| mentions(line, ip)))
    });

    if is_confirmed {
        Some(container.with_log(finding.with_severity(Severity::Warning)))
    } else if address.is_certain || service.is_some() {
        Some(finding)
    } else {
        None
    }
}

/// Whether a line has `host` as a whole word, and not as a part of a longer name.
fn mentions(line: &str, host: &str) -> bool {
    line.split(|character: char| character != '.' && !is_label_char(character)).any(|word| word == host)
}

/// Resolves a host as the pod's resolver does. A host that may be outside the cluster is unknown.
fn resolve<'o>(pod: &Pod, host: &str, observed: &'o Observed) -> Lookup<'o, Service> {
    let spec = pod.spec();
    let own_hostname = spec.hostname.as_deref().unwrap_or(pod.name());
    if host == own_hostname {
        return Lookup::Unknown;
    }

    let has_other_names = spec.host_aliases.is_some()
        || spec.dns_config.as_ref().is_some_and(|config| config.searches.is_some())
        || node_resolver_setting(pod).is_some();
    match find_service(pod, host, observed) {
        Lookup::Missing if has_other_names => Lookup::Unknown,
        lookup => lookup,
    }
}

/// Returns the setting that gives the pod its node's resolver instead of cluster DNS.
fn node_resolver_setting(pod: &Pod) -> Option<&'static str> {
    match pod.spec().dns_policy.as_deref().unwrap_or_default() {
        "Default" => Some("dnsPolicy Default"),
        "" | "ClusterFirst" if pod.spec().host_network == Some(true) => Some("hostNetwork"),
        _ => None,
    }
}

/// Finds the Service that cluster DNS resolves a host to, with the pod's search domains.
fn find_service<'o>(pod: &Pod, host: &str, observed: &'o Observed) -> Lookup<'o, Service> {
    let is_in_cluster_domain = host.ends_with(".cluster.local");
    let labels: Vec<&str> = host.trim_suffix(".cluster.local").split('.').collect();

    if let [.., service, namespace, "svc"] = labels[..] {
        return observed.get(namespace, service);
    }
    // A name such as `10-0-0-1.shop.pod` resolves without a Service.
    if labels.last() == Some(&"pod") {
        return Lookup::Unknown;
    }
    // The cluster's domain has only the names of Services and pods.
    if is_in_cluster_domain {
        return Lookup::Missing;
    }

    // The search domains complete a short name.
    match labels[..] {
        [service] => observed.get(pod.namespace(), service),
        // Without such a namespace, the host is an external one like `example.com`.
        [service, namespace] if observed.get::<Namespace>("", namespace).found().is_some() => {
            observed.get(namespace, service)
        }
        _ => Lookup::Unknown,
    }
}

fn unknown_host(pod: &Pod, address: &Address<'_>, observed: &Observed) -> Finding {
    let source = &address.source;
    let host = address.host;
    if Container::all(pod).iter().any(|container| container.name() == host) {
        return Finding::info(format!("{source} names container {host:?}, which is no host name"))
            .remedy("The containers of one pod reach each other at localhost.");
    }

    let mut text = format!("{source} names host {host:?}, which is no Service");
    let name = host.split_once('.').map_or(host, |(name, _domain)| name);
    if let Some(service) = observed.find_in_any_namespace::<Service>(name) {
        let namespace = service.namespace();
        text += &format!("; Service {name:?} is in namespace {namespace:?}, as {name}.{namespace}");
    }
    Finding::info(text)
        .remedy("Create the Service, or correct the name. In another namespace, it is NAME.NAMESPACE.")
}

/// Returns why the pod cannot reach a Service that exists.
fn unreachable_service(
    pod: &Pod,
    address: &Address<'_>,
    service: &Service,
    observed: &Observed,
) -> Option<Finding> {
    let source = &address.source;
    let name = service.name();
    if let Some(setting) = node_resolver_setting(pod) {
        let text =
            format!("{source} names Service {name:?}, but with {setting} the pod does not use cluster DNS");
        return Some(
            Finding::info(text).remedy("Set dnsPolicy to ClusterFirst, or ClusterFirstWithHostNet."),
        );
    }

    let service_ports = service.spec().ports.items();
    let port = match address.port {
        Some(number) => service_ports.iter().find(|port| port.port == i32::from(number)),
        None => service_ports.first(),
    };

    // Without a cluster IP, a client connects directly, and so to any port.
    let is_proxied = !service.is_headless() && service.spec().external_name.is_none();
    if let Some(wanted) = address.port
        && is_proxied
        && port.is_none()
        && !service_ports.is_empty()
    {
        let numbers = ports::list_numbers(service_ports);
        let text = format!("{source} names port {wanted} of Service {name:?}, which has only {numbers}");
        let remedy = "A client connects to the Service's port, not to its target port.";
        return Some(Finding::info(text).remedy(remedy).about(service.link()));
    }

    if let Some(finding) = without_endpoints(source, pod, service, observed) {
        return Some(finding);
    }

    let denial = denied_by_policy(pod, service, port?, observed)?;
    let text = format!("{source} names Service {name:?}, and {}", denial.text);
    Some(Finding { severity: Severity::Info, text, ..denial })
}

/// Returns an error if NetworkPolicies keep the pod from all backends of the port.
fn denied_by_policy(
    pod: &Pod,
    service: &Service,
    port: &ServicePort,
    observed: &Observed,
) -> Option<Finding> {
    let pods = observed.pods_of(service)?;
    let backends = service::backends(&pods, port);
    let client = format!("{}/{}", pod.namespace(), pod.name());

    let finding = policy::check(service.namespace(), &backends, &Source::Named(&client), observed);
    if finding.severity == Severity::Error { Some(finding) } else { None }
}

fn without_endpoints(source: &str, pod: &Pod, service: &Service, observed: &Observed) -> Option<Finding> {
    // The pod's own Service lacks endpoints as an effect of the failure, not as its cause.
    if service.spec().external_name.is_some() || service.selects(pod.labels()) {
        return None;
    }
    if service::check_endpoints(service, None, observed).severity != Severity::Error {
        return None;
    }

    let text = format!("{source} names Service {:?}, which has no ready endpoint", service.name());
    Some(Finding::info(text).remedy("Diagnose that Service first."))
}
