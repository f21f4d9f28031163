//! The etcdctl `endpoint health` and `endpoint status` commands. Both report on every endpoint, and fail
//! afterwards if any of them failed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::client::EndpointClient;
use super::commands::{call_endpoint, print};
use super::flags::{EtcdctlFlags, OutputFormat};
use super::responses::StatusResponse;
use super::table::size;
use crate::output::stdio;

const HEALTH_HEADINGS: [&str; 4] = ["ENDPOINT", "HEALTH", "TOOK", "ERROR"];
const STATUS_HEADINGS: [&str; 10] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "DB SIZE",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
];

pub(super) async fn health(flags: &EtcdctlFlags) -> Result<(), Failure> {
    let mut checks = Vec::new();
    for server in flags.servers()? {
        checks.push(HealthCheck::run(flags, server).await);
    }

    if flags.write_out == OutputFormat::Simple {
        for check in &checks {
            check.print_sentence();
        }
    } else {
        let rows: Vec<_> = checks.iter().map(HealthCheck::to_row).collect();
        let json: Value = checks.iter().map(HealthCheck::to_json).collect();
        print(flags, &HEALTH_HEADINGS, &rows, &json);
    }

    if !checks.iter().all(HealthCheck::is_healthy) {
        return Err("unhealthy cluster".into());
    }
    Ok(())
}

/// The result of checking one endpoint, as it is printed.
struct HealthCheck {
    url: String,
    took: String,
    /// The error of the read, or `None` if the endpoint is healthy.
    error: Option<Failure>,
}

impl HealthCheck {
    async fn run(flags: &EtcdctlFlags, server: EndpointClient) -> Self {
        // Like etcdctl, checks health with a linearizable read, which needs quorum.
        let request = json!({"key": STANDARD.encode("health")});
        let start = Instant::now();
        let response = call_endpoint(flags, &server, "kv/range", &request).await;
        let took = format!("{:?}", start.elapsed());

        Self { url: server.url, took, error: response.err() }
    }

    fn is_healthy(&self) -> bool {
        self.error.is_none()
    }

    /// Returns the error for a table or for JSON, where a healthy endpoint has an empty one.
    fn error_text(&self) -> String {
        self.error.as_ref().map_or_default(ToString::to_string)
    }

    fn print_sentence(&self) {
        let Self { url, took, error } = self;
        if let Some(error) = error {
            stdio::eprint_line(format!("{url} is unhealthy: failed to commit proposal: {error}"));
        } else {
            stdio::print_line(format!("{url} is healthy: successfully committed proposal: took = {took}"));
        }
    }

    fn to_row(&self) -> Vec<String> {
        vec![self.url.clone(), self.is_healthy().to_string(), self.took.clone(), self.error_text()]
    }

    fn to_json(&self) -> Value {
        let error = self.error_text();
        json!({"endpoint": self.url, "health": self.is_healthy(), "took": self.took, "error": error})
    }
}

pub(super) async fn status(flags: &EtcdctlFlags) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut statuses = Vec::new();
    let mut has_failed = false;
    for server in flags.servers()? {
        match call_endpoint(flags, &server, "maintenance/status", &json!({})).await {
            Ok(response) => {
                rows.push(status_row(&server.url, &StatusResponse::deserialize(&response)?));
                statuses.push(json!({"Endpoint": server.url, "Status": response}));
            }
            Err(error) => {
                has_failed = true;
                stdio::eprint_line(format!("Failed to get the status of endpoint {} ({error})", server.url));
            }
        }
    }

    print(flags, &STATUS_HEADINGS, &rows, &Value::Array(statuses));
    if has_failed {
        return Err("some endpoints are unreachable".into());
    }
    Ok(())
}

fn status_row(url: &str, status: &StatusResponse) -> Vec<String> {
    let id = status.header.member_id;
    let is_leader = status.leader == id;
    vec![
        url.to_owned(),
        format!("{id:x}"),
        status.version.clone(),
        size(status.db_size),
        is_leader.to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_formats_as_row() {
        let response = json!({"header": {"member_id": "1"}, "version": "3.5.21", "dbSize": "20480", "leader": "1",
            "raftIndex": "7", "raftTerm": "2", "raftAppliedIndex": "7"});
        let status = StatusResponse::deserialize(response).unwrap();
        assert_eq!(status_row("x", &status).join(", "), "x, 1, 3.5.21, 20 kB, true, false, 2, 7, 7, ");
    }
}
