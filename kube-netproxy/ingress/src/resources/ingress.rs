//! Accessors for the optional fields of an Ingress, which treat an absent field as an empty one.

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressRule, IngressTLS};

pub(crate) fn ingress_namespace(ingress: &Ingress) -> &str {
    ingress.metadata.namespace.as_deref().unwrap_or_default()
}

pub(crate) fn ingress_rules(ingress: &Ingress) -> &[IngressRule] {
    ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default()
}

/// Returns the paths of all of an Ingress's rules.
pub(crate) fn ingress_paths(ingress: &Ingress) -> impl Iterator<Item = &HTTPIngressPath> {
    ingress_rules(ingress).iter().flat_map(rule_paths)
}

/// Returns the hosts of an Ingress's rules, leaving out the rules without one.
pub(crate) fn named_hosts(ingress: &Ingress) -> impl Iterator<Item = &str> {
    ingress_rules(ingress).iter().map(rule_host).filter(|host| !host.is_empty())
}

pub(crate) fn default_backend(ingress: &Ingress) -> Option<&IngressBackend> {
    ingress.spec.as_ref()?.default_backend.as_ref()
}

pub(crate) fn tls_entries(ingress: &Ingress) -> &[IngressTLS] {
    ingress.spec.as_ref().and_then(|spec| spec.tls.as_deref()).unwrap_or_default()
}

/// Returns the hosts that a `spec.tls` entry lists. An entry without any applies to the hosts of all rules.
pub(crate) fn tls_hosts(tls: &IngressTLS) -> &[String] {
    tls.hosts.as_deref().unwrap_or_default()
}

/// Returns a rule's host, which is empty if the rule applies to all hosts.
pub(crate) fn rule_host(rule: &IngressRule) -> &str {
    rule.host.as_deref().unwrap_or_default()
}

pub(crate) fn rule_paths(rule: &IngressRule) -> &[HTTPIngressPath] {
    rule.http.as_ref().map_or_default(|http| http.paths.as_slice())
}

/// Returns the path to match, which is `/` if it is absent or empty.
pub(crate) fn path_or_root(http_path: &HTTPIngressPath) -> &str {
    http_path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/")
}
