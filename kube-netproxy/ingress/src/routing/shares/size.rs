//! Estimates the memory of an Ingress's routes, without building them.

use std::collections::{HashMap, HashSet};

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressRule, IngressTLS};
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use crate::annotations::reader::nginx_annotation;
use crate::resources::service::ServiceWithSlices;
use crate::routing::ownership::SHARE_HOSTS_ANNOTATION;

/// The size of a host or a path.
const RULE_BYTES: usize = 512;
/// The size of an endpoint or port of a path's Service, and of an item in an annotation's list.
const ITEM_BYTES: usize = 32;
const ANNOTATION_BYTES: usize = 128;
/// The size of a Secret's watch, or of its parsed certificate.
const SECRET_BYTES: usize = 16 << 10;
/// The sizes of the smallest and the largest compiled regular expression with its caches, and of each of its states.
const MIN_REGEX_BYTES: usize = 12 << 10;
const MAX_REGEX_BYTES: usize = 512 << 10;
const REGEX_STATE_BYTES: usize = 128;

/// Remembers the size of each Service, since thousands of paths may name one.
pub(super) struct SizeEstimator<'i> {
    find: &'i dyn Fn(&str, &str) -> ServiceWithSlices,
    services: HashMap<(&'i str, &'i str), usize>,
}

impl<'i> SizeEstimator<'i> {
    pub(super) fn new(find: &'i dyn Fn(&str, &str) -> ServiceWithSlices) -> Self {
        Self { find, services: HashMap::new() }
    }

    pub(super) fn bytes(&mut self, ingress: &'i Ingress) -> usize {
        let parts = [
            rule_bytes(ingress),
            self.backend_bytes(ingress),
            name_bytes(ingress),
            annotation_bytes(ingress),
        ];
        parts.into_iter().fold(0, usize::saturating_add)
    }

    /// Each path has its own list of endpoints.
    fn backend_bytes(&mut self, ingress: &'i Ingress) -> usize {
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let fallback = nginx_annotation(ingress, "default-backend");
        let fallback = fallback.map_or(0, |name| self.service_bytes(namespace, name));

        let default = ingress.spec.iter().flat_map(|spec| &spec.default_backend);
        let backends = paths(ingress).map(|path| &path.backend).chain(default);
        let mut bytes = 0_usize;
        for service in backends.filter_map(|backend| backend.service.as_ref()) {
            bytes = bytes.saturating_add(self.service_bytes(namespace, &service.name) + fallback);
        }
        bytes
    }

    fn service_bytes(&mut self, namespace: &'i str, name: &'i str) -> usize {
        *self.services.entry((namespace, name)).or_insert_with(|| {
            let (service, slices) = (self.find)(namespace, name);
            let ports = service.as_ref().and_then(|service| service.spec.as_ref()?.ports.as_ref());
            let endpoints: usize = slices.iter().map(|slice| slice.endpoints.items().len()).sum();
            ITEM_BYTES * (endpoints + ports.map_or(0, Vec::len))
        })
    }
}

/// Returns the size of an Ingress's stand-in without its certificates.
pub(super) fn stand_in_bytes(ingress: &Ingress) -> usize {
    let listed = tls_entries(ingress).iter().map(|tls| tls.hosts.as_ref().map_or(0, Vec::len));
    let mut names: usize = listed.clone().sum();
    // The entries without hosts become one list of all hosts.
    if listed.into_iter().any(|count| count == 0) {
        names += rules(ingress).len();
    }
    rule_bytes(ingress).saturating_add(claim_bytes(ingress, names))
}

/// Takes the size of a stand-in's certificates from `free`. Returns the number of leading `spec.tls` entries that fit.
pub(super) fn pay_for_certificates(ingress: &Ingress, free: &mut usize) -> usize {
    let bytes_per_name = RULE_BYTES + guest_bytes(ingress);
    let mut secrets = HashSet::new();
    for (index, tls) in tls_entries(ingress).iter().enumerate() {
        let secret = if secrets.insert(&tls.secret_name) { SECRET_BYTES } else { 0 };
        let bytes = count_names(ingress, tls).saturating_mul(bytes_per_name).saturating_add(secret);
        let Some(rest) = free.checked_sub(bytes) else { return index };
        *free = rest;
    }
    tls_entries(ingress).len()
}

