//! Content that the program around a kubelet adds to the kubelet's API.

use std::sync::Arc;

use http::{Response, StatusCode};

use super::{Body, KubeletServer, json, text};

/// Content that the program around a kubelet adds to the kubelet's API.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct HostPages {
    /// Returns the body of `/healthz/machine`. Without it, that path is not found.
    pub health: Option<Arc<dyn Fn() -> serde_json::Value + Send + Sync>>,
    /// Returns Prometheus text that is appended to `/metrics`.
    pub metrics: Option<fn() -> String>,
}

impl std::fmt::Debug for HostPages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostPages").finish_non_exhaustive()
    }
}

impl HostPages {
    pub(super) fn health(&self) -> Response<Body> {
        self.health
            .as_ref()
            .map_or_else(|| text(StatusCode::NOT_FOUND, "Not Found"), |health| json(&health()))
    }
}

impl KubeletServer {
    /// Adds the surrounding program's content.
    #[doc(hidden)]
    #[must_use]
    pub fn with_host_pages(self, host_pages: HostPages) -> Self {
        Self { host_pages, ..self }
    }
}
