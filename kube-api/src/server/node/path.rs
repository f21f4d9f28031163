//! Maps pod subresource requests to kubelet API paths.

use kube_api_http::request::{QueryParams, RequestInfo};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::url;
use serde_json::Value;

/// Returns the kubelet path and query for a request.
pub(super) fn kubelet_path(info: &RequestInfo, pod: &Value, query: &QueryParams<'_>) -> Result<String> {
    let namespace = &info.namespace;
    let name = &info.name;
    if info.subresource == "portforward" {
        let ports = query.all("ports").collect::<Vec<_>>().join(",");
        let mut path = format!("/portForward/{namespace}/{name}");
        if !ports.is_empty() {
            path.push_str("?port=");
            path.extend(url::escape(&ports));
        }
        return Ok(path);
    }
    let container = resolve_container(pod, name, query.text("container"))?;
    match info.subresource.as_str() {
        "log" => with_log_options(format!("/containerLogs/{namespace}/{name}/{container}"), query),
        session => {
            let path = format!("/{session}/{namespace}/{name}/{container}");
            // The kubelet's parameter names differ from the API's.
            let mut path = path + "?";
            for (api_name, kubelet_name) in
                [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")]
            {
                if query.flag(api_name) {
                    path.push_str(&format!("{kubelet_name}=1&"));
                }
            }
            for command in query.all("command") {
                path.push_str("command=");
                path.extend(url::escape(command));
                path.push('&');
            }
            Ok(path.trim_end_matches(['&', '?']).to_owned())
        }
    }
}

pub(super) fn validate_options(info: &RequestInfo, query: &QueryParams<'_>) -> Result<()> {
    match info.subresource.as_str() {
        "log" => validate_log_options(&info.name, query),
        "portforward" => validate_ports(query),
        _ => Ok(()),
    }
}

fn validate_ports(query: &QueryParams<'_>) -> Result<()> {
    let mut ports = query.all("ports").flat_map(|list| list.split_terminator(','));
    let invalid = ports.find(|port| port.parse::<u16>().is_err());
    invalid.map_or(Ok(()), |port| Err(Error::bad_request(format!("invalid port {port:?}"))))
}

fn validate_log_options(pod: &str, query: &QueryParams<'_>) -> Result<()> {
    let mut errors = Vec::new();
    for (name, min, bound) in
        [("tailLines", 0, "or equal to 0"), ("limitBytes", 1, "0"), ("sinceSeconds", 1, "0")]
    {
        let invalid = query.number(name)?.filter(|number| *number < min);
        errors.extend(
            invalid.map(|number| FieldError::invalid(name, number, format!("must be greater than {bound}"))),
        );
    }

    if since_time(query)?.is_some() && query.number("sinceSeconds")?.is_some() {
        errors.push(FieldError::forbidden(
            "[]",
            "at most one of `sinceTime` or `sinceSeconds` may be specified",
        ));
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
    let Some(text) = query.get("sinceTime").filter(|text| !matches!(*text, "" | "null")) else {
        return Ok(None);
    };
    let time: jiff::Timestamp = text.parse().map_err(|_| {
        Error::bad_request(format!("parsing time {text:?}: sinceTime must be in RFC 3339 form"))
    })?;
    Ok(Some(format!("{time:.0}")))
}

/// Appends the log options in canonical form, since clients also write `True`.
fn with_log_options(mut path: String, query: &QueryParams<'_>) -> Result<String> {
    let mut separator = '?';
    let mut append = |name: &str, value: Option<String>| {
        let Some(value) = value else { return };
        path.push(std::mem::replace(&mut separator, '&'));
        path.extend([name, "="]);
        path.extend(url::escape(&value));
    };

    for name in ["follow", "previous", "timestamps"] {
        append(name, query.flag(name).then(|| "true".to_owned()));
    }
    for name in ["sinceSeconds", "tailLines", "limitBytes"] {
        append(name, query.number(name)?.map(|number| number.to_string()));
    }
    append("sinceTime", since_time(query)?);
    Ok(path)
}

/// Resolves the target container: the requested one, the annotated default, or the pod's only container.
fn resolve_container(pod: &Value, pod_name: &str, requested: &str) -> Result<String> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    let names_of = |list: &str| -> Vec<&str> {
        let containers = pod.at(&format!("/spec/{list}")).and_then(Value::as_array);
        containers.into_iter().flatten().filter_map(|c| c["name"].as_str()).collect()
    };
    if !requested.is_empty() {
        if lists.iter().any(|list| names_of(list).contains(&requested)) {
            return Ok(requested.to_owned());
        }
        return Err(Error::bad_request(format!("container {requested} is not valid for pod {pod_name}")));
    }
    let annotated = text(pod, "/metadata/annotations/kubectl.kubernetes.io~1default-container");
    let containers = names_of("containers");
    if containers.contains(&annotated) {
        return Ok(annotated.to_owned());
    }
    match containers.as_slice() {
        [only] => Ok((*only).to_owned()),
        _ => {
            let names = lists.map(names_of).concat().join(" ");
            Err(Error::bad_request(format!(
                "a container name must be specified for pod {pod_name}, choose one of: [{names}]"
            )))
        }
    }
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
