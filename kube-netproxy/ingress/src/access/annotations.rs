//! What the annotations of ingress controllers mean here.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::tuning::ANNOTATIONS as TUNING;

/// The prefix of ingress-nginx's annotations.
pub(crate) const NGINX: &str = "nginx.ingress.kubernetes.io/";

/// Those of ingress-nginx that a [`Guard`](super::Guard) reads.
const HONOURED: [&str; 13] = [
    "auth-url",
    "auth-method",
    "auth-signin",
    "auth-signin-redirect-param",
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

/// A part of the prefix of an ingress controller's annotations.
const CONTROLLERS: [&str; 22] = [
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

/// A part of the name of an annotation that decides who gets in, or that can: snippets, middlewares and plugins are any code.
const ACCESS: [&str; 49] = [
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
];

/// How names begin that only sound like these.
const HARMLESS: [&str; 6] =
    ["cors-", "limit-", "enable-global-auth", "auth-cache-", "auth-keepalive", "proxy-ssl-verify-depth"];

/// Whole prefixes of which every annotation is about access.
const ACCESS_PREFIXES: [&str; 3] = ["ingress.pomerium.io", "plugins.konghq.com", "configuration.konghq.com"];

/// What an annotation asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// It is no ingress controller's, or asks for nothing.
    Nothing,
    /// One of [`HONOURED`].
    Honoured,
    /// It is not about access, and the module `tuning` reads it.
    Tuning,
    /// Plain HTTP is redirected, for the hosts that `spec.tls` names.
    RedirectWithTls,
    /// Plain HTTP is redirected.
    Redirect,
    /// It restricts access in a way that is not implemented.
    Unsupported,
    /// It is about something else than access, and not implemented.
    Ignored,
}

pub(super) fn meaning(key: &str, value: &str) -> Meaning {
    let (key, value) = (key.to_ascii_lowercase(), value.trim().to_ascii_lowercase());
    // Traefik 1 had keys without a slash.
    let (prefix, name) = key.split_once('/').or_else(|| key.split_once('.')).unwrap_or(("", &key));
    let is_off = matches!(value.as_str(), "false" | "off");
    match (name, value.as_str()) {
        ("ingress.allow-http", _) if is_off => Meaning::Redirect,
        _ if !CONTROLLERS.iter().any(|part| prefix.contains(part)) => Meaning::Nothing,
        _ if key.strip_prefix(NGINX).is_some_and(|name| HONOURED.contains(&name)) => Meaning::Honoured,
        _ if key.strip_prefix(NGINX).is_some_and(|name| TUNING.contains(&name)) => Meaning::Tuning,
        ("ssl-redirect" | "force-ssl-redirect" | "redirect-to-https" | "router.tls", _) if is_off => {
            Meaning::Nothing
        }
        ("ssl-redirect", _) if !prefix.starts_with("alb.") => Meaning::RedirectWithTls,
        ("ssl-redirect" | "force-ssl-redirect" | "redirect-to-https" | "router.tls", _)
        | ("router.entrypoints", "websecure")
        | ("protocols", "https" | "grpcs")
        | ("force-https", "true" | "enabled") => Meaning::Redirect,
        ("router.entrypoints", ports) if ports.split(',').any(|port| port.trim() == "web") => {
            Meaning::Nothing
        }
        // An internal load balancer; a canary, which has the guards of another Ingress.
        ("scheme", "internal") | ("canary" | "use-private-ip", "true") => Meaning::Unsupported,
        _ if ACCESS_PREFIXES.contains(&prefix) => Meaning::Unsupported,
        _ if is_off || value.is_empty() || HARMLESS.iter().any(|start| name.starts_with(start)) => {
            Meaning::Ignored
        }
        _ if ACCESS.iter().any(|part| name.contains(part)) => Meaning::Unsupported,
        _ => Meaning::Ignored,
    }
}

/// An annotation that restricts access to an object of the Gateway API, where none is honoured.
pub(crate) fn restricting(metadata: &ObjectMeta) -> Option<&str> {
    let mut all = metadata.annotations.iter().flatten();
    let found =
        all.find(|(key, value)| matches!(meaning(key, value), Meaning::Honoured | Meaning::Unsupported));
    found.map(|(key, _)| key.as_str())
}