/// Returns the size of the hosts and paths alone.
fn rule_bytes(ingress: &Ingress) -> usize {
    let paths: usize =
        paths(ingress).map(|path| RULE_BYTES + path.path.as_ref().map_or(0, String::len)).sum();
    RULE_BYTES * (1 + rules(ingress).len()) + paths
}

/// Returns the size of the certificates and aliases, and of the namespaces that each host is shared with.
fn name_bytes(ingress: &Ingress) -> usize {
    let names = tls_entries(ingress).iter().map(|tls| count_names(ingress, tls)).sum();
    let secrets: HashSet<_> = tls_entries(ingress).iter().map(|tls| &tls.secret_name).collect();
    claim_bytes(ingress, names).saturating_add(secrets.len() * SECRET_BYTES)
}

/// Returns the size of the aliases, of `tls_names` hosts in `spec.tls`, and of the guests of all hosts.
fn claim_bytes(ingress: &Ingress, tls_names: usize) -> usize {
    let hosts = rules(ingress).len();
    let aliases = nginx_annotation(ingress, "server-alias").unwrap_or_default();
    let parts = [
        tls_names.saturating_mul(RULE_BYTES),
        aliases.len(),
        aliases.split_terminator([',', ' ', '\n']).count().saturating_mul(RULE_BYTES + hosts),
        guest_bytes(ingress).saturating_mul(hosts + tls_names),
    ];
    parts.into_iter().fold(0, usize::saturating_add)
}

fn guest_bytes(ingress: &Ingress) -> usize {
    let guests = ingress.annotations().get(SHARE_HOSTS_ANNOTATION);
    guests.map_or(0, |list| list.len() + ITEM_BYTES * list.split(',').count())
}

/// Counts the hosts of a `spec.tls` entry. One without hosts applies to all.
fn count_names(ingress: &Ingress, tls: &IngressTLS) -> usize {
    tls.hosts.as_ref().filter(|own| !own.is_empty()).map_or(rules(ingress).len().max(1), Vec::len)
}

/// Returns the size of the annotations, with the Secrets and regular expressions that they bring in.
fn annotation_bytes(ingress: &Ingress) -> usize {
    let annotations = ingress.annotations().iter();
    let text: usize = annotations.map(|(key, value)| ANNOTATION_BYTES + key.len() + 2 * value.len()).sum();
    let annotation = |name| nginx_annotation(ingress, name);
    let secrets = ["auth-secret", "auth-tls-secret"].into_iter().filter_map(annotation).count();

    let mut patterns: HashSet<_> =
        ["canary-by-header-pattern", "auth-tls-match-cn"].into_iter().filter_map(annotation).collect();
    if uses_regex(ingress) {
        let inexact = paths(ingress).filter(|path| path.path_type != "Exact");
        patterns.extend(inexact.filter_map(|path| path.path.as_deref()));
    }
    patterns.into_iter().map(regex_bytes).fold(text + secrets * SECRET_BYTES, usize::saturating_add)
}

/// Estimates a compiled regular expression. Compiling it to find out would be the very cost to avoid.
pub(crate) fn regex_bytes(pattern: &str) -> usize {
    let mut states = pattern.len();
    for (index, _) in pattern.match_indices('{') {
        let rest = &pattern[index + 1..];
        let bounds = &rest[..rest.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(rest.len())];
        let count = bounds.split(',').filter_map(|bound| bound.parse::<usize>().ok()).max().unwrap_or(1);
        // A repeated group may contain everything so far.
        states = if pattern[..index].ends_with([')', '}']) {
            states.saturating_mul(count.max(1))
        } else {
            states.saturating_add(count)
        };
    }
    states.saturating_mul(REGEX_STATE_BYTES).saturating_add(MIN_REGEX_BYTES).min(MAX_REGEX_BYTES)
}

pub(super) fn uses_regex(ingress: &Ingress) -> bool {
    nginx_annotation(ingress, "use-regex").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || nginx_annotation(ingress, "rewrite-target").is_some_and(|target| !target.is_empty())
}

fn tls_entries(ingress: &Ingress) -> &[IngressTLS] {
    ingress.spec.as_ref().and_then(|spec| spec.tls.as_deref()).unwrap_or_default()
}

fn rules(ingress: &Ingress) -> &[IngressRule] {
    ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default()
}

fn paths(ingress: &Ingress) -> impl Iterator<Item = &HTTPIngressPath> {
    rules(ingress).iter().filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths)
}
