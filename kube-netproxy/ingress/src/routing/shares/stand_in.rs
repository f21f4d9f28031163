//! Builds the stand-in for an Ingress that exceeds the memory limit of its namespace.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressRule, IngressSpec, IngressTLS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use super::size::uses_regex;
use crate::annotations::access::may_restrict_host;
use crate::annotations::reader::{NGINX_PREFIX, nginx_annotation};
use crate::resources::ingress::{named_hosts, tls_entries, tls_hosts};
use crate::routing::ownership::SHARE_HOSTS_ANNOTATION;

/// Returns an Ingress with the same hosts and paths, no backends, and an access annotation that cannot be enforced.
/// The routes of such an Ingress fail all its requests, and let none through to a broader rule.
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
        if original.default_backend.is_some() {
            spec.default_backend = Some(IngressBackend::default());
        }
        spec.rules = original.rules.as_ref().map(|rules| rules.iter().map(without_backends).collect());
        spec.tls = Some(reduced_tls_entries(ingress, certificates));
    }

    // The controller compares the status with its addresses, and would otherwise write it in every rebuild.
    Ingress { metadata, spec: Some(spec), status: ingress.status.clone() }
}

fn without_backends(rule: &IngressRule) -> IngressRule {
    let mut rule = rule.clone();
    if let Some(http) = &mut rule.http {
        for path in &mut http.paths {
            path.backend = IngressBackend::default();
        }
    }
    rule
}

/// Returns the annotation that closes the paths, and those that other Ingresses of the same hosts depend on.
fn annotations(ingress: &Ingress) -> BTreeMap<String, String> {
    // Snippets are never enforced. A `server-snippet` closes the whole host, the other only the Ingress's own paths.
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
fn reduced_tls_entries(ingress: &Ingress, certificates: usize) -> Vec<IngressTLS> {
    let all = tls_entries(ingress);
    let (kept, others) = all.split_at(certificates.min(all.len()));

    // A Secret without hosts applies to all hosts in the Ingress's rules.
    let mut hosts: BTreeSet<_> = others.iter().flat_map(tls_hosts).map(String::as_str).collect();
    if others.iter().any(|tls| tls.secret_name.is_some() && tls_hosts(tls).is_empty()) {
        hosts.extend(named_hosts(ingress));
    }

    let mut entries = kept.to_vec();
    if !hosts.is_empty() {
        let hosts = hosts.into_iter().map(str::to_owned).collect();
        entries.push(IngressTLS { hosts: Some(hosts), secret_name: None });
    }
    entries
}
