//! Maps pod subresource requests to kubelet API paths.

use kube_api_http::request::{QueryParams, RequestInfo};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use kube_api_values::url::escape;
use serde_json::Value;

/// The stream options of exec and attach: each name in the API, and the kubelet's name for it.
const STREAM_OPTIONS: [(&str, &str); 4] =
    [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

/// The JSON pointers to a pod's lists of containers.
const CONTAINER_LISTS: [&str; 3] = ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"];

/// Returns the kubelet path and query for a request. Only known parameters are passed on.
pub(super) fn kubelet_path(info: &RequestInfo, pod: &Value, query: &QueryParams<'_>) -> Result<String> {
    let RequestInfo { namespace, name, subresource, .. } = info;

    // Ports belong to the whole pod, so no container is needed.
    if subresource == "portforward" {
        let mut url = KubeletUrl::new(format!("/portForward/{namespace}/{name}"));
        let ports = query.all("ports").collect::<Vec<_>>().join(",");
        if !ports.is_empty() {
            url.append("port", &ports);
        }
        return Ok(url.text);
    }

    let container = resolve_container(pod, name, query.text("container"))?;
    if subresource == "log" {
        let mut url = KubeletUrl::new(format!("/containerLogs/{namespace}/{name}/{container}"));
        append_log_options(&mut url, query)?;
        return Ok(url.text);
    }

    let mut url = KubeletUrl::new(format!("/{subresource}/{namespace}/{name}/{container}"));
    for (api_name, kubelet_name) in STREAM_OPTIONS {
        if query.flag(api_name) {
            url.append(kubelet_name, "1");
        }
    }
    for argument in query.all("command") {
        url.append("command", argument);
    }
    Ok(url.text)
}

/// A path with a growing query string.
struct KubeletUrl {
    text: String,
    /// The character that precedes the next parameter.
    separator: char,
}

impl KubeletUrl {
    fn new(path: String) -> Self {
        Self { text: path, separator: '?' }
    }

    fn append(&mut self, name: &str, value: &str) {
        self.text.push(self.separator);
        self.text.push_str(name);
        self.text.push('=');
        self.text.extend(escape(value));
        self.separator = '&';
    }
}

/// Appends the log options in canonical form, since clients also write `True`.
fn append_log_options(url: &mut KubeletUrl, query: &QueryParams<'_>) -> Result<()> {
    for name in ["follow", "previous", "timestamps"] {
        if query.flag(name) {
            url.append(name, "true");
        }
    }
    for name in ["sinceSeconds", "tailLines", "limitBytes"] {
        if let Some(number) = query.number(name)? {
            url.append(name, &number.to_string());
        }
    }
    if let Some(time) = since_time(query)? {
        url.append("sinceTime", &time);
    }
    Ok(())
}

/// Validates the query parameters of a log or port-forward request.
pub(super) fn validate_options(info: &RequestInfo, query: &QueryParams<'_>) -> Result<()> {
    match info.subresource.as_str() {
        "log" => validate_log_options(&info.name, query),
        "portforward" => validate_ports(query),
        _ => Ok(()),
    }
}

fn validate_ports(query: &QueryParams<'_>) -> Result<()> {
    for port in query.all("ports").flat_map(|ports| ports.split_terminator(',')) {
        if port.parse::<u16>().is_err() {
            return Err(Error::bad_request(format!("invalid port {port:?}")));
        }
    }
    Ok(())
}

fn validate_log_options(pod: &str, query: &QueryParams<'_>) -> Result<()> {
    let mut errors = Vec::new();
    if let Some(lines) = query.number("tailLines")?
        && lines < 0
    {
        errors.push(FieldError::invalid("tailLines", lines, "must be greater than or equal to 0"));
    }
    for name in ["limitBytes", "sinceSeconds"] {
        if let Some(number) = query.number(name)?
            && number < 1
        {
            errors.push(FieldError::invalid(name, number, "must be greater than 0"));
        }
    }

    if since_time(query)?.is_some() && query.number("sinceSeconds")?.is_some() {
        let detail = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        errors.push(FieldError::forbidden("[]", detail));
    }
    if !matches!(query.text("stream"), "" | "All") {
        errors.push(FieldError::forbidden("stream", "may not be specified"));
    }

    if errors.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid {
        kind: "PodLogOptions".to_owned(),
        group: String::new(),
        name: pod.to_owned(),
        errors,
    })
}

/// Returns the `sinceTime` parameter in whole seconds of UTC.
fn since_time(query: &QueryParams<'_>) -> Result<Option<String>> {
    let text = query.text("sinceTime");
    if matches!(text, "" | "null") {
        return Ok(None);
    }

    let Ok(time) = text.parse::<jiff::Timestamp>() else {
        return Err(Error::bad_request(format!("parsing time {text:?}: sinceTime must be in RFC 3339 form")));
    };
    Ok(Some(format!("{time:.0}")))
}

/// Resolves the target container: the requested one, the annotated default, or the pod's only container.
fn resolve_container<'a>(pod: &'a Value, pod_name: &str, requested: &'a str) -> Result<&'a str> {
    let all_names: Vec<&str> =
        CONTAINER_LISTS.into_iter().flat_map(|pointer| container_names(pod, pointer)).collect();
    if !requested.is_empty() {
        if !all_names.contains(&requested) {
            return Err(Error::bad_request(format!("container {requested} is not valid for pod {pod_name}")));
        }
        return Ok(requested);
    }

    // Only a regular container can be the default.
    let regular_names = container_names(pod, "/spec/containers");
    let annotated = text(pod, "/metadata/annotations/kubectl.kubernetes.io~1default-container");
    if regular_names.contains(&annotated) {
        return Ok(annotated);
    }
    if let [only] = regular_names[..] {
        return Ok(only);
    }

    let choices = all_names.join(" ");
    Err(Error::bad_request(format!(
        "a container name must be specified for pod {pod_name}, choose one of: [{choices}]"
    )))
}

fn container_names<'p>(pod: &'p Value, pointer: &str) -> Vec<&'p str> {
    list(pod, pointer).iter().filter_map(|container| container["name"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use http::Method;
    use serde_json::json;

    use super::*;

    #[test]
    fn kubelet_path_translates_query_parameters() {
        let pod = json!({"spec": {"containers": [{"name": "c"}]}});
        let cases = [
            ("portforward", "", "/portForward/n/p"),
            ("portforward", "ports=80%2C443&ports=8080", "/portForward/n/p?port=80%2C443%2C8080"),
            ("log", "follow=true&tailLines=5&other=x", "/containerLogs/n/p/c?follow=true&tailLines=5"),
            ("log", "timestamps=True&previous=False", "/containerLogs/n/p/c?timestamps=true"),
            ("attach", "stdin=true&tty=true", "/attach/n/p/c?input=1&tty=1"),
            ("exec", "command=a%20b&command=-c&stdout=1", "/exec/n/p/c?output=1&command=a%20b&command=-c"),
        ];
        for (part, query, expected) in cases {
            let info =
                RequestInfo::parse(&Method::GET, &format!("/api/v1/namespaces/n/pods/p/{part}"), query);
            let path = kubelet_path(&info.unwrap(), &pod, &QueryParams::parse(query));
            assert_eq!(path.unwrap(), expected, "{part} {query}");
        }
    }
}
