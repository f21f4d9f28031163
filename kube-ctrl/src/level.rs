//! Which release of Kubernetes the API server acts as, for behaviour that no kind or field gives away.

use crate::Result;
use kube::Client;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long an answer holds. A server may be upgraded under a running manager.
const FRESH: Duration = Duration::from_secs(600);

/// What the server has said last, and when.
#[derive(Debug, Default)]
pub(crate) struct Level(Mutex<Option<(u32, Instant)>>);

impl Level {
    /// The minor version; 0 for a server that does not say.
    pub(crate) async fn minor(&self, client: &Client) -> Result<u32> {
        let mut known = self.0.lock().await;
        if let Some((minor, _)) = known.filter(|(_, at)| at.elapsed() < FRESH) {
            return Ok(minor);
        }
        let request = http::Request::get("/version").body(Vec::new()).map_err(kube::Error::HttpError)?;
        let minor = match client.request(request).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => 0,
            answer => minor_of(&answer?).unwrap_or(0),
        };
        Ok(known.insert((minor, Instant::now())).0)
    }
}

fn minor_of(version: &Value) -> Option<u32> {
    let given = |field: &str| version[field].as_str()?.trim_end_matches('+').parse().ok();
    given("emulationMinor").or_else(|| given("minor"))
}

#[cfg(test)]
#[test]
fn an_emulated_version_counts() {
    use serde_json::json;
    assert_eq!(minor_of(&json!({"minor": "37", "emulationMinor": "35"})), Some(35));
    assert_eq!(minor_of(&json!({"minor": "36+", "emulationMinor": ""})), Some(36));
}
