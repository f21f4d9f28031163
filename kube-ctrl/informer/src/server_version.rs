//! Detects the Kubernetes version that the API server emulates, for behaviour that discovery and object
//! fields do not reveal.

use kube::Client;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the version is cached. The API server may be upgraded while its client runs.
const CACHE_TTL: Duration = Duration::from_secs(600);
/// The minor version of a server that reports none. It compares as older than every release.
const UNKNOWN_MINOR: u32 = 0;

/// Caches the API server's minor version.
#[derive(Debug, Default)]
pub struct ServerVersionCache(Mutex<Option<CachedVersion>>);

#[derive(Debug)]
struct CachedVersion {
    minor: u32,
    fetched_at: Instant,
}

impl ServerVersionCache {
    /// Creates a cache that starts out with this minor version.
    pub fn with_minor(minor: u32) -> Self {
        Self(Mutex::new(Some(CachedVersion { minor, fetched_at: Instant::now() })))
    }

    /// Returns the API server's minor version, or 0 if the server does not report it.
    ///
    /// # Errors
    /// Fails if the request for `/version` does.
    pub async fn minor(&self, client: &Client) -> kube::Result<u32> {
        // The lock is held during the request, so that concurrent callers share one.
        let mut cached = self.0.lock().await;
        if let Some(version) = &*cached
            && version.fetched_at.elapsed() < CACHE_TTL
        {
            return Ok(version.minor);
        }

        let request = http::Request::get("/version").body(Vec::new()).map_err(kube::Error::HttpError)?;
        let minor = match client.request::<Value>(request).await {
            Ok(version) => parse_minor_version(&version).unwrap_or(UNKNOWN_MINOR),
            // The server does not serve its version, or not to this client.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => UNKNOWN_MINOR,
            Err(error) => return Err(error),
        };
        *cached = Some(CachedVersion { minor, fetched_at: Instant::now() });
        Ok(minor)
    }
}

fn parse_minor_version(version: &Value) -> Option<u32> {
    parse_number(&version["emulationMinor"]).or_else(|| parse_number(&version["minor"]))
}

/// Parses a part of a version, to which some distributions append a plus sign.
fn parse_number(field: &Value) -> Option<u32> {
    field.as_str()?.trim_end_matches('+').parse().ok()
}

#[cfg(test)]
#[test]
fn server_version_prefers_emulation_minor() {
    use serde_json::json;
    assert_eq!(parse_minor_version(&json!({"minor": "37", "emulationMinor": "35"})), Some(35));
    assert_eq!(parse_minor_version(&json!({"minor": "36+", "emulationMinor": ""})), Some(36));
}
