//! Parses the `NAME`, `NAME:PORT` and `SCHEME:NAME:PORT` forms in a proxy URL.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The scheme, name and port of a proxy target.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProxyTarget<'t> {
    pub(super) tls: bool,
    pub(super) name: &'t str,
    /// A port number or name, if the URL has one.
    pub(super) port: Option<&'t str>,
}

impl<'t> ProxyTarget<'t> {
    /// Parses a proxy target. `resource` names its kind in the error message.
    pub(super) fn parse(id: &'t str, resource: &str) -> Result<Self> {
        let parts: Vec<&str> = id.split(':').collect();
        let target = match parts[..] {
            [name] | [name, ""] | ["" | "http", name, ""] => Some(Self { tls: false, name, port: None }),
            [name, port] | ["" | "http", name, port] => Some(Self { tls: false, name, port: Some(port) }),
            ["https", name, ""] => Some(Self { tls: true, name, port: None }),
            ["https", name, port] => Some(Self { tls: true, name, port: Some(port) }),
            _ => None,
        };

        match target {
            Some(target) if !target.name.is_empty() => Ok(target),
            _ => Err(Error::bad_request(format!("invalid {resource} request {id:?}"))),
        }
    }

    /// Returns the number of the port to dial: the URL's, or else `default`, or else the scheme's.
    pub(super) fn port_number(&self, default: Option<&str>) -> Result<u16> {
        let Some(port) = self.port.or(default) else {
            return Ok(if self.tls { HTTPS_PORT } else { HTTP_PORT });
        };
        match port.parse::<u16>() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(Error::Unavailable(format!("error trying to reach service: unknown port {port:?}"))),
        }
    }
}

/// Returns the first container port that a pod declares, in the form that it would have in a URL.
pub(super) fn first_port(pod: &Value) -> Option<String> {
    list(pod, "/spec/containers")
        .iter()
        .find_map(|container| container.at("/ports/0/containerPort")?.as_u64())
        .map(|port| port.to_string())
}

/// Resolves a Service port number to the port's name. A name is returned unchanged.
pub(super) fn port_name(service: &Value, port: &str) -> Result<String> {
    let Ok(number) = port.parse::<u64>() else { return Ok(port.to_owned()) };

    match list(service, "/spec/ports").iter().find(|port| port["port"].as_u64() == Some(number)) {
        Some(port) => Ok(text(port, "/name").to_owned()),
        None => {
            let service = meta(service, "name");
            Err(Error::Unavailable(format!("no service port {number} found for service {service:?}")))
        }
    }
}

/// A Service endpoint that refers to a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodEndpoint {
    pub(super) pod_name: String,
    pub(super) ip: String,
    pub(super) port: u16,
}

/// Returns the pod endpoints behind a named port.
pub(super) fn pod_endpoints(endpoints: &Value, port_name: &str) -> Vec<PodEndpoint> {
    let mut pods = Vec::new();
    for subset in list(endpoints, "/subsets") {
        let Some(port) = subset_port(subset, port_name) else { continue };
        for address in list(subset, "/addresses") {
            if text(address, "/targetRef/kind") == "Pod" {
                pods.push(PodEndpoint {
                    pod_name: text(address, "/targetRef/name").to_owned(),
                    ip: text(address, "/ip").to_owned(),
                    port,
                });
            }
        }
    }
    pods
}

/// Returns the number that a named port has in one subset of an Endpoints object.
fn subset_port(subset: &Value, name: &str) -> Option<u16> {
    let port = list(subset, "/ports").iter().find(|port| text(port, "/name") == name)?;
    u16::try_from(port["port"].as_u64()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn proxy_target_parses_scheme_name_and_port() {
        let target = |tls, name, port| ProxyTarget { tls, name, port };
        for (id, expected) in [
            ("a", target(false, "a", None)),
            ("a:http", target(false, "a", Some("http"))),
            ("https:a:8443", target(true, "a", Some("8443"))),
            ("https:a:", target(true, "a", None)),
            ("http:a:80", target(false, "a", Some("80"))),
        ] {
            assert_eq!(ProxyTarget::parse(id, "pod").unwrap(), expected, "{id}");
        }
        for id in ["", ":80", "ftp:a:1", "a:b:c:d"] {
            let error = ProxyTarget::parse(id, "pod").unwrap_err();
            assert_eq!(error.to_string(), format!("invalid pod request {id:?}"));
        }
        assert_eq!(target(true, "a", None).port_number(None).unwrap(), 443);
        assert_eq!(target(true, "a", None).port_number(Some("0")).unwrap_err().code(), 503);
    }

    #[test]
    fn service_proxy_resolves_port_name_to_pod_endpoints() {
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80, "name": "web"}, {"port": 81}]}});
        assert_eq!(port_name(&service, "80").unwrap(), "web");
        assert_eq!(port_name(&service, "81").unwrap(), "");
        assert_eq!(port_name(&service, "other").unwrap(), "other");
        let error = port_name(&service, "82").unwrap_err();
        assert_eq!(error.to_string(), "no service port 82 found for service \"s\"");
        let pod = |name: &str, ip: &str| json!({"ip": ip, "targetRef": {"kind": "Pod", "name": name}});
        let subset = json!({"addresses": [pod("p", "10.0.0.1"), {"ip": "10.0.0.2"}], "ports": [{"port": 8080, "name": "web"}]});
        let known = json!({"subsets": [subset]});
        assert_eq!(
            pod_endpoints(&known, "web"),
            [PodEndpoint { pod_name: "p".to_owned(), ip: "10.0.0.1".to_owned(), port: 8080 }]
        );
        assert!(pod_endpoints(&known, "").is_empty());
    }
}
