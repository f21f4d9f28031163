//! Reads the limits per client: `limit-rps`, `limit-rpm`, `limit-connections` and their options.

use std::num::NonZeroU32;

use k8s_openapi::api::networking::v1::Ingress;

use super::reader::{AnnotationReader, parse_ranges};
use crate::forwarding::client_limiter::{ClientLimits, Rates};
use crate::resources::events::WarningEvent;

const DEFAULT_BURST_MULTIPLIER: u32 = 5;

/// Returns `None` if the Ingress sets no limit.
pub(crate) fn parse_limits(ingress: &Ingress, problems: &mut Vec<WarningEvent>) -> Option<ClientLimits> {
    let mut reader = AnnotationReader::new(ingress, problems);
    let per_second = read_limit(&mut reader, "limit-rps");
    let per_minute = read_limit(&mut reader, "limit-rpm");
    let connections = read_limit(&mut reader, "limit-connections");
    if per_second.is_none() && per_minute.is_none() && connections.is_none() {
        return None;
    }

    let burst_multiplier =
        reader.get("limit-burst-multiplier", str::parse).unwrap_or(DEFAULT_BURST_MULTIPLIER);
    let exempt =
        reader.get("limit-allowlist", parse_ranges).or_else(|| reader.get("limit-whitelist", parse_ranges));
    Some(ClientLimits {
        rates: Rates { per_second, per_minute, burst_multiplier },
        connections,
        exempt: exempt.unwrap_or_default(),
    })
}

/// As in ingress-nginx, 0 stands for no limit.
fn read_limit(reader: &mut AnnotationReader<'_>, name: &str) -> Option<NonZeroU32> {
    reader.get(name, str::parse).and_then(NonZeroU32::new)
}
