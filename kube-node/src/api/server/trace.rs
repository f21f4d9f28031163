//! The spans of requests to the kubelet's API.

use http::request::Parts;
use kube_shared_telemetry::trace::{Caller, Span, Tracer};

/// Starts the span of an authorized request, named after its route.
pub(super) fn start(tracer: &Tracer, request: &Parts) -> Span {
    let path = request.uri.path();
    let route = std::fmt::from_fn(|f| match path.trim_start_matches('/').split_once('/') {
        Some((first @ ("containerLogs" | "exec" | "attach" | "checkpoint"), _)) => {
            write!(f, "/{first}/{{podNamespace}}/{{podID}}/{{containerName}}")
        }
        Some(("portForward", _)) => f.write_str("/portForward/{podNamespace}/{podID}"),
        Some(("logs", _)) => f.write_str("/logs/{logpath:*}"),
        Some(("volumes", _)) => f.write_str("/volumes/{name}"),
        _ => f.write_str(path),
    });
    tracer.start_server(route, request, Caller::Trusted)
}
