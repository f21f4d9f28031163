//! Parses a request's method and URL into an endpoint, and says which permission that endpoint needs.

use http::{Method, StatusCode, Uri};
use kube_api_values::url;
use kube_shared_telemetry::zpages::ZPage;

use super::stats::StatsEndpoint;
use super::trash::TrashRequest;
use super::volumes::VolumeRequest;
use crate::seam::ExecRequest;

/// The kubelet API endpoint that a request addresses, with its parsed arguments.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KubeletRoute {
    Health,
    MachineHealth,
    Logs(ContainerPathParams, Vec<(String, String)>),
    /// An exec request, or an attach request if the command is empty.
    Exec(ContainerPathParams, ExecRequest),
    PortForward(PodPathParams, Vec<(String, String)>),
    Checkpoint(ContainerPathParams, Vec<(String, String)>),
    Stats(StatsEndpoint),
    Pods,
    RunningPods,
    Configz,
    ZPage(ZPage),
    /// A path under the node's system log directory, and the parameters of a log query.
    SystemLogs(String, Vec<(String, String)>),
    /// A local volume's name, and what to do with it.
    Volume(String, VolumeRequest),
    Trash(TrashRequest),
}

/// The permission that a request needs: `verb` on any one of these Node subresources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequiredNodePermission {
    pub(super) verb: &'static str,
    pub(super) subresources: &'static [&'static str],
}

/// The namespace and name of a pod, from the request path.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodPathParams {
    pub(super) namespace: String,
    pub(super) pod: String,
}

/// The namespace, pod and name of a container, from the request path.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ContainerPathParams {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) container: String,
}

impl KubeletRoute {
    pub(super) fn access(&self) -> RequiredNodePermission {
        let (verb, subresources): (_, &[_]) = match self {
            // Require `create` even for a WebSocket GET, so that read-only access never grants a shell.
            Self::Exec(..) | Self::PortForward(..) => ("create", &["proxy"]),
            Self::Checkpoint(..) => ("create", &["checkpoint"]),
            Self::Logs(..) => ("get", &["proxy"]),
            Self::Health | Self::MachineHealth => ("get", &["healthz", "proxy"]),
            Self::Stats(StatsEndpoint::Summary(_)) => ("get", &["stats"]),
            Self::Stats(_) => ("get", &["metrics"]),
            Self::Pods | Self::RunningPods => ("get", &["pods", "proxy"]),
            Self::Configz => ("get", &["configz", "proxy"]),
            Self::ZPage(ZPage::Flagz) => ("get", &["configz"]),
            Self::ZPage(ZPage::Statusz) => ("get", &["statusz"]),
            Self::SystemLogs(..) => ("get", &["log"]),
            Self::Volume(_, VolumeRequest::Inspect(_) | VolumeRequest::Resolve(_)) => ("get", &["proxy"]),
            Self::Volume(_, VolumeRequest::Create(_)) => ("update", &["proxy"]),
            Self::Volume(_, VolumeRequest::Delete(_)) => ("delete", &["proxy"]),
            Self::Trash(TrashRequest::List) => ("get", &["proxy"]),
            Self::Trash(TrashRequest::Restore(_)) => ("create", &["proxy"]),
            Self::Trash(TrashRequest::Purge(_)) => ("delete", &["proxy"]),
        };
        RequiredNodePermission { verb, subresources }
    }

