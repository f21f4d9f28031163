//! The plain HTTP endpoints: `/health`, `/livez`, `/readyz`, `/version` and `/metrics`.

use std::fmt::Write;

use bytes::Bytes;
use http_body_util::Full;
use tonic::body::Body;
use tonic::codegen::http;

use super::etcd_server::{EtcdServer, VERSION};
use crate::RangeRequest;
use crate::etcd::r#gen::etcdserverpb::AlarmType;

pub(super) type HttpResponse = http::Response<Body>;

const TEXT_PLAIN: &str = "text/plain; charset=utf-8";

/// A named health check of `/livez` or `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HealthCheck {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVEZ_CHECKS: [HealthCheck; 1] = [HealthCheck::SerializableRead];
const READYZ_CHECKS: [HealthCheck; 4] = [
    HealthCheck::DataCorruption,
    HealthCheck::SerializableRead,
    HealthCheck::LinearizableRead,
    HealthCheck::NonLearner,
];

/// The query parameters of the health endpoints.
#[derive(Debug, Default)]
struct HealthQueryParams {
    /// The names of checks or alarms to ignore.
    exclude: Vec<String>,
    serializable: bool,
    verbose: bool,
}

impl HealthQueryParams {
    fn from_uri(uri: &http::Uri) -> Self {
        let mut query = Self::default();
        for part in uri.query().unwrap_or_default().split('&') {
            match part.split_once('=').unwrap_or((part, "")) {
                ("exclude", name) => query.exclude.push(name.to_owned()),
                ("serializable", "true") => query.serializable = true,
                ("verbose", _) => query.verbose = true,
                _ => {}
            }
        }
        query
    }

    fn includes(&self, name: &str) -> bool {
        !self.exclude.iter().any(|excluded| excluded == name)
    }
}

/// Serves a GET request to a health, version or metrics endpoint.
pub(super) async fn serve_endpoint(server: &EtcdServer, uri: &http::Uri) -> HttpResponse {
    let query = HealthQueryParams::from_uri(uri);
    match uri.path() {
        "/health" => health(server, &query).await,
        "/version" => json(200, format!("{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"3.5.0\"}}")),
        "/metrics" => {
            respond(200, kube_shared_telemetry::prometheus::CONTENT_TYPE, server.render_metrics().await)
        }
        path => match checks_for_path(path) {
            Some(checks) => probe(server, &checks, &query).await,
            None => not_found(),
        },
    }
}

/// Returns the checks for `/livez` or `/readyz`, or the single check that a subpath names.
fn checks_for_path(path: &str) -> Option<Vec<HealthCheck>> {
    let (probe, one) =
        path.strip_prefix('/')?.split_once('/').map_or((path.get(1..)?, None), |(p, o)| (p, Some(o)));
    let all = match probe {
        "livez" => &LIVEZ_CHECKS[..],
        "readyz" => &READYZ_CHECKS,
        _ => return None,
    };
    let chosen: Vec<_> =
        all.iter().copied().filter(|check| one.is_none_or(|one| one == check.name())).collect();
    (!chosen.is_empty()).then_some(chosen)
}

pub(super) fn not_found() -> HttpResponse {
    plain(404, "404 page not found\n")
}

pub(super) fn plain(status: u16, text: &str) -> HttpResponse {
    respond(status, TEXT_PLAIN, text.into())
}

fn respond(status: u16, kind: &'static str, text: String) -> HttpResponse {
    let mut response = http::Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = http::StatusCode::from_u16(status).unwrap_or_default();
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    response
}

pub(super) fn json(status: u16, text: String) -> HttpResponse {
    respond(status, "application/json", text)
}

/// Checks that the local store responds and has not stopped accepting writes.
async fn check_local_store(server: &EtcdServer) -> Result<(), String> {
    match server.store.status().await {
        Ok(status) => status.failure.map_or(Ok(()), |failure| Err(failure.to_string())),
        Err(error) => Err(error.to_string()),
    }
}

/// Checks that a linearizable read succeeds, which requires a quorum.
async fn check_linearizable_read(server: &EtcdServer) -> Result<(), String> {
    check_local_store(server).await?;
    let any = RangeRequest::key("health").count_only();
    server.store.range(any).await.map(drop).map_err(|error| error.to_string())
}

/// Fails if an alarm of this type is active and not excluded.
async fn check_alarms(server: &EtcdServer, kind: AlarmType, query: &HealthQueryParams) -> Result<(), String> {
    let active = server.alarms.list(kind).await.map_err(|status| status.message().to_owned())?;
    let mut names = active.iter().map(|alarm| alarm.alarm().as_str_name());
    match names.find(|name| query.includes(name)) {
        Some(name) => Err(format!("ALARM {name}")),
        None => Ok(()),
    }
}

/// Serves `/health`. The kubelet probes kubeadm's etcd static pod with `/health?exclude=NOSPACE&serializable=true`.
async fn health(server: &EtcdServer, query: &HealthQueryParams) -> HttpResponse {
    let mut result = check_alarms(server, AlarmType::None, query).await;
    if result.is_ok() {
        let read = if query.serializable {
            check_local_store(server).await
        } else {
            check_linearizable_read(server).await
        };
        result = read.map_err(|reason| format!("RANGE ERROR:{}", reason.escape_default()));
    }
    let count = if result.is_ok() { &server.metrics.healthy } else { &server.metrics.unhealthy };
    count.add(1);
    match result {
        Ok(()) => json(200, "{\"health\":\"true\",\"reason\":\"\"}".into()),
        Err(reason) => json(503, format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}")),
    }
}

impl HealthCheck {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, server: &EtcdServer) -> Result<(), String> {
        match self {
            Self::DataCorruption => {
                check_alarms(server, AlarmType::Corrupt, &HealthQueryParams::default()).await
            }
            Self::SerializableRead => check_local_store(server).await,
            Self::LinearizableRead => check_linearizable_read(server).await,
            Self::NonLearner if server.group.raft_view(0).is_learner => {
                Err("learner member is not ready".into())
            }
            Self::NonLearner => Ok(()),
        }
    }
}

async fn probe(server: &EtcdServer, checks: &[HealthCheck], query: &HealthQueryParams) -> HttpResponse {
    let mut ok = true;
    let mut text = String::new();
    for check in checks.iter().filter(|check| query.includes(check.name())) {
        // Writing to a `String` cannot fail.
        let _ = match check.run(server).await {
            Ok(()) => writeln!(text, "[+]{} ok", check.name()),
            Err(reason) => {
                ok = false;
                writeln!(text, "[-]{} failed: {reason}", check.name())
            }
        };
    }
    if ok && !query.verbose {
        text.clear();
    }
    text.push_str(if ok { "ok\n" } else { "not ready\n" });
    respond(if ok { 200 } else { 503 }, TEXT_PLAIN, text)
}
