//! Classifies the annotations of known ingress controllers.
//!
//! Ignoring an annotation that restricts access would expose the backends, so an Ingress with one that is not
//! implemented is not served. Such annotations are recognized by keywords in their names.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::reader::NGINX_PREFIX;
use crate::annotations::client_auth;
use crate::annotations::options::ANNOTATIONS as OPTIONS;

/// The ingress-nginx annotations that an [`IngressAccessRules`](crate::annotations::access::IngressAccessRules) implements.
const SUPPORTED_ACCESS: [&str; 14] = [
    "auth-url",
    "auth-method",
    "auth-signin",
    "auth-signin-redirect-param",
    "auth-request-redirect",
    "auth-response-headers",
    "auth-type",
    "auth-secret",
    "auth-secret-type",
    "auth-realm",
    "satisfy",
    "whitelist-source-range",
    "allowlist-source-range",
    "denylist-source-range",
];

/// The ingress-nginx annotations that ask for what the proxy does anyway, with the values for which that holds. An
/// empty list stands for any value.
const ALWAYS_SATISFIED: [(&str, &[&str]); 9] = [
    ("affinity-mode", &["persistent"]),
    ("proxy-buffer-size", &[]),
    ("proxy-buffering", &["on", "off"]),
    ("proxy-buffers-number", &[]),
    ("proxy-http-version", &["1.1"]),
    ("proxy-max-temp-file-size", &[]),
    ("proxy-request-buffering", &["off"]),
    ("service-upstream", &[]),
    // ingress-nginx itself has dropped this one.
    ("session-cookie-hash", &[]),
];

/// Substrings that identify the annotation prefix of an ingress controller.
const CONTROLLER_KEYWORDS: [&str; 22] = [
    "ingress",
    "nginx",
    "traefik",
    "haproxy",
    "konghq",
    "contour",
    "apisix",
    "skipper",
    "zalando.org",
    "higress",
    "ambassador",
    "gloo",
    "solo.io",
    "envoy",
    "caddy",
    "ngrok",
    "bunkerweb",
    "f5.com",
    "citrix",
    "tyk.io",
    "route.openshift.io",
    "networking.gke.io",
];

/// Substrings of annotation names that control access, or can: snippets, middlewares and plugins may run
/// arbitrary code.
const ACCESS_KEYWORDS: [&str; 66] = [
    "auth",
    "jwt",
    "oidc",
    "saml",
    "ldap",
    "api-key",
    "apikey",
    "satisfy",
    "allowed",
    "restrict",
    "whitelist",
    "white-list",
    "allowlist",
    "allow-list",
    "blacklist",
    "black-list",
    "blocklist",
    "block-",
    "deny",
    "source-range",
    "cidr",
    "acl",
    "access-control",
    "security-group",
    "mtls",
    "verify-client",
    "proxy-ssl-verify",
    "client-c",
    "clientcert",
    "tls.options",
    "passthrough",
    "snippet",
    "config-backend",
    "config-frontend",
    "middleware",
    "plugin",
    "policies",
    "filter",
    "predicate",
    "skipper-routes",
    "modsec",
    "owasp",
    "waf",
    "protect",
    "override",
    "methods",
    "headers.",
    "entrypoints",
    "entry-points",
    "conditions.",
    "enable-csrf",
    "ssl-profile",
    "sslprofile",
    "clientssl",
    "ca-secret",
    "server-ca",
    "secure-verify",
    "security-profile",
    "cr-backend",
    "cr-frontend",
    "responder",
    "traffic-policy",
    "modules",
    "match-header",
    "match-method",
    "match-query",
];

/// Prefixes of annotation names that match `ACCESS_KEYWORDS` but do not control access.
const NON_ACCESS_PREFIXES: [&str; 6] =
    ["cors-", "limit-", "enable-global-auth", "auth-cache-", "auth-keepalive", "proxy-ssl-verify-depth"];

/// Annotation prefixes under which every annotation controls access.
const ACCESS_PREFIXES: [&str; 3] = ["ingress.pomerium.io", "plugins.konghq.com", "configuration.konghq.com"];

