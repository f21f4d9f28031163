//! Builds an Ingress's access rules from its annotations, and collects the problems to report as Events.

use std::sync::Arc;

use http::HeaderValue;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube_ctrl_informer::Key;

use super::external::ExternalAuth;
use super::rules::{BasicAuth, IngressAccessRules};
use super::users::{AuthSecretFormat, BasicAuthUsers};
use crate::annotations::classify::{AnnotationCategory, classify_annotation};
use crate::annotations::client_auth::{ClientAuth, ClientCaLookup};
use crate::annotations::pattern::PathRegexCache;
use crate::annotations::reader::{
    NGINX_PREFIX, invalid_annotation, nginx_annotation, parse_ranges, secret_reference,
};
use crate::backends::lookups::ServiceLookups;
use crate::forwarding::client_limiter::ClientLimiter;
use crate::protocol::host::host_key;
use crate::resources::events::WarningEvent;
use crate::resources::ingress_class::ingress_class;

/// Looks up the basic auth users in a Secret. Returns `None` if the Secret does not exist.
pub(crate) type BasicAuthUsersLookup<'l> = &'l dyn Fn(&Key, AuthSecretFormat) -> Option<Arc<BasicAuthUsers>>;

/// Lookup functions for the objects that an Ingress refers to.
pub(crate) struct IngressReferenceLookups<'l> {
    pub(crate) services: ServiceLookups<'l>,
    pub(crate) users: BasicAuthUsersLookup<'l>,
    pub(crate) client_ca: ClientCaLookup<'l>,
}

/// Builds the access rules of an Ingress from its annotations. Returns `None` if access is unrestricted.
pub(crate) fn build_guard(
    ingress: &Ingress,
    lookups: &IngressReferenceLookups<'_>,
    limiter: Option<Arc<ClientLimiter>>,
    patterns: &mut PathRegexCache,
    problems: &mut Vec<WarningEvent>,
) -> Option<Arc<IngressAccessRules>> {
    let ignored = keys_of_category(ingress, AnnotationCategory::Ignored);
    if !ignored.is_empty() {
        let message = format!("annotations that have no effect here: {}", ignored.join(", "));
        problems.push(WarningEvent::new("IgnoredAnnotation", message));
    }

    let mut guard = match parse_guard(ingress, lookups, patterns, problems) {
        Ok(guard) => guard,
        Err(cause) => {
            // Serving the Ingress without a restriction that it asks for would expose its backends.
            problems.push(WarningEvent::new(cause.reason, format!("not served: {}", cause.message)));
            IngressAccessRules { deny_all: true, ..IngressAccessRules::default() }
        }
    };
    guard.namespace = ingress.namespace().unwrap_or_default();
    guard.limiter = limiter;

    // Credentials must not travel over plain HTTP where HTTPS is available.
    guard.redirects_tls_hosts = guard.requires_auth() && !allows_http(ingress);
    if !keys_of_category(ingress, AnnotationCategory::Redirect).is_empty() {
        // The empty key matches every host.
        guard.https_only = vec![String::new()];
    } else if guard.redirects_tls_hosts
        || !keys_of_category(ingress, AnnotationCategory::RedirectWithTls).is_empty()
        || redirects_by_default(ingress)
    {
        guard.https_only = tls_hosts(ingress);
    }

    if guard.is_open() {
        return None;
    }
    Some(Arc::new(guard))
}

fn keys_of_category(ingress: &Ingress, category: AnnotationCategory) -> Vec<&str> {
    ingress
        .annotations()
        .iter()
        .filter(|(key, value)| classify_annotation(key, value) == category)
        .map(|(key, _)| key.as_str())
        .collect()
}

/// Whether the Ingress turns the redirect to HTTPS off, as one behind a proxy that terminates TLS may have to.
fn allows_http(ingress: &Ingress) -> bool {
    nginx_annotation(ingress, "ssl-redirect")
        .is_some_and(|value| value.eq_ignore_ascii_case("false") || value.eq_ignore_ascii_case("off"))
}

/// Whether TLS hosts redirect to HTTPS by default, as ingress-nginx does. Applies only to the class `nginx`.
fn redirects_by_default(ingress: &Ingress) -> bool {
    ingress_class(ingress) == Some("nginx") && nginx_annotation(ingress, "ssl-redirect").is_none()
}

/// Parses the annotations that restrict access. An error means that one of them cannot be enforced.
fn parse_guard(
    ingress: &Ingress,
    lookups: &IngressReferenceLookups<'_>,
    patterns: &mut PathRegexCache,
    problems: &mut Vec<WarningEvent>,
) -> Result<IngressAccessRules, WarningEvent> {
    let unsupported = keys_of_category(ingress, AnnotationCategory::UnsupportedAccess);
    if !unsupported.is_empty() {
        let message = format!("unsupported access annotations: {}", unsupported.join(", "));
        return Err(WarningEvent::new("UnsupportedAnnotation", message));
    }

    let mut guard = parse_access_annotations(ingress, lookups.users, problems)?;
    guard.external = ExternalAuth::from_annotations(ingress, &lookups.services, problems)?;
    if guard.external.is_some() && guard.basic.is_some() && guard.satisfy_any {
        return Err(invalid_annotation("satisfy", "any is not supported with both auth-url and auth-type"));
    }
    guard.client_auth = ClientAuth::from_annotations(ingress, lookups.client_ca, patterns, problems)?;
    Ok(guard)
}

