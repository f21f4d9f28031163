//! The settings of a tracer.

use http::uri::Authority;
use serde::Deserialize;

/// The sampling rate at which every trace is recorded.
pub(crate) const ALWAYS: i32 = 1_000_000;
/// The port of a gRPC target name that has none.
const DEFAULT_GRPC_PORT: u16 = 443;

/// The fields of upstream's `TracingConfiguration`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TracingConfig {
    /// The collector: `HOST:PORT`, `dns:///HOST:PORT`, `unix:///PATH` or `unix-abstract:NAME`. Default:
    /// `localhost:4317`.
    pub endpoint: Option<String>,
    /// How many of a million new traces are recorded. A trusted caller's decision takes precedence. Default: 0.
    pub sampling_rate_per_million: Option<i32>,
}

/// An invalid field of a [`TracingConfig`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The endpoint is malformed, or has an unsupported scheme.
    #[error("endpoint: {0:?} is not HOST:PORT, dns:///HOST:PORT, unix:///PATH or unix-abstract:NAME")]
    Endpoint(String),
    /// The sampling rate is out of range.
    #[error("samplingRatePerMillion: {0} is not between 0 and 1000000")]
    SamplingRate(i32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CollectorAddress {
    Tcp(String, u16),
    /// A path, or an abstract name after `@`.
    Unix(String),
}

impl TracingConfig {
    /// Checks all fields.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.sampling_rate()?;
        self.address()?;
        Ok(())
    }

    pub(crate) fn sampling_rate(&self) -> Result<i32, ConfigError> {
        let rate = self.sampling_rate_per_million.unwrap_or_default();
        if (0..=ALWAYS).contains(&rate) { Ok(rate) } else { Err(ConfigError::SamplingRate(rate)) }
    }

    pub(crate) fn address(&self) -> Result<CollectorAddress, ConfigError> {
        let endpoint = self.endpoint.as_deref().unwrap_or("localhost:4317");
        parse_target(endpoint).ok_or_else(|| ConfigError::Endpoint(endpoint.to_owned()))
    }
}

/// Parses a gRPC target name.
fn parse_target(target: &str) -> Option<CollectorAddress> {
    match target.split_once(':') {
        Some(("unix", path)) => parse_socket("", path),
        Some(("unix-abstract", name)) => parse_socket("@", name),
        _ => parse_host_and_port(target.trim_prefix("dns:///")),
    }
}

fn parse_socket(prefix: &str, name: &str) -> Option<CollectorAddress> {
    let name = name.trim_prefix("//");
    if name.is_empty() {
        return None;
    }
    Some(CollectorAddress::Unix(format!("{prefix}{name}")))
}

fn parse_host_and_port(address: &str) -> Option<CollectorAddress> {
    let authority: Authority = address.parse().ok()?;
    let host = authority.host();

    // `port_u16` does not tell a missing port from an invalid one.
    let port = if authority.as_str() == host { DEFAULT_GRPC_PORT } else { authority.port_u16()? };
    let host = if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) };
    Some(CollectorAddress::Tcp(host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_a_grpc_target_name() {
        let tcp = |host: &str, port| Some(CollectorAddress::Tcp(host.to_owned(), port));
        let unix = |path: &str| Some(CollectorAddress::Unix(path.to_owned()));
        for (target, expected) in [
            ("otel:4317", tcp("otel", 4317)),
            ("otel", tcp("otel", 443)),
            ("dns:///[::1]:1", tcp("::1", 1)),
            ("unix:///run/otel", unix("/run/otel")),
            ("unix-abstract:otel", unix("@otel")),
            ("unix://", None),
            ("https://otel:4317", None),
            ("otel:port", None),
            ("", None),
        ] {
            assert_eq!(parse_target(target), expected, "{target}");
        }
    }

    #[test]
    fn sampling_rate_is_at_most_a_million() {
        for (rate, is_valid) in [(-1, false), (0, true), (ALWAYS, true), (ALWAYS + 1, false)] {
            let config = TracingConfig { sampling_rate_per_million: Some(rate), endpoint: None };
            assert_eq!(config.validate().is_ok(), is_valid, "{rate}");
        }
    }
}
