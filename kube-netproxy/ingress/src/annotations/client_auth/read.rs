//! Reads the `auth-tls-*` annotations.

use std::sync::Arc;

use http::Uri;
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Key;

use super::ClientAuth;
use super::policy::VerifyMode;
use crate::annotations::pattern::{PathRegex, PathRegexCache};
use crate::annotations::reader::{NGINX_PREFIX, invalid_annotation, nginx_annotation, secret_reference};
use crate::protocol::client_ca::{ClientCa, ClientCaError};
use crate::resources::events::WarningEvent;

const SECRET: &str = "auth-tls-secret";
const VERIFY_CLIENT: &str = "auth-tls-verify-client";
const VERIFY_DEPTH: &str = "auth-tls-verify-depth";
const PASS_CERTIFICATE: &str = "auth-tls-pass-certificate-to-upstream";
const MATCH_CN: &str = "auth-tls-match-cn";
const ERROR_PAGE: &str = "auth-tls-error-page";
pub(crate) const ANNOTATIONS: [&str; 6] =
    [SECRET, VERIFY_CLIENT, VERIFY_DEPTH, PASS_CERTIFICATE, MATCH_CN, ERROR_PAGE];

/// Looks up the CA in a Secret. Returns `None` if the Secret does not exist.
pub(crate) type ClientCaLookup<'l> = &'l dyn Fn(&Key) -> Option<Result<Arc<ClientCa>, ClientCaError>>;

impl ClientAuth {
    pub(crate) fn from_annotations(
        ingress: &Ingress,
        find_ca: ClientCaLookup<'_>,
        patterns: &mut PathRegexCache,
        problems: &mut Vec<WarningEvent>,
    ) -> Result<Option<Self>, WarningEvent> {
        if value(ingress, SECRET).is_none() {
            return match ANNOTATIONS.into_iter().find(|name| is_set(ingress, name)) {
                Some(name) => Err(invalid_annotation(name, "needs auth-tls-secret")),
                None => Ok(None),
            };
        }

        let mut auth = Self {
            ca: parse_ca(ingress, find_ca)?,
            mode: parse_mode(ingress)?,
            depth: parse_depth(ingress)?,
            passes_certificate: parse_pass_certificate(ingress)?,
            subject_pattern: parse_subject_pattern(ingress, patterns)?,
            error_page: None,
        };
        // The same clients are refused without the page, so the Ingress is still served.
        match parse_error_page(ingress) {
            Ok(url) => auth.error_page = url,
            Err(problem) => problems.push(problem),
        }
        Ok(Some(auth))
    }
}

/// Returns the key of the Ingress's `auth-tls-secret`, unless it is in another namespace.
pub(crate) fn ca_secret(ingress: &Ingress) -> Option<Key> {
    secret_reference(ingress, SECRET)
}

/// Whether an annotation's value asks for nothing.
pub(crate) fn is_unset(value: &str) -> bool {
    ["", "false", "off"].iter().any(|unset| value.eq_ignore_ascii_case(unset))
}

/// Returns an annotation by which a canary may admit fewer clients than its main Ingress does.
pub(crate) fn differing_annotation(canary: &Ingress, main: &Ingress) -> Option<&'static str> {
    // With a Secret, the defaults of the other annotations count too.
    let has_secret = value(canary, SECRET).is_some();
    ANNOTATIONS.into_iter().find(|name| (has_secret || is_set(canary, name)) && differs(canary, main, name))
}

fn differs(canary: &Ingress, main: &Ingress, name: &str) -> bool {
    match name {
        SECRET => ca_secret(canary) != ca_secret(main),
        VERIFY_CLIENT => parse_mode(canary) != parse_mode(main),
        VERIFY_DEPTH => parse_depth(canary) != parse_depth(main),
        MATCH_CN => value(canary, name).is_some_and(|pattern| Some(pattern) != value(main, name)),
        _ => false,
    }
}

/// Charts leave an annotation empty when it is not configured.
fn value<'i>(ingress: &'i Ingress, name: &str) -> Option<&'i str> {
    nginx_annotation(ingress, name).filter(|value| !value.is_empty())
}

fn is_set(ingress: &Ingress, name: &str) -> bool {
    value(ingress, name).is_some_and(|value| !is_unset(value))
}

fn parse_ca(ingress: &Ingress, find_ca: ClientCaLookup<'_>) -> Result<Arc<ClientCa>, WarningEvent> {
    let key = ca_secret(ingress)
        .ok_or_else(|| invalid_annotation(SECRET, "must name a Secret of this namespace"))?;
    let secret = format!("{NGINX_PREFIX}{SECRET}: Secret {key}");

    match find_ca(&key) {
        Some(Ok(ca)) => Ok(ca),
        Some(Err(error)) => Err(WarningEvent::new("InvalidSecret", format!("{secret} {error}"))),
        None => Err(WarningEvent::new("SecretNotFound", format!("{secret} not found"))),
    }
}

fn parse_mode(ingress: &Ingress) -> Result<VerifyMode, WarningEvent> {
    match value(ingress, VERIFY_CLIENT) {
        // YAML turns an unquoted `on` into `true`, for which ingress-nginx falls back to its default.
        None | Some("on" | "true") => Ok(VerifyMode::On),
        Some("optional") => Ok(VerifyMode::Optional),
        Some("optional_no_ca") => Ok(VerifyMode::OptionalNoCa),
        Some("off") => Ok(VerifyMode::Off),
        Some(_) => Err(invalid_annotation(VERIFY_CLIENT, "must be on, optional, optional_no_ca or off")),
    }
}

/// As in ingress-nginx, 0 stands for the default.
fn parse_depth(ingress: &Ingress) -> Result<usize, WarningEvent> {
    let Some(text) = value(ingress, VERIFY_DEPTH) else { return Ok(1) };
    let depth: usize = text.parse().map_err(|_| invalid_annotation(VERIFY_DEPTH, "must be a number"))?;
    Ok(depth.max(1))
}

fn parse_pass_certificate(ingress: &Ingress) -> Result<bool, WarningEvent> {
    match value(ingress, PASS_CERTIFICATE).map(str::to_ascii_lowercase).as_deref() {
        Some("true" | "t" | "1") => Ok(true),
        None | Some("false" | "f" | "0") => Ok(false),
        Some(_) => Err(invalid_annotation(PASS_CERTIFICATE, "must be true or false")),
    }
}

fn parse_subject_pattern(
    ingress: &Ingress,
    patterns: &mut PathRegexCache,
) -> Result<Option<PathRegex>, WarningEvent> {
    let Some(source) = value(ingress, MATCH_CN) else { return Ok(None) };
    if !source.starts_with("CN=") {
        return Err(invalid_annotation(MATCH_CN, "must begin with CN="));
    }
    patterns.get_plain(source).map(Some).map_err(|error| invalid_annotation(MATCH_CN, error))
}

/// nginx serves a path by an internal redirect, which is not supported.
fn parse_error_page(ingress: &Ingress) -> Result<Option<String>, WarningEvent> {
    let Some(url) = value(ingress, ERROR_PAGE) else { return Ok(None) };
    match url.parse::<Uri>().as_ref().map(Uri::scheme_str) {
        Ok(Some("http" | "https")) => Ok(Some(url.to_owned())),
        _ => Err(invalid_annotation(ERROR_PAGE, "is ignored, since it is not an http or https URL")),
    }
}