    pub(super) fn parse(method: &Method, uri: &Uri) -> Result<Self, StatusCode> {
        let parts: Vec<&str> = uri.path().trim_start_matches('/').split('/').collect();
        let parameters = parse_query(uri.query().unwrap_or_default());
        match (parts.as_slice(), method) {
            (["healthz"], &Method::GET) => Ok(Self::Health),
            (["healthz", "machine"], &Method::GET) => Ok(Self::MachineHealth),
            (["pods"] | ["pods", ""], &Method::GET) => Ok(Self::Pods),
            (["runningpods"] | ["runningpods", ""], &Method::GET) => Ok(Self::RunningPods),
            (["configz"], &Method::GET) => Ok(Self::Configz),
            (["statusz"], &Method::GET) => Ok(Self::ZPage(ZPage::Statusz)),
            (["flagz"], &Method::GET) => Ok(Self::ZPage(ZPage::Flagz)),
            (["logs", path @ ..], &Method::GET) => {
                let path = url::path_unescape(&path.join("/")).ok_or(StatusCode::NOT_FOUND)?;
                Ok(Self::SystemLogs(path, parameters))
            }
            (["volumes", name @ ..], &Method::GET | &Method::PUT | &Method::DELETE) => {
                parse_names(name).map(|[name]| Self::Volume(name, VolumeRequest::new(method, parameters)))
            }
            (["trash"], &Method::GET) => Ok(Self::Trash(TrashRequest::List)),
            (["trash", name @ .., "restore"], &Method::POST) => {
                parse_names(name).map(|[name]| Self::Trash(TrashRequest::Restore(name)))
            }
            (["trash", name @ ..], &Method::DELETE) => {
                parse_names(name).map(|[name]| Self::Trash(TrashRequest::Purge(name)))
            }
            (["containerLogs", target @ ..], &Method::GET) => {
                Ok(Self::Logs(ContainerPathParams::parse(target)?, parameters))
            }
            (["exec", target @ ..], &Method::GET | &Method::POST) => {
                let target = ContainerPathParams::parse(target)?;
                let request = parse_exec_request(&parameters);
                if request.command.is_empty() {
                    Err(StatusCode::BAD_REQUEST)
                } else {
                    Ok(Self::Exec(target, request))
                }
            }
            (["attach", target @ ..], &Method::GET | &Method::POST) => {
                let request = ExecRequest { command: Vec::new(), ..parse_exec_request(&parameters) };
                Ok(Self::Exec(ContainerPathParams::parse(target)?, request))
            }
            (["portForward", target @ ..], &Method::GET | &Method::POST) => {
                Ok(Self::PortForward(PodPathParams::parse(target)?, parameters))
            }
            (["checkpoint", target @ ..], &Method::POST) => {
                Ok(Self::Checkpoint(ContainerPathParams::parse(target)?, parameters))
            }
            (["healthz" | "checkpoint" | "containerLogs" | "exec" | "attach" | "portForward", ..], _) => {
                Err(StatusCode::METHOD_NOT_ALLOWED)
            }
            (path, method) => match StatsEndpoint::parse(path, &parameters) {
                Some(page) if matches!(*method, Method::GET | Method::HEAD | Method::POST) => {
                    Ok(Self::Stats(page))
                }
                Some(_) => Err(StatusCode::METHOD_NOT_ALLOWED),
                None => Err(StatusCode::NOT_FOUND),
            },
        }
    }
}

/// Validates path segments as object names. They are only compared with labels and never used in a file path,
/// but invalid names are rejected anyway.
fn parse_names<const N: usize>(parts: &[&str]) -> Result<[String; N], StatusCode> {
    match <[&str; N]>::try_from(parts) {
        Ok(names) if names.into_iter().all(is_name) => Ok(names.map(str::to_owned)),
        _ => Err(StatusCode::NOT_FOUND),
    }
}

