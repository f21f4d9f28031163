use http::{Method, StatusCode, Uri};

use super::stats::Page;
use crate::seam::ExecRequest;

/// Where a request goes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Health,
    Logs(Place, Vec<(String, String)>),
    /// An empty command attaches.
    Exec(Place, ExecRequest),
    Forward(PodPlace, Vec<(String, String)>),
    Stats(Page),
    Pods,
    RunningPods,
    Configz,
    /// A path below the machine's log folder.
    SystemLogs(String),
    /// A local volume to create, with these parameters, or else to delete.
    Volume(String, Option<Vec<(String, String)>>),
}

/// What a client has to be allowed: this verb on one of these subresources of the Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) verb: &'static str,
    pub(super) subresources: &'static [&'static str],
}

/// A pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodPlace {
    pub(super) namespace: String,
    pub(super) pod: String,
}

/// A container of a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) container: String,
}

impl Route {
    pub(super) fn access(&self) -> Access {
        let (verb, subresources): (_, &[_]) = match self {
            // Whoever may only read must not get a shell by asking for a WebSocket.
            Self::Exec(..) | Self::Forward(..) => ("create", &["proxy"]),
            Self::Logs(..) => ("get", &["proxy"]),
            Self::Health => ("get", &["healthz", "proxy"]),
            Self::Stats(Page::Summary(_)) => ("get", &["stats"]),
            Self::Stats(_) => ("get", &["metrics"]),
            Self::Pods | Self::RunningPods => ("get", &["pods", "proxy"]),
            Self::Configz => ("get", &["configz", "proxy"]),
            Self::SystemLogs(_) => ("get", &["log"]),
            Self::Volume(_, Some(_)) => ("update", &["proxy"]),
            Self::Volume(_, None) => ("delete", &["proxy"]),
        };
        Access { verb, subresources }
    }

    pub(super) fn parse(method: &Method, uri: &Uri) -> Result<Self, StatusCode> {
        let parts: Vec<&str> = uri.path().trim_start_matches('/').split('/').collect();
        let parameters = parameters(uri.query().unwrap_or_default());
        match (parts.as_slice(), method) {
            (["healthz"], &Method::GET) => Ok(Self::Health),
            (["pods"] | ["pods", ""], &Method::GET) => Ok(Self::Pods),
            (["runningpods"] | ["runningpods", ""], &Method::GET) => Ok(Self::RunningPods),
            (["configz"], &Method::GET) => Ok(Self::Configz),
            (["logs", path @ ..], &Method::GET) => decoded(&path.join("/").replace('+', "%2B"))
                .map(Self::SystemLogs)
                .ok_or(StatusCode::NOT_FOUND),
            (["volumes", name @ ..], &Method::PUT | &Method::DELETE) => {
                names(name).map(|[name]| Self::Volume(name, (method == Method::PUT).then_some(parameters)))
            }
            (["containerLogs", place @ ..], &Method::GET) => Ok(Self::Logs(Place::parse(place)?, parameters)),
            (["exec", place @ ..], &Method::GET | &Method::POST) => {
                let place = Place::parse(place)?;
                let request = streams(&parameters);
                if request.command.is_empty() {
                    Err(StatusCode::BAD_REQUEST)
                } else {
                    Ok(Self::Exec(place, request))
                }
            }
            (["attach", place @ ..], &Method::GET | &Method::POST) => {
                let request = ExecRequest { command: Vec::new(), ..streams(&parameters) };
                Ok(Self::Exec(Place::parse(place)?, request))
            }
            (["portForward", place @ ..], &Method::GET | &Method::POST) => {
                Ok(Self::Forward(PodPlace::parse(place)?, parameters))
            }
            (["healthz" | "containerLogs" | "exec" | "attach" | "portForward", ..], _) => {
                Err(StatusCode::METHOD_NOT_ALLOWED)
            }
            (path, method) => match Page::parse(path, &parameters) {
                Some(page) if matches!(*method, Method::GET | Method::POST) => Ok(Self::Stats(page)),
                Some(_) => Err(StatusCode::METHOD_NOT_ALLOWED),
                None => Err(StatusCode::NOT_FOUND),
            },
        }
    }
}

