//! Builds the stand-in for an Ingress that exceeds the share of its namespace.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressSpec, IngressTLS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use super::size::uses_regex;
use crate::annotations::access::may_restrict_host;
use crate::annotations::reader::{NGINX_PREFIX, nginx_annotation};
use crate::routing::ownership::SHARE_HOSTS_ANNOTATION;

/// Returns an Ingress with the same hosts and paths, no backends, and an access annotation that cannot be enforced. The
/// routes treat that as they must: they fail its requests, and let none through to a broader rule.
///
/// The first `certificates` entries of `spec.tls` keep their Secret.
pub(super) fn closed_stand_in(ingress: &Ingress, certificates: usize) -> Ingress {
    let ObjectMeta { name, namespace, uid, creation_timestamp, .. } = &ingress.metadata;
    let metadata = ObjectMeta {
        name: name.clone(),
        namespace: namespace.clone(),
        uid: uid.clone(),
        creation_timestamp: creation_timestamp.clone(),
        annotations: Some(annotations(ingress)),
        ..ObjectMeta::default()
    };

    let mut spec = IngressSpec::default();
    if let Some(original) = &ingress.spec {
        spec.default_backend = original.default_backend.as_ref().map(|_| IngressBackend::default());
        spec.rules.clone_from(&original.rules);
        spec.tls = Some(tls_entries(original, certificates));
    }
    for http in spec.rules.iter_mut().flatten().filter_map(|rule| rule.http.as_mut()) {
        for path in &mut http.paths {
            path.backend = IngressBackend::default();
        }
    }
    Ingress { metadata, spec: Some(spec), status: ingress.status.clone() }
}

/// Returns the annotation that closes the paths, and those that other Ingresses of the same hosts depend on.
fn annotations(ingress: &Ingress) -> BTreeMap<String, String> {
    let snippet = if may_restrict_host(ingress) { "server-snippet" } else { "configuration-snippet" };
    let mut annotations = BTreeMap::from([(format!("{NGINX_PREFIX}{snippet}"), "deny all;".to_owned())]);

    if uses_regex(ingress) {
        annotations.insert(format!("{NGINX_PREFIX}use-regex"), "true".to_owned());
    }
    for name in ["server-alias", "from-to-www-redirect"] {
        if let Some(value) = nginx_annotation(ingress, name) {
            annotations.insert(format!("{NGINX_PREFIX}{name}"), value.to_owned());
        }
    }

    // A restriction of the whole host covers another namespace only while that is a guest.
    if let Some(guests) = ingress.annotations().get(SHARE_HOSTS_ANNOTATION) {
        annotations.insert(SHARE_HOSTS_ANNOTATION.to_owned(), guests.clone());
    }
    annotations
}

/// Returns the first `certificates` entries, and one without a Secret for the hosts of the others. Those hosts get the
/// default certificate, and still redirect to HTTPS.
fn tls_entries(spec: &IngressSpec, certificates: usize) -> Vec<IngressTLS> {
    let all = spec.tls.as_deref().unwrap_or_default();
    let (kept, others) = all.split_at(certificates.min(all.len()));

    let mut hosts = BTreeSet::from_iter(others.iter().flat_map(|tls| tls.hosts.iter().flatten()));
    let covers_all =
        |tls: &IngressTLS| tls.secret_name.is_some() && tls.hosts.as_ref().is_none_or(Vec::is_empty);
    if others.iter().any(covers_all) {
        let rule_hosts = spec.rules.iter().flatten().filter_map(|rule| rule.host.as_ref());
        hosts.extend(rule_hosts.filter(|host| !host.is_empty()));
    }

    let mut entries = kept.to_vec();
    if !hosts.is_empty() {
        entries.push(IngressTLS { hosts: Some(hosts.into_iter().cloned().collect()), secret_name: None });
    }
    entries
}
