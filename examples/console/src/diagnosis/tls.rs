//! Checks the TLS Secrets of an Ingress or Gateway against the hosts that it routes.

use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kube_ctrl_informer::Field;

use super::certificate::covers;
use super::finding::worst;
use super::kind::SECRET;
use super::object::gateway_api::{Gateway, GatewayRoute, Listener, ParentRef};
use super::object::{Metadata, RedactedSecret, SpecAndStatus};
use super::{Finding, Link, Lookup, Observed};

pub(super) const SECRET_TYPE: &str = "kubernetes.io/tls";

/// Returns a finding for each entry of `spec.tls`, and one for a host that they leave out.
pub(super) fn of_ingress(ingress: &Ingress, observed: &Observed) -> Vec<Finding> {
    let entries = ingress.spec().tls.items();
    let routed: Vec<&str> =
        ingress.spec().rules.items().iter().filter_map(|rule| rule.host.as_deref()).collect();

    let mut findings = Vec::new();
    for entry in entries {
        let Some(secret_name) = &entry.secret_name else {
            findings
                .push(Finding::info("it uses the controller's default certificate, which is not checked"));
            continue;
        };

        // A single entry without hosts must serve all rules.
        let listed = listed_hosts(entry);
        let hosts = if listed.is_empty() && entries.len() == 1 {
            routed.clone()
        } else {
            served_hosts(listed, &routed)
        };
        findings.push(check_secret(&Link::new(SECRET, ingress.namespace(), secret_name), &hosts, observed));
    }

    if let Some(finding) = unlisted_host(ingress, &routed) {
        findings.push(finding);
    }
    findings
}

/// Returns a finding for each of the Gateway's listeners that terminates TLS for the route.
pub(super) fn of_gateway(
    gateway: &Gateway,
    parent: &ParentRef,
    route: &GatewayRoute,
    observed: &Observed,
) -> Vec<Finding> {
    gateway
        .spec
        .listeners
        .iter()
        .filter(|listener| listener.protocol == "HTTPS" && attaches_to(parent, listener))
        .filter_map(|listener| check_listener(gateway, listener, route, observed))
        .collect()
}

/// Whether the Ingress asks for HTTPS for this host.
pub(super) fn is_listed(ingress: &Ingress, host: &str) -> bool {
    ingress.spec().tls.items().iter().any(|entry| {
        let listed = entry.hosts.items();
        listed.is_empty() || listed.iter().any(|pattern| covers(pattern, host))
    })
}

fn attaches_to(parent: &ParentRef, listener: &Listener) -> bool {
    parent.section_name.as_ref().is_none_or(|name| *name == listener.name)
        && parent.port.is_none_or(|port| port == listener.port)
}

/// Returns `None` if the listener serves none of the route's hosts, or has no Secret.
fn check_listener(
    gateway: &Gateway,
    listener: &Listener,
    route: &GatewayRoute,
    observed: &Observed,
) -> Option<Finding> {
    let secrets: Vec<Link> = listener
        .tls
        .certificate_refs
        .iter()
        .filter(|reference| matches!(reference.kind.as_str(), "" | "Secret"))
        .map(|reference| {
            Link::new(SECRET, reference.namespace.as_deref().unwrap_or(gateway.namespace()), &reference.name)
        })
        .collect();

    // One certificate is enough for each host, so the best one counts.
    let mut findings = Vec::new();
    for host in common_hosts(listener, route) {
        let candidates = secrets.iter().map(|secret| check_secret(secret, &[host], observed));
        if let Some(best) = candidates.min_by_key(|finding| finding.severity) {
            findings.push(best);
        }
    }
    worst(findings)
}

/// Returns the hosts that both the listener and the route match. One without a hostname matches all.
fn common_hosts<'a>(listener: &'a Listener, route: &'a GatewayRoute) -> Vec<&'a str> {
    let mut routed: Vec<&str> = route.spec.hostnames.iter().map(String::as_str).collect();
    let Some(hostname) = listener.hostname.as_deref() else { return routed };

    if routed.is_empty() || routed.iter().any(|pattern| covers(pattern, hostname)) {
        return vec![hostname];
    }
    routed.retain(|host| covers(hostname, host));
    routed
}

fn listed_hosts(entry: &IngressTLS) -> Vec<&str> {
    entry.hosts.items().iter().map(String::as_str).collect()
}

/// Returns the hosts that both a TLS entry and a rule match, or else the entry's own. Either may have a wildcard.
fn served_hosts<'a>(listed: Vec<&'a str>, routed: &[&'a str]) -> Vec<&'a str> {
    let routed_and_listed = routed.iter().filter(|host| listed.iter().any(|pattern| covers(pattern, host)));
    let listed_and_routed = listed.iter().filter(|host| routed.iter().any(|pattern| covers(pattern, host)));

    let served: Vec<&str> = routed_and_listed.chain(listed_and_routed).copied().collect();
    if served.is_empty() { listed } else { served }
}

/// Finds a routed host that `spec.tls` leaves out, although it lists others.
fn unlisted_host(ingress: &Ingress, routed: &[&str]) -> Option<Finding> {
    let listed: Vec<&str> = ingress.spec().tls.items().iter().flat_map(listed_hosts).collect();
    if listed.is_empty() {
        return None;
    }
    let host = routed.iter().find(|host| !is_listed(ingress, host))?;
    let text = format!("host {host:?} is not in spec.tls, so it may get the default certificate");

    // The host may be meant for HTTP only. It is a mistake if a TLS host has no rule either.
    let unused =
        listed.iter().find(|listed| !routed.iter().any(|host| covers(listed, host) || covers(host, listed)));
    let finding = match unused {
        Some(unused) => Finding::warning(format!("{text}, while TLS host {unused:?} has no rule")),
        None => Finding::info(text),
    };
    Some(finding.remedy("For HTTPS, list the same hosts in spec.tls as in the rules."))
}

fn check_secret(link: &Link, hosts: &[&str], observed: &Observed) -> Finding {
    let title = format!("TLS Secret {:?}", link.name);

    match observed.get::<RedactedSecret>(&link.namespace, &link.name) {
        Lookup::Found(secret) => check_contents(secret, &title, hosts, observed).about(link.clone()),
        Lookup::Unknown => Finding::unreadable(&title),
        Lookup::Missing => {
            Finding::error(format!("{title} does not exist, so clients get no matching certificate"))
                .remedy("Create the Secret in the same namespace, or check the issuer that should.")
        }
    }
}

fn check_contents(secret: &RedactedSecret, title: &str, hosts: &[&str], observed: &Observed) -> Finding {
    if secret.type_ != SECRET_TYPE {
        return Finding::warning(format!(
            "{title} is not of type {SECRET_TYPE}, which controllers may require"
        ));
    }
    for key in ["tls.crt", "tls.key"] {
        if !secret.keys_with_value.contains(key) {
            return Finding::error(format!("{title} has no {key}"));
        }
    }

    let Some(certificate) = &secret.certificate else {
        return Finding::error(format!("the tls.crt of {title} is no PEM certificate"))
            .remedy("Create the Secret with kubectl create secret tls, which encodes the files once.");
    };
    if secret.has_wrong_key {
        return Finding::error(format!("the tls.key of {title} is not the key of its first certificate"))
            .remedy("Use the matching key, and put the server's certificate before its issuers.");
    }
    certificate.check(&format!("the certificate in {title}"), hosts, observed)
}
