//! The API server flags that are independent of listeners and storage. `cluster` passes them through.

use std::num::ParseIntError;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Parser};
use jiff::SignedDuration;
use kube_api::audit::AuditSink;
use kube_api::auth::AuthorizationStep;
use kube_api::internal::BuilderExt;
use kube_api::{ApiServer, Builder, Config};
use kube_api_values::duration;
use kube_cluster_compose::Failure;

use super::admission::AdmissionFlags;
use super::features::ApiEnablementFlags;
use super::peers::PeerFlags;
use crate::flags::audit_flags::AuditFlags;
use crate::flags::authorizers::AuthorizationFlags;
use crate::flags::encryption::EncryptionFlags;
use crate::flags::files::{in_file, read_text};
use crate::flags::users::UserFlags;
use crate::network::health::zpages;

#[derive(Parser)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct ApiServerOptions {
    #[command(flatten)]
    features: ApiEnablementFlags,
    /// Whether webhooks and aggregated API servers are dialed at their endpoint IPs, as is needed on a host without kube-proxy.
    #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_aggregator_routing: bool,
    /// The port range for NodePort Services.
    #[arg(long, default_value = "30000-32767", value_parser = parse_port_range, value_name = "FIRST-LAST")]
    service_node_port_range: RangeInclusive<u16>,
    /// How long events are kept.
    #[arg(long, default_value = "1h", value_parser = duration::parse, value_name = "DURATION")]
    event_ttl: SignedDuration,
    #[command(flatten)]
    pub(super) users: UserFlags,
    #[command(flatten)]
    authorization_flags: AuthorizationFlags,
    #[command(flatten)]
    admission: AdmissionFlags,
    /// The maximum number of non-mutating requests in flight; 0 for no limit.
    #[arg(long, default_value_t = 400, value_name = "NUMBER")]
    max_requests_inflight: usize,
    /// The maximum number of mutating requests in flight; 0 for no limit.
    #[arg(long, default_value_t = 200, value_name = "NUMBER")]
    max_mutating_requests_inflight: usize,
    /// Enable API Priority and Fairness, which shares the sum of both in-flight limits among priority levels
    /// instead of enforcing each limit separately.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_priority_and_fairness: bool,
    /// The timeout of requests other than watches and streams. Shutdown waits as long for requests in flight.
    #[arg(long, default_value = "1m", value_parser = duration::parse, value_name = "DURATION")]
    pub(super) request_timeout: SignedDuration,
    /// The minimum timeout in seconds of a watch whose client sets none.
    #[arg(long, default_value_t = 1800, value_name = "SECONDS")]
    min_request_timeout: u64,
    #[command(flatten)]
    audit: AuditFlags,
    /// Node address types for connections to kubelets, in order of preference.
    #[arg(
        long,
        default_value = "InternalIP,Hostname,ExternalIP",
        value_delimiter = ',',
        value_name = "TYPES"
    )]
    pub(super) kubelet_preferred_address_types: Vec<String>,
    #[command(flatten)]
    encryption: EncryptionFlags,
    #[command(flatten)]
    peers: PeerFlags,
    /// An EgressSelectorConfiguration, which names proxies for connections to the cluster, the control plane and etcd.
    #[arg(long, value_name = "FILE")]
    pub(super) egress_selector_config_file: Option<PathBuf>,
    /// A TracingConfiguration, which enables the export of traces to an OpenTelemetry collector.
    #[arg(long, value_name = "FILE")]
    tracing_config_file: Option<PathBuf>,
    /// Serve metrics.k8s.io from the kubelets' metrics, unless an APIService names another server.
    #[arg(long)]
    pub(super) builtin_metrics: bool,
}

/// The result of [`ApiServerOptions::apply`].
#[non_exhaustive]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct AppliedOptions {
    pub builder: Builder,
    pub authorization_steps: Vec<AuthorizationStep>,
    /// The audit sink, which the caller flushes at shutdown.
    pub audit: Option<Arc<dyn AuditSink>>,
}

