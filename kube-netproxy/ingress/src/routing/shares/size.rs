//! Estimates the memory of an Ingress's routes, without building them.
//!
//! Tenants choose the numbers that are multiplied here, so the arithmetic saturates.

use std::collections::{HashMap, HashSet};

use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use crate::annotations::reader::nginx_annotation;
use crate::resources::ingress::{
    default_backend, ingress_namespace, ingress_paths, ingress_rules, tls_entries, tls_hosts,
};
use crate::resources::service::{ServiceWithSlices, service_ports};
use crate::routing::ownership::SHARE_HOSTS_ANNOTATION;

/// The size of a host or a path.
const RULE_BYTES: usize = 512;
/// The size of an endpoint or port of a path's Service, and of an item in an annotation's list.
const ITEM_BYTES: usize = 32;
/// The size of an annotation, apart from its text.
const ANNOTATION_BYTES: usize = 128;
/// The size of a Secret's watch, or of its parsed certificate.
const SECRET_BYTES: usize = 16 << 10;
/// The sizes of the smallest and the largest compiled regular expression with its caches, and of each of its states.
const MIN_REGEX_BYTES: usize = 12 << 10;
const MAX_REGEX_BYTES: usize = 512 << 10;
const REGEX_STATE_BYTES: usize = 128;

/// The annotations that name a Secret.
const SECRET_ANNOTATIONS: [&str; 2] = ["auth-secret", "auth-tls-secret"];
/// The annotations whose value is a regular expression.
const REGEX_ANNOTATIONS: [&str; 2] = ["canary-by-header-pattern", "auth-tls-match-cn"];

/// Estimates the sizes of Ingresses.
pub(super) struct SizeEstimator<'i> {
    find: &'i dyn Fn(&str, &str) -> ServiceWithSlices,
    /// The size of each Service by namespace and name, since thousands of paths may name the same one.
    services: HashMap<(&'i str, &'i str), usize>,
}

impl<'i> SizeEstimator<'i> {
    pub(super) fn new(find: &'i dyn Fn(&str, &str) -> ServiceWithSlices) -> Self {
        Self { find, services: HashMap::new() }
    }

    /// Returns the size of an Ingress that is served.
    pub(super) fn bytes(&mut self, ingress: &'i Ingress) -> usize {
        rule_bytes(ingress)
            .saturating_add(self.backend_bytes(ingress))
            .saturating_add(name_bytes(ingress))
            .saturating_add(annotation_bytes(ingress))
    }

    /// Returns the size of the backends. Each path has its own list of endpoints.
    fn backend_bytes(&mut self, ingress: &'i Ingress) -> usize {
        let namespace = ingress_namespace(ingress);

        // The Service of this annotation may replace any of the backends.
        let fallback_bytes = match nginx_annotation(ingress, "default-backend") {
            Some(name) => self.service_bytes(namespace, name),
            None => 0,
        };

        let backends = ingress_paths(ingress).map(|path| &path.backend).chain(default_backend(ingress));
        let mut bytes = 0_usize;
        for service in backends.filter_map(|backend| backend.service.as_ref()) {
            bytes = bytes.saturating_add(self.service_bytes(namespace, &service.name) + fallback_bytes);
        }
        bytes
    }

    fn service_bytes(&mut self, namespace: &'i str, name: &'i str) -> usize {
        *self.services.entry((namespace, name)).or_insert_with(|| {
            let ServiceWithSlices { service, slices } = (self.find)(namespace, name);
            let ports = service.as_deref().map_or(0, |service| service_ports(service).len());
            let endpoints: usize = slices.iter().map(|slice| slice.endpoints.items().len()).sum();
            ITEM_BYTES * (endpoints + ports)
        })
    }
}

/// Returns the size of an Ingress's stand-in without its certificates.
pub(super) fn stand_in_bytes(ingress: &Ingress) -> usize {
    let entries = tls_entries(ingress);
    let mut tls_names: usize = entries.iter().map(|tls| tls_hosts(tls).len()).sum();

    // The entries without hosts become one list of all hosts.
    if entries.iter().any(|tls| tls_hosts(tls).is_empty()) {
        tls_names += ingress_rules(ingress).len();
    }
    rule_bytes(ingress).saturating_add(claim_bytes(ingress, tls_names))
}

/// Takes the size of a stand-in's certificates from `free`. Returns the number of leading `spec.tls` entries that fit.
pub(super) fn reserve_certificates(ingress: &Ingress, free: &mut usize) -> usize {
    let bytes_per_name = RULE_BYTES + guest_bytes(ingress);
    let entries = tls_entries(ingress);

    let mut secrets = HashSet::new();
    for (index, tls) in entries.iter().enumerate() {
        let mut bytes = count_names(ingress, tls).saturating_mul(bytes_per_name);

        // A Secret is parsed once, however many entries name it.
        let is_new_secret = secrets.insert(&tls.secret_name);
        if is_new_secret {
            bytes = bytes.saturating_add(SECRET_BYTES);
        }

        if bytes > *free {
            return index;
        }
        *free -= bytes;
    }
    entries.len()
}