/// Returns the key of the Ingress's `auth-secret`.
pub(crate) fn auth_secret(ingress: &Ingress) -> Option<Key> {
    secret_reference(ingress, "auth-secret")
}

fn parse_access_annotations(
    ingress: &Ingress,
    users: BasicAuthUsersLookup<'_>,
    problems: &mut Vec<WarningEvent>,
) -> Result<IngressAccessRules, WarningEvent> {
    let satisfy_any = match nginx_annotation(ingress, "satisfy") {
        None | Some("all") => false,
        Some("any") => true,
        Some(other) => {
            return Err(invalid_annotation("satisfy", format_args!("{other:?} is neither all nor any")));
        }
    };
    let allow = parse_source_ranges(ingress, "allowlist-source-range")?;
    let whitelist = parse_source_ranges(ingress, "whitelist-source-range")?;
    let deny = parse_source_ranges(ingress, "denylist-source-range")?.unwrap_or_default();

    // Charts leave both empty when no password is configured.
    let has_auth = ["auth-type", "auth-secret"]
        .iter()
        .any(|name| nginx_annotation(ingress, name).is_some_and(|value| !value.is_empty()));
    let basic = if has_auth { Some(parse_basic_auth(ingress, users, problems)?) } else { None };

    Ok(IngressAccessRules {
        allow: allow.or(whitelist),
        deny,
        basic,
        satisfy_any,
        ..IngressAccessRules::default()
    })
}

fn parse_source_ranges(ingress: &Ingress, name: &str) -> Result<Option<Vec<IpNet>>, WarningEvent> {
    let ranges = nginx_annotation(ingress, name).map(parse_ranges).transpose();
    ranges.map_err(|cause| invalid_annotation(name, cause))
}

fn parse_basic_auth(
    ingress: &Ingress,
    users: BasicAuthUsersLookup<'_>,
    problems: &mut Vec<WarningEvent>,
) -> Result<BasicAuth, WarningEvent> {
    if nginx_annotation(ingress, "auth-type") != Some("basic") {
        return Err(invalid_annotation("auth-type", "only basic is supported"));
    }
    let layout = match nginx_annotation(ingress, "auth-secret-type") {
        None | Some("auth-file") => AuthSecretFormat::File,
        Some("auth-map") => AuthSecretFormat::Map,
        Some(_) => return Err(invalid_annotation("auth-secret-type", "must be auth-file or auth-map")),
    };
    let key = auth_secret(ingress)
        .ok_or_else(|| invalid_annotation("auth-secret", "must name a Secret of this namespace"))?;

    let describe = |detail: &str| format!("{NGINX_PREFIX}auth-secret: Secret {key} {detail}");
    let Some(users) = users(&key, layout) else {
        return Err(WarningEvent::new("SecretNotFound", describe("not found")));
    };
    if let Some(error) = &users.decode_error {
        let detail = format!("has an unreadable file under the key auth: {error}");
        return Err(WarningEvent::new("InvalidSecret", describe(&detail)));
    }
    if users.is_empty() {
        let detail = "has no user with a supported hash (an auth-file is under the key auth)";
        return Err(WarningEvent::new("InvalidSecret", describe(detail)));
    }
    if users.unusable > 0 {
        let detail = format!("has {} entries with an unsupported hash, which are locked out", users.unusable);
        problems.push(WarningEvent::new("InvalidSecret", describe(&detail)));
    }

    // The realm becomes a quoted string.
    let realm = nginx_annotation(ingress, "auth-realm")
        .unwrap_or_default()
        .replace('\\', "\\\\")
        .replace('"', "\\\"");
    let challenge = HeaderValue::from_bytes(format!("Basic realm=\"{realm}\"").as_bytes());
    Ok(BasicAuth { challenge: challenge.map_err(|error| invalid_annotation("auth-realm", error))?, users })
}

/// Returns the hosts in `spec.tls`. An entry without hosts covers all hosts.
fn tls_hosts(ingress: &Ingress) -> Vec<String> {
    let entries = ingress.spec.as_ref().and_then(|spec| spec.tls.as_deref()).unwrap_or_default();
    let mut keys = Vec::new();
    for entry in entries {
        match entry.hosts.as_deref() {
            None | Some([]) => keys.push(String::new()),
            Some(hosts) => keys.extend(hosts.iter().map(|host| host_key(host))),
        }
    }
    keys
}
