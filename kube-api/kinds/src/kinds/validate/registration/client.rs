//! Validates a webhook's `clientConfig`.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::{ErrorList, FieldPath, names, number, text};

pub(super) fn validate_client_config(errors: &mut ErrorList, config: &Value, path: &FieldPath<'_>) {
    match (config.get("url").and_then(Value::as_str), config.get("service")) {
        (Some(address), None) => validate_webhook_url(errors, address, &path.child("url")),
        (None, Some(service_ref)) => validate_webhook_service(errors, service_ref, &path.child("service")),
        _ => errors.add(FieldError::required(path, "exactly one of url or service is required")),
    }
}

fn validate_webhook_url(errors: &mut ErrorList, url: &str, path: &FieldPath<'_>) {
    const FORMAT_HINT: &str = "; desired format: https://host[/path]";

    // The URL is only split, because even one without a scheme or host gets an error for each wrong part.
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest.split_once("://").unwrap_or(("", ""));
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));

    if !scheme.eq_ignore_ascii_case("https") {
        errors.invalid(path, scheme, &format!("'https' is the only allowed URL scheme{FORMAT_HINT}"));
    }
    if host.is_empty() {
        errors.invalid(path, host, &format!("host must be specified{FORMAT_HINT}"));
    }
    if !user.is_empty() {
        errors.invalid(path, user, "user information is not permitted in the URL");
    }
    if !fragment.is_empty() {
        errors.invalid(path, fragment, "fragments are not permitted in the URL");
    }
    if !query.is_empty() {
        errors.invalid(path, query, "query parameters are not permitted in the URL");
    }
}

fn validate_webhook_service(errors: &mut ErrorList, service: &Value, path: &FieldPath<'_>) {
    errors.required(service, path, "name");
    errors.required(service, path, "namespace");
    let port = number(service, "port").unwrap_or_default();
    let messages = names::port_number(port);
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.add(FieldError::invalid(path.child("port"), port, detail));
    }
    let path = path.child("path");
    let url_path = text(service, "path");
    if matches!(url_path, "" | "/") {
        return;
    }
    let Some(segments) = url_path.strip_prefix('/') else {
        return errors.add(FieldError::invalid(path, url_path, "must start with a '/'"));
    };
    for (at, segment) in segments.trim_suffix('/').split('/').enumerate() {
        if segment.is_empty() {
            let detail = format!("segment[{at}] may not be empty");
            errors.add(FieldError::invalid(path, url_path, detail));
            continue;
        }
        for message in names::dns1123_subdomain(segment) {
            let detail = format!("segment[{at}]: {message}");
            errors.add(FieldError::invalid(path, url_path, detail));
        }
    }
}