/// Names are compared with labels, never made part of a path; what could not be a name is refused all the same.
fn names<const N: usize>(parts: &[&str]) -> Result<[String; N], StatusCode> {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.';
    let is_name = |part: &&str| !part.is_empty() && part.bytes().all(allowed);
    let parts = <[&str; N]>::try_from(parts).ok().filter(|parts| parts.iter().all(is_name));
    parts.map(|parts| parts.map(str::to_owned)).ok_or(StatusCode::NOT_FOUND)
}

impl Place {
    fn parse(parts: &[&str]) -> Result<Self, StatusCode> {
        names(parts).map(|[namespace, pod, container]| Self { namespace, pod, container })
    }
}

impl PodPlace {
    fn parse(parts: &[&str]) -> Result<Self, StatusCode> {
        names(parts).map(|[namespace, pod]| Self { namespace, pod })
    }
}

/// Both the kubelet's names of the streams (`input`) and the API server's (`stdin`) are understood.
fn streams(parameters: &[(String, String)]) -> ExecRequest {
    let has = |names: [&str; 2]| {
        parameters
            .iter()
            .any(|(name, value)| names.contains(&name.as_str()) && matches!(value.as_str(), "1" | "true"))
    };
    let tty = has(["tty", "tty"]);
    ExecRequest {
        command: parameters
            .iter()
            .filter(|(name, _)| name == "command")
            .map(|(_, value)| value.clone())
            .collect(),
        tty,
        stdin: has(["input", "stdin"]),
        stdout: has(["output", "stdout"]),
        // A terminal has one output.
        stderr: has(["error", "stderr"]) && !tty,
    }
}

fn parameters(query: &str) -> Vec<(String, String)> {
    query.split('&').filter(|pair| !pair.is_empty()).filter_map(parameter).collect()
}

fn parameter(pair: &str) -> Option<(String, String)> {
    let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
    Some((decoded(name)?, decoded(value)?))
}

/// Undoes percent-encoding; `None` if the result is not text.
fn decoded(text: &str) -> Option<String> {
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let Some((&first, after)) = rest.split_first() {
        rest = after;
        match first {
            b'+' => bytes.push(b' '),
            b'%' => {
                let (digits, after) = rest.split_at_checked(2)?;
                bytes.push(u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
                rest = after;
            }
            byte => bytes.push(byte),
        }
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &str, uri: &str) -> Result<Route, StatusCode> {
        Route::parse(&method.parse().unwrap(), &uri.parse().unwrap())
    }

    #[test]
    fn commands_and_streams_are_read() {
        let uri = "/exec/default/web/app?command=sh&command=-c&command=echo+a%20%26%26%20b&input=1&output=1&error=1&tty=1";
        let Ok(Route::Exec(place, request)) = parse("POST", uri) else { panic!("not an exec") };
        assert_eq!((place.pod.as_str(), place.container.as_str()), ("web", "app"));
        assert_eq!(request.command, ["sh", "-c", "echo a && b"]);
        assert!(request.tty && request.stdin && request.stdout && !request.stderr);
        let Ok(Route::Exec(_, request)) =
            parse("GET", "/attach/default/web/app?stdin=true&stderr=true&command=x")
        else {
            panic!("not an attach")
        };
        assert!(request.command.is_empty() && request.stdin && request.stderr && !request.stdout);
    }

    #[test]
    fn reading_never_allows_a_command() {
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
            let Access { verb, subresources } = parse("GET", uri).unwrap().access();
            assert_eq!(format!("{verb} {}", subresources.join(" ")), expected, "{uri}");
        }
    }

    #[test]
    fn what_is_not_there_is_refused() {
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
            ("GET", "/metrics/other", StatusCode::NOT_FOUND),
            ("PUT", "/stats/summary", StatusCode::METHOD_NOT_ALLOWED),
        ];
        for (method, uri, status) in cases {
            assert_eq!(parse(method, uri).err().unwrap_or(StatusCode::OK), status, "{method} {uri}");
        }
    }
}