/// The annotation prefixes of the controllers that also read access rules from a backend's Service.
const SERVICE_PREFIXES: [&str; 9] = [
    "alb.ingress.kubernetes.io",
    "beta.cloud.google.com",
    "cloud.google.com",
    "haproxy-ingress.github.io",
    "haproxy.com",
    "haproxy.org",
    "ingress.kubernetes.io",
    "konghq.com",
    "traefik.ingress.kubernetes.io",
];

/// The beginnings of those annotations' names. GKE's BackendConfig holds its identity-aware proxy and firewall.
const SERVICE_ACCESS: [&str; 14] = [
    "auth-",
    "oauth",
    "waf",
    "allowlist",
    "allow-list",
    "whitelist",
    "denylist",
    "deny-list",
    "blacklist",
    "route-acl",
    "backend-config",
    "config-backend",
    "plugins",
    "service.middlewares",
];

/// The classification of an Ingress annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnnotationCategory {
    /// An annotation that belongs to no ingress controller, or whose value changes nothing.
    Irrelevant,
    /// An implemented access annotation, one of [`SUPPORTED_ACCESS`] or [`client_auth::ANNOTATIONS`].
    SupportedAccess,
    /// An implemented annotation that is unrelated to access, one of [`OPTIONS`].
    ProxyOption,
    /// Redirects HTTP to HTTPS for the hosts listed in `spec.tls`.
    RedirectWithTls,
    /// Redirects HTTP to HTTPS for all hosts.
    Redirect,
    /// An annotation that restricts access in a way that is not implemented.
    UnsupportedAccess,
    /// An annotation that is unrelated to access and not implemented.
    Ignored,
}

pub(super) fn classify_annotation(key: &str, value: &str) -> AnnotationCategory {
    let key = key.to_ascii_lowercase();
    let value = value.trim().to_ascii_lowercase();
    // Traefik 1 used annotation keys without a slash.
    let (prefix, name) = key.split_once('/').or_else(|| key.split_once('.')).unwrap_or(("", &key));

    // These two have a prefix that names no controller.
    if name == "ingress.allow-http" && is_off(&value) {
        return AnnotationCategory::Redirect;
    }
    if name == "elb.acl-status" && value == "on" {
        return AnnotationCategory::UnsupportedAccess;
    }
    if !CONTROLLER_KEYWORDS.iter().any(|part| prefix.contains(part)) {
        return AnnotationCategory::Irrelevant;
    }

    if key.starts_with(NGINX_PREFIX)
        && let Some(category) = classify_implemented(name, &value)
    {
        return category;
    }
    if let Some(category) = classify_redirect(prefix, name, &value) {
        return category;
    }
    if restricts_access(prefix, name, &value) {
        return AnnotationCategory::UnsupportedAccess;
    }
    AnnotationCategory::Ignored
}

fn is_off(value: &str) -> bool {
    matches!(value, "false" | "off")
}

/// Classifies an annotation of ingress-nginx, if the proxy implements it.
fn classify_implemented(name: &str, value: &str) -> Option<AnnotationCategory> {
    if SUPPORTED_ACCESS.contains(&name) {
        return Some(AnnotationCategory::SupportedAccess);
    }
    if client_auth::ANNOTATIONS.contains(&name) {
        if client_auth::is_unset(value) {
            return Some(AnnotationCategory::Irrelevant);
        }
        return Some(AnnotationCategory::SupportedAccess);
    }
    // A canary inherits the access rules of another Ingress.
    if name == "canary" && value == "true" {
        return Some(AnnotationCategory::SupportedAccess);
    }
    if OPTIONS.contains(&name) {
        return Some(AnnotationCategory::ProxyOption);
    }
    if is_always_satisfied(name, value) {
        return Some(AnnotationCategory::Irrelevant);
    }
    None
}

