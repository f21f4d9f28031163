//! Detects the Kubernetes version that the API server emulates, for behaviour that discovery and object
//! fields do not reveal.

use kube::Client;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the version is cached. The API server may be upgraded while its client runs.
const CACHE_TTL: Duration = Duration::from_secs(600);

/// Caches the API server's minor version, with the time it was fetched.
#[derive(Debug, Default)]
pub struct ServerVersionCache(Mutex<Option<(u32, Instant)>>);

impl ServerVersionCache {
    /// Creates a cache that starts out with this minor version.
    pub fn with_minor(minor: u32) -> Self {
        Self(Mutex::new(Some((minor, Instant::now()))))
    }

    /// Returns the API server's minor version, or 0 if the server does not report it.
    ///
    /// # Errors
    /// Fails if the request for `/version` does.
    pub async fn minor(&self, client: &Client) -> kube::Result<u32> {
        let mut cached = self.0.lock().await;
        if let Some((minor, _)) = cached.filter(|(_, at)| at.elapsed() < CACHE_TTL) {
            return Ok(minor);
        }
        let request = http::Request::get("/version").body(Vec::new()).map_err(kube::Error::HttpError)?;
        let minor = match client.request(request).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => 0,
            response => parse_minor_version(&response?).unwrap_or(0),
        };
        Ok(cached.insert((minor, Instant::now())).0)
    }
}

fn parse_minor_version(version: &Value) -> Option<u32> {
    let parse_field = |field: &str| version[field].as_str()?.trim_end_matches('+').parse().ok();
    parse_field("emulationMinor").or_else(|| parse_field("minor"))
}

#[cfg(test)]
#[test]
fn server_version_prefers_emulation_minor() {
    use serde_json::json;
    assert_eq!(parse_minor_version(&json!({"minor": "37", "emulationMinor": "35"})), Some(35));
    assert_eq!(parse_minor_version(&json!({"minor": "36+", "emulationMinor": ""})), Some(36));
}