/// Returns the size of the hosts and paths alone. The Ingress itself counts as one more rule.
fn rule_bytes(ingress: &Ingress) -> usize {
    let path_bytes: usize =
        ingress_paths(ingress).map(|path| RULE_BYTES + path.path.as_ref().map_or(0, String::len)).sum();
    RULE_BYTES * (1 + ingress_rules(ingress).len()) + path_bytes
}

/// Returns the size of the certificates and aliases, and of the namespaces that each host is shared with.
fn name_bytes(ingress: &Ingress) -> usize {
    let tls_names = tls_entries(ingress).iter().map(|tls| count_names(ingress, tls)).sum();
    let secrets: HashSet<_> = tls_entries(ingress).iter().map(|tls| &tls.secret_name).collect();
    claim_bytes(ingress, tls_names).saturating_add(secrets.len() * SECRET_BYTES)
}

/// Returns the size of the aliases, of `tls_names` hosts in `spec.tls`, and of the guests of all hosts.
fn claim_bytes(ingress: &Ingress, tls_names: usize) -> usize {
    let hosts = ingress_rules(ingress).len();
    let tls_bytes = tls_names.saturating_mul(RULE_BYTES);
    let all_guest_bytes = guest_bytes(ingress).saturating_mul(hosts + tls_names);

    let aliases = nginx_annotation(ingress, "server-alias").unwrap_or_default();
    let alias_count = aliases.split_terminator([',', ' ', '\n']).count();
    let alias_bytes = alias_count.saturating_mul(RULE_BYTES + hosts).saturating_add(aliases.len());

    tls_bytes.saturating_add(alias_bytes).saturating_add(all_guest_bytes)
}

/// Returns the size of the list of namespaces that a host is shared with, of which each host has a copy.
fn guest_bytes(ingress: &Ingress) -> usize {
    let guests = ingress.annotations().get(SHARE_HOSTS_ANNOTATION);
    guests.map_or(0, |list| list.len() + ITEM_BYTES * list.split(',').count())
}

/// Counts the hosts of a `spec.tls` entry. One without hosts applies to all.
fn count_names(ingress: &Ingress, tls: &IngressTLS) -> usize {
    let listed = tls_hosts(tls);
    if listed.is_empty() { ingress_rules(ingress).len().max(1) } else { listed.len() }
}

/// Returns the size of the annotations, with the Secrets and regular expressions that they bring in.
fn annotation_bytes(ingress: &Ingress) -> usize {
    let text_bytes: usize =
        ingress.annotations().iter().map(|(key, value)| ANNOTATION_BYTES + key.len() + 2 * value.len()).sum();
    let secrets = SECRET_ANNOTATIONS.into_iter().filter_map(|name| nginx_annotation(ingress, name)).count();

    // Equal expressions are compiled once.
    let mut patterns: HashSet<_> =
        REGEX_ANNOTATIONS.into_iter().filter_map(|name| nginx_annotation(ingress, name)).collect();
    if uses_regex(ingress) {
        let inexact = ingress_paths(ingress).filter(|path| path.path_type != "Exact");
        patterns.extend(inexact.filter_map(|path| path.path.as_deref()));
    }
    let pattern_bytes = patterns.into_iter().map(regex_bytes).fold(0, usize::saturating_add);

    pattern_bytes.saturating_add(text_bytes + secrets * SECRET_BYTES)
}

/// Estimates a compiled regular expression. Compiling it to find out would be the very cost to avoid.
pub(crate) fn regex_bytes(pattern: &str) -> usize {
    // Each character counts as one state, and a repetition such as `{2,30}` copies the states that it applies to.
    let mut states = pattern.len();
    for (index, _) in pattern.match_indices('{') {
        let count = repetition_count(&pattern[index + 1..]);

        // A repeated group may contain everything so far.
        states = if pattern[..index].ends_with([')', '}']) {
            states.saturating_mul(count.max(1))
        } else {
            states.saturating_add(count)
        };
    }
    states.saturating_mul(REGEX_STATE_BYTES).saturating_add(MIN_REGEX_BYTES).min(MAX_REGEX_BYTES)
}

/// Returns the largest bound of a repetition, given the text after its `{`. Returns 1 if there is none.
fn repetition_count(text: &str) -> usize {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(text.len());
    text[..end].split(',').filter_map(|bound| bound.parse::<usize>().ok()).max().unwrap_or(1)
}

/// Whether the paths of an Ingress are regular expressions, which `rewrite-target` implies.
pub(super) fn uses_regex(ingress: &Ingress) -> bool {
    nginx_annotation(ingress, "use-regex").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || nginx_annotation(ingress, "rewrite-target").is_some_and(|target| !target.is_empty())
}
