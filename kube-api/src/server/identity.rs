//! How a server presents itself to operators: its identity Lease and its traces.

use std::net::SocketAddr;
use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_shared_telemetry::trace::{Process, Tracer, TracingConfig};

use super::ApiServer;
use crate::bootstrap::identity::{IdentityLease, server_id};
use crate::net::egress::EgressType;
use crate::policy::auth::{ConfigurationError, parse_config};
use crate::registry::Registry;

/// The builder's settings for the identity Lease and for tracing.
#[derive(Debug, Default)]
pub(super) struct IdentitySettings {
    pub(super) hostname: Option<String>,
    /// The address for peers, if it is not the advertised one.
    pub(super) peer_address: Option<SocketAddr>,
    pub(super) tracing: Option<TracingConfig>,
}

impl IdentitySettings {
    /// Starts renewing the server's identity Lease. Returns `None` if the server has none.
    pub(super) fn start_lease(&self, registry: &Arc<Registry>) -> Option<Arc<IdentityLease>> {
        let advertised = SocketAddr::new(registry.config.advertise_address, registry.config.advertise_port);
        let peer_address = self.peer_address.unwrap_or(advertised);

        // The address tells servers apart as the machine's name would, and keeps a seeded run the same on any machine.
        let hostname = self.hostname.clone().unwrap_or_else(|| advertised.ip().to_string());
        IdentityLease::start(registry, &hostname, &peer_address.to_string())
    }

    /// Creates the server's tracer, which is disabled unless tracing is configured.
    pub(super) fn tracer(&self, registry: &Registry) -> Result<Tracer> {
        let Some(config) = &self.tracing else { return Ok(Tracer::default()) };

        let mut process = Process::new("apiserver", registry.config.clock);
        if let Some(hostname) = &self.hostname {
            process.attributes.push(("service.instance.id", server_id(hostname)));
        }
        process.seed = registry.random_below(u64::MAX);
        process.dialer = EgressType::ControlPlane.dialer().cloned().unwrap_or_default();
        Tracer::new(config, process).map_err(|error| Error::bad_request(format!("tracing: {error}")))
    }
}

impl ApiServer {
    /// Parses a `TracingConfiguration` file for [`Builder::tracing`](crate::Builder::tracing).
    ///
    /// # Errors
    /// Fails if the file is of another kind, or has an unknown or invalid field.
    pub fn parse_tracing_config(yaml: &str) -> std::result::Result<TracingConfig, ConfigurationError> {
        let config: TracingConfig = parse_config(yaml, "TracingConfiguration")?;
        config.validate().map_err(|error| ConfigurationError::Shape(error.to_string()))?;
        Ok(config)
    }

    /// Sends the finished spans to the trace collector now, as before the process exits. Gives up after 10 s.
    pub async fn flush_traces(&self) {
        self.0.tracer.flush().await;
    }
}