fn is_name(segment: &str) -> bool {
    !segment.is_empty() && segment.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

impl ContainerPathParams {
    fn parse(parts: &[&str]) -> Result<Self, StatusCode> {
        parse_names(parts).map(|[namespace, pod, container]| Self { namespace, pod, container })
    }
}

impl PodPathParams {
    fn parse(parts: &[&str]) -> Result<Self, StatusCode> {
        parse_names(parts).map(|[namespace, pod]| Self { namespace, pod })
    }
}

/// Parses the exec query parameters. Accepts both the kubelet's stream names (`input`) and the API server's
/// (`stdin`).
fn parse_exec_request(parameters: &[(String, String)]) -> ExecRequest {
    let mut request = ExecRequest::default();
    for (name, value) in parameters {
        let is_true = matches!(value.as_str(), "1" | "true");
        match name.as_str() {
            "command" => request.command.push(value.clone()),
            "tty" if is_true => request.tty = true,
            "input" | "stdin" if is_true => request.stdin = true,
            "output" | "stdout" if is_true => request.stdout = true,
            "error" | "stderr" if is_true => request.stderr = true,
            _ => {}
        }
    }

    // A TTY merges stderr into stdout.
    if request.tty {
        request.stderr = false;
    }
    request
}

fn parse_query(query: &str) -> Vec<(String, String)> {
    query.split('&').filter(|pair| !pair.is_empty()).filter_map(parse_query_pair).collect()
}

fn parse_query_pair(pair: &str) -> Option<(String, String)> {
    let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
    Some((url::query_unescape(name)?, url::query_unescape(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &str, uri: &str) -> Result<KubeletRoute, StatusCode> {
        KubeletRoute::parse(&method.parse().unwrap(), &uri.parse().unwrap())
    }

    #[test]
    fn exec_route_parses_command_and_streams() {
        let uri = "/exec/default/web/app?command=sh&command=-c&command=echo+a%20%26%26%20b&input=1&output=1&error=1&tty=1";
        let Ok(KubeletRoute::Exec(target, request)) = parse("POST", uri) else { panic!("not an exec") };
        assert_eq!((target.pod.as_str(), target.container.as_str()), ("web", "app"));
        assert_eq!(request.command, ["sh", "-c", "echo a && b"]);
        assert!(request.tty && request.stdin && request.stdout && !request.stderr);
        let Ok(KubeletRoute::Exec(_, request)) =
            parse("GET", "/attach/default/web/app?stdin=true&stderr=true&command=x")
        else {
            panic!("not an attach")
        };
        assert!(request.command.is_empty() && request.stdin && request.stderr && !request.stdout);
    }

    #[test]
    fn exec_and_port_forward_routes_require_create_verb() {
        for (uri, expected) in [
            ("/metrics/probes", "get metrics"),
            ("/stats/summary", "get stats"),
            ("/logs/pods/", "get log"),
            ("/pods", "get pods proxy"),
            ("/runningpods/", "get pods proxy"),
            ("/containerLogs/a/b/c", "get proxy"),
            ("/exec/a/b/c?command=x", "create proxy"),
            ("/portForward/a/b", "create proxy"),
        ] {
            let RequiredNodePermission { verb, subresources } = parse("GET", uri).unwrap().access();
            assert_eq!(format!("{verb} {}", subresources.join(" ")), expected, "{uri}");
        }
    }

    #[test]
    fn routes_reject_unknown_paths_and_methods() {
        let cases = [
            ("GET", "/", StatusCode::NOT_FOUND),
            ("GET", "/run/a/b/c?cmd=x", StatusCode::NOT_FOUND),
            ("GET", "/containerLogs/a/b", StatusCode::NOT_FOUND),
            ("GET", "/containerLogs/a/../c", StatusCode::OK),
            ("GET", "/containerLogs/a/%2e%2e/c", StatusCode::NOT_FOUND),
            ("GET", "/containerLogs/a/B/c", StatusCode::NOT_FOUND),
            ("GET", "/exec/a/b/c", StatusCode::BAD_REQUEST),
            ("DELETE", "/exec/a/b/c?command=x", StatusCode::METHOD_NOT_ALLOWED),
            ("POST", "/portForward/a/b", StatusCode::OK),
            ("POST", "/portForward/a/b/c", StatusCode::NOT_FOUND),
            ("PUT", "/portForward/a/b", StatusCode::METHOD_NOT_ALLOWED),
            ("GET", "/metrics/resource", StatusCode::OK),
            ("GET", "/checkpoint/a/b/c", StatusCode::METHOD_NOT_ALLOWED),
            ("GET", "/metrics/other", StatusCode::NOT_FOUND),
            ("PUT", "/stats/summary", StatusCode::METHOD_NOT_ALLOWED),
        ];
        for (method, uri, status) in cases {
            assert_eq!(parse(method, uri).err().unwrap_or(StatusCode::OK), status, "{method} {uri}");
        }
    }
}
