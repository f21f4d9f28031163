//! Where a webhook listens.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::{Errors, Path, names, number, text};

pub(super) fn client(errors: &mut Errors, config: &Value, path: &Path<'_>) {
    match (config.get("url").and_then(Value::as_str), config.get("service")) {
        (Some(address), None) => url(errors, address, &path.to("url")),
        (None, Some(of)) => service(errors, of, &path.to("service")),
        _ => errors.add(FieldError::required(path, "exactly one of url or service is required")),
    }
}

fn url(errors: &mut Errors, url: &str, path: &Path<'_>) {
    const FORM: &str = "; desired format: https://host[/path]";
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest.split_once("://").unwrap_or(("", ""));
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut refuse = |wrong: bool, value: &str, detail: String| {
        if wrong {
            errors.add(FieldError::invalid(path, value, detail));
        }
    };
    let is_https = scheme.eq_ignore_ascii_case("https");
    refuse(!is_https, scheme, format!("'https' is the only allowed URL scheme{FORM}"));
    refuse(host.is_empty(), host, format!("host must be specified{FORM}"));
    for (part, what) in
        [(user, "user information is"), (fragment, "fragments are"), (query, "query parameters are")]
    {
        refuse(!part.is_empty(), part, format!("{what} not permitted in the URL"));
    }
}

fn service(errors: &mut Errors, service: &Value, path: &Path<'_>) {
    errors.required(service, path, "name");
    errors.required(service, path, "namespace");
    let port = number(service, "port").unwrap_or_default();
    let complaints = names::port_number(port);
    if !complaints.is_empty() {
        let detail = format!("port is not valid: {}", complaints.join(", "));
        errors.add(FieldError::invalid(path.to("port"), port, detail));
    }
    let (path, given) = (path.to("path"), text(service, "path"));
    if matches!(given, "" | "/") {
        return;
    }
    let Some(steps) = given.strip_prefix('/') else {
        return errors.add(FieldError::invalid(path, given, "must start with a '/'"));
    };
    for (at, step) in steps.strip_suffix('/').unwrap_or(steps).split('/').enumerate() {
        if step.is_empty() {
            let detail = format!("segment[{at}] may not be empty");
            errors.add(FieldError::invalid(path, given, detail));
            continue;
        }
        for complaint in names::dns1123_subdomain(step) {
            let detail = format!("segment[{at}]: {complaint}");
            errors.add(FieldError::invalid(path, given, detail));
        }
    }
}
