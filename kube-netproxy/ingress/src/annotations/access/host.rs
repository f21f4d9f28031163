//! The access annotations that protect all paths of a host, whichever Ingress or route they are in.

use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;

use super::rules::IngressAccessRules;
use crate::annotations::classify::{AnnotationCategory, classify_annotation};
use crate::annotations::client_auth::{ClientAuth, ClientCaLookup};
use crate::annotations::pattern::PathRegexCache;
use crate::annotations::reader::nginx_annotation;

/// The unsupported annotations that their controllers apply to a whole host. Traefik's `router.tls.options` is not
/// among them, since Traefik drops it unless all of the host's Ingresses have it.
const UNSUPPORTED: [&str; 4] =
    ["/server-snippet", "/server-snippets", "/ssl-passthrough", "/auth-tls-secret"];

/// The restriction that an Ingress puts on the other Ingresses and the routes of its hosts.
#[derive(Debug, Clone)]
pub(crate) struct HostRestriction {
    /// The name of the annotated Ingress.
    pub(crate) ingress: String,
    /// The key of the annotation.
    pub(crate) annotation: String,
    /// Whether this is `auth-tls-secret`, of which only one applies to a rule.
    pub(crate) is_certificate_check: bool,
    pub(crate) guard: Arc<IngressAccessRules>,
}

impl HostRestriction {
    /// Reads the restriction of an Ingress. Its problems are reported with its own access rules.
    pub(crate) fn from_annotations(
        ingress: &Ingress,
        find_ca: ClientCaLookup<'_>,
        patterns: &mut PathRegexCache,
    ) -> Option<Self> {
        if let Some(key) = unsupported_annotation(ingress) {
            return Some(Self {
                ingress: ingress.name_any(),
                annotation: key.to_owned(),
                is_certificate_check: false,
                guard: Arc::new(deny_all_rules(ingress)),
            });
        }
        if nginx_annotation(ingress, "auth-tls-secret").is_none_or(str::is_empty) {
            return None;
        }

        let guard = match ClientAuth::from_annotations(ingress, find_ca, patterns, &mut Vec::new()) {
            Ok(Some(auth)) if !auth.requests_certificate() => return None,
            Ok(Some(auth)) => IngressAccessRules { client_auth: Some(auth), ..host_wide_rules(ingress) },
            // The check that the Ingress asks for cannot be built, so the restriction fails closed.
            Ok(None) | Err(_) => deny_all_rules(ingress),
        };
        Some(Self {
            ingress: ingress.name_any(),
            annotation: "auth-tls-secret".to_owned(),
            is_certificate_check: true,
            guard: Arc::new(guard),
        })
    }
}

fn host_wide_rules(ingress: &Ingress) -> IngressAccessRules {
    IngressAccessRules {
        namespace: ingress.namespace().unwrap_or_default(),
        is_host_wide: true,
        ..IngressAccessRules::default()
    }
}

fn deny_all_rules(ingress: &Ingress) -> IngressAccessRules {
    IngressAccessRules { deny_all: true, ..host_wide_rules(ingress) }
}

/// Whether an Ingress has an annotation that can protect its whole hosts.
pub(crate) fn may_restrict_host(ingress: &Ingress) -> bool {
    unsupported_annotation(ingress).is_some()
        || nginx_annotation(ingress, "auth-tls-secret").is_some_and(|name| !name.is_empty())
}

fn unsupported_annotation(ingress: &Ingress) -> Option<&str> {
    let (key, _) = ingress.annotations().iter().find(|(key, value)| {
        let lower_case = key.to_ascii_lowercase();
        UNSUPPORTED.iter().any(|name| lower_case.ends_with(name))
            && classify_annotation(key, value) == AnnotationCategory::UnsupportedAccess
    })?;
    Some(key.as_str())
}