/// Classifies an annotation of any controller, if it decides whether plain HTTP is served.
fn classify_redirect(prefix: &str, name: &str, value: &str) -> Option<AnnotationCategory> {
    let is_switch =
        matches!(name, "ssl-redirect" | "force-ssl-redirect" | "redirect-to-https" | "router.tls");
    if is_switch && is_off(value) {
        return Some(AnnotationCategory::Irrelevant);
    }
    // `ssl-redirect` covers only the hosts of `spec.tls`, except that ALB's covers all.
    if name == "ssl-redirect" && !prefix.starts_with("alb.") {
        return Some(AnnotationCategory::RedirectWithTls);
    }
    // GKE's FrontendConfig is where its redirect to HTTPS is turned on.
    if name == "v1beta1.frontendconfig" && !client_auth::is_unset(value) {
        return Some(AnnotationCategory::RedirectWithTls);
    }
    // Traefik's entry point `web` is plain HTTP, which is served anyway.
    if name == "router.entrypoints" && value.split(',').any(|entry_point| entry_point.trim() == "web") {
        return Some(AnnotationCategory::Irrelevant);
    }
    if is_switch || is_https_only(name, value) {
        return Some(AnnotationCategory::Redirect);
    }
    None
}

/// Whether an annotation that the proxy does not implement may restrict access.
fn restricts_access(prefix: &str, name: &str, value: &str) -> bool {
    // An internal load balancer restricts access, and another controller's canary inherits unknown access rules.
    let restricts_by_value = matches!(
        (name, value),
        ("scheme" | "frontend-nlb-scheme", "internal")
            | ("address-type", "intranet")
            | ("bindings", "internal" | "kubernetes")
            | ("termination", "passthrough")
            | ("canary" | "internal" | "internal-route" | "use-private-ip", "true")
    );
    if restricts_by_value || ACCESS_PREFIXES.contains(&prefix) {
        return true;
    }

    if is_off(value) || value.is_empty() || NON_ACCESS_PREFIXES.iter().any(|start| name.starts_with(start)) {
        return false;
    }
    ACCESS_KEYWORDS.iter().any(|part| name.contains(part))
}

/// Whether another controller serves an Ingress with this annotation over HTTPS only.
fn is_https_only(name: &str, value: &str) -> bool {
    match name {
        "allow-http" => value == "false",
        "force-https" => matches!(value, "true" | "enabled"),
        "router.entrypoints" => value == "websecure",
        "http-to-https" | "ssl-temporary-redirect" => value == "true",
        "insecure-termination" => matches!(value, "redirect" | "disallow"),
        "redirect-entry-point" | "router.tls.certresolver" => !client_auth::is_unset(value),
        "listen-ports" => value.contains("\"https\"") && !value.contains("\"http\""),
        "protocols" => value.split(',').all(|protocol| matches!(protocol.trim(), "https" | "grpcs")),
        _ => false,
    }
}

fn is_always_satisfied(name: &str, value: &str) -> bool {
    ALWAYS_SATISFIED
        .iter()
        .any(|(known, values)| *known == name && (values.is_empty() || values.contains(&value)))
}

/// Returns the first access-restricting annotation of a Gateway API object, where such annotations are not
/// supported.
pub(crate) fn find_access_annotation(metadata: &ObjectMeta) -> Option<&str> {
    access_annotations(metadata).next()
}

/// Returns the keys of an object's access-restricting annotations, supported or not.
pub(crate) fn access_annotations(metadata: &ObjectMeta) -> impl Iterator<Item = &str> {
    let found = metadata.annotations.iter().flatten().filter(|(key, value)| {
        matches!(
            classify_annotation(key, value),
            AnnotationCategory::SupportedAccess | AnnotationCategory::UnsupportedAccess
        )
    });
    found.map(|(key, _)| key.as_str())
}

/// Returns the first annotation with which a Service asks an ingress controller to restrict access to it.
pub(crate) fn find_service_access_annotation(metadata: &ObjectMeta) -> Option<&str> {
    let (key, _) = metadata.annotations.iter().flatten().find(|(key, value)| {
        let (prefix, name) = key.split_once('/').unwrap_or_default();
        SERVICE_PREFIXES.contains(&prefix)
            && SERVICE_ACCESS.iter().any(|start| name.starts_with(start))
            && !matches!(value.trim().to_ascii_lowercase().as_str(), "" | "false" | "off" | "none")
    })?;
    Some(key.as_str())
}