impl ApiServerOptions {
    /// Returns the default config with these flags applied.
    pub fn config(&self) -> Result<Config, Failure> {
        Ok(Config {
            priority_and_fairness: self.enable_priority_and_fairness,
            dial_endpoints: self.enable_aggregator_routing,
            issuer: self.users.issuer(),
            audiences: self.users.audiences(),
            max_requests_inflight: self.max_requests_inflight,
            max_mutating_requests_inflight: self.max_mutating_requests_inflight,
            request_timeout: self.request_timeout.unsigned_abs(),
            min_watch_timeout: Duration::from_secs(self.min_request_timeout),
            event_ttl: self.event_ttl.unsigned_abs(),
            node_ports: self.service_node_port_range.clone(),
            node_address_types: self.kubelet_preferred_address_types.clone(),
            ..self.features.config()?
        })
    }

    /// Applies the remaining flags to the builder.
    pub async fn apply(&self, builder: Builder) -> Result<AppliedOptions, Failure> {
        super::install_egress_selector(self.egress_selector_config_file.as_deref())?;
        let mut builder =
            builder.flags(zpages::flags("kube-apiserver")).identity_lease(crate::system::host::host_name());
        if let Some(file) = &self.tracing_config_file {
            let config =
                ApiServer::parse_tracing_config(&read_text(file)?).map_err(|error| in_file(file, error))?;
            builder = builder.tracing(config);
        }
        builder = self.features.apply(builder);
        builder = self.encryption.apply(builder).await?;

        // The audit log's defaults depend on the emulated version, which the server reports once it knows it.
        let log_defaults = self.audit.versioned_defaults();
        let audit = self.audit.open_with(&log_defaults)?;
        builder = builder.on_level(move |level| log_defaults.set_level(level));
        if let Some((policy, sink)) = &audit {
            builder = builder.audit(policy.clone(), Arc::clone(sink));
        }

        let (admission, pod_security) = self.admission.config()?;
        builder = self.peers.apply(builder)?.pod_security(pod_security).admission_config(admission);

        // Authentication comes last, because the authorizers decide whether anonymous access is allowed.
        let (builder, steps) = self.authorization_flags.apply(builder)?;
        let builder = builder.authentication(self.users.authentication(&steps)?);
        Ok(AppliedOptions { builder, authorization_steps: steps, audit: audit.map(|(_, sink)| sink) })
    }
}

/// An invalid value of `--service-node-port-range`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum PortRangeError {
    // clap prints only the outermost error, so the message includes the cause.
    #[error("{text:?}: {cause}")]
    InvalidNumber { text: String, cause: ParseIntError },
    #[error("not a port range")]
    InvalidRange,
}

/// Parses a port range: `30000-32767`, `30000+100` or a single port.
fn parse_port_range(text: &str) -> Result<RangeInclusive<u16>, PortRangeError> {
    let range = if let Some((first, last)) = text.split_once('-') {
        parse_number(first)?..=parse_number(last)?
    } else if let Some((first, offset)) = text.split_once('+') {
        let first = parse_number(first)?;
        first..=first.saturating_add(parse_number(offset)?)
    } else {
        let port = parse_number(text)?;
        port..=port
    };

    if range.is_empty() || range.contains(&0) {
        return Err(PortRangeError::InvalidRange);
    }
    Ok(range)
}

fn parse_number(text: &str) -> Result<u16, PortRangeError> {
    text.trim().parse().map_err(|cause| PortRangeError::InvalidNumber { text: text.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_port_range_parses_all_forms() {
        for (text, range) in [("30000-32767", 30000..=32767), ("30000+9", 30000..=30009), ("80", 80..=80)] {
            assert_eq!(parse_port_range(text), Ok(range), "{text}");
        }
        for invalid in ["", "0", "2-1", "a-b", "70000"] {
            assert!(parse_port_range(invalid).is_err(), "{invalid}");
        }
    }
}
