//! The plain HTTP endpoints: `/health`, `/livez`, `/readyz`, `/version` and `/metrics`.

use std::fmt::Write;

use bytes::Bytes;
use http_body_util::Full;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode};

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

/// The reason why a health check failed. Its text is part of the response body.
#[derive(Debug, thiserror::Error)]
enum HealthCheckError {
    #[error(transparent)]
    Store(#[from] crate::Error),
    /// The active alarms could not be read.
    #[error("{}", .0.message())]
    ListAlarms(tonic::Status),
    #[error("ALARM {}", .0.as_str_name())]
    Alarm(AlarmType),
    #[error("learner member is not ready")]
    Learner,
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
        "/version" => json(StatusCode::OK, format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#)),
        "/metrics" => {
            let page = server.render_metrics().await;
            respond(StatusCode::OK, kube_shared_telemetry::prometheus::CONTENT_TYPE, page)
        }
        path => match checks_for_path(path) {
            Some(checks) => probe(server, &checks, &query).await,
            None => not_found(),
        },
    }
}

/// Returns the checks for `/livez` or `/readyz`, or the single check that a subpath names.
fn checks_for_path(path: &str) -> Option<Vec<HealthCheck>> {
    let mut segments = path.strip_prefix('/')?.splitn(2, '/');
    let checks = match segments.next()? {
        "livez" => &LIVEZ_CHECKS[..],
        "readyz" => &READYZ_CHECKS,
        _ => return None,
    };

    let Some(name) = segments.next() else { return Some(checks.to_vec()) };
    let check = checks.iter().find(|check| check.name() == name)?;
    Some(vec![*check])
}

pub(super) fn not_found() -> HttpResponse {
    plain(StatusCode::NOT_FOUND, "404 page not found\n")
}

pub(super) fn plain(status: StatusCode, text: &str) -> HttpResponse {
    respond(status, TEXT_PLAIN, text.into())
}

fn respond(status: StatusCode, content_type: &'static str, text: String) -> HttpResponse {
    let mut response = http::Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    response
}

pub(super) fn json(status: StatusCode, text: String) -> HttpResponse {
    respond(status, "application/json", text)
}

/// Checks that the local store responds and has not stopped accepting writes.
async fn check_local_store(server: &EtcdServer) -> Result<(), HealthCheckError> {
    match server.store.status().await?.failure {
        Some(failure) => Err(failure.into()),
        None => Ok(()),
    }
}

/// Checks that a linearizable read succeeds, which requires a quorum.
async fn check_linearizable_read(server: &EtcdServer) -> Result<(), HealthCheckError> {
    check_local_store(server).await?;
    server.store.range(RangeRequest::key("health").count_only()).await?;
    Ok(())
}

/// Fails if an alarm of this type is active and not excluded.
async fn check_alarms(
    server: &EtcdServer,
    kind: AlarmType,
    query: &HealthQueryParams,
) -> Result<(), HealthCheckError> {
    let active = server.alarms.list(kind).await.map_err(HealthCheckError::ListAlarms)?;
    for member in active {
        if query.includes(member.alarm().as_str_name()) {
            return Err(HealthCheckError::Alarm(member.alarm()));
        }
    }
    Ok(())
}

/// Serves `/health`. The kubelet probes kubeadm's etcd static pod with `/health?exclude=NOSPACE&serializable=true`.
async fn health(server: &EtcdServer, query: &HealthQueryParams) -> HttpResponse {
    if let Err(error) = check_alarms(server, AlarmType::None, query).await {
        return unhealthy(server, &error.to_string());
    }

    let read = if query.serializable {
        check_local_store(server).await
    } else {
        check_linearizable_read(server).await
    };
    if let Err(error) = read {
        return unhealthy(server, &format!("RANGE ERROR:{error}"));
    }

    server.metrics.healthy.add(1);
    json(StatusCode::OK, r#"{"health":"true","reason":""}"#.into())
}

/// Counts a failed `/health` request and builds its response.
fn unhealthy(server: &EtcdServer, reason: &str) -> HttpResponse {
    server.metrics.unhealthy.add(1);
    let body = serde_json::json!({"health": "false", "reason": reason});
    json(StatusCode::SERVICE_UNAVAILABLE, body.to_string())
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

    async fn run(self, server: &EtcdServer) -> Result<(), HealthCheckError> {
        match self {
            Self::DataCorruption => {
                check_alarms(server, AlarmType::Corrupt, &HealthQueryParams::default()).await
            }
            Self::SerializableRead => check_local_store(server).await,
            Self::LinearizableRead => check_linearizable_read(server).await,
            Self::NonLearner if server.group.raft_view(0).is_learner => Err(HealthCheckError::Learner),
            Self::NonLearner => Ok(()),
        }
    }
}

/// Serves `/livez` or `/readyz`. The body lists the checks if one has failed or the query asks for `verbose`.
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

    if !ok {
        plain(StatusCode::SERVICE_UNAVAILABLE, &format!("{text}not ready\n"))
    } else if query.verbose {
        plain(StatusCode::OK, &format!("{text}ok\n"))
    } else {
        plain(StatusCode::OK, "ok\n")
    }
}
