//! The conntrack limits and timeouts of a `KubeProxyConfiguration`.

use serde_json::Value;

use super::ValidationErrors;

/// The conntrack timeouts: JSON field name, field name in error messages, and sysctl name.
const TIMEOUT_FIELDS: [(&str, &str, &str); 4] = [
    ("tcpEstablishedTimeout", "TCPEstablishedTimeout", "nf_conntrack_tcp_timeout_established"),
    ("tcpCloseWaitTimeout", "TCPCloseWaitTimeout", "nf_conntrack_tcp_timeout_close_wait"),
    ("udpTimeout", "UDPTimeout", "nf_conntrack_udp_timeout"),
    ("udpStreamTimeout", "UDPStreamTimeout", "nf_conntrack_udp_timeout_stream"),
];
/// The cap on the entries derived from the number of cores, which bounds the table's memory.
const MAX_SCALED_ENTRIES: u64 = 1 << 20;
const SECTION: &str = "KubeProxyConntrackConfiguration";

/// The conntrack settings of a configuration. Omitted or zero values leave the host's settings unchanged.
#[derive(Debug, Clone)]
pub(super) struct ConntrackSettings {
    per_core: u64,
    least: u64,
    fixed: Vec<(&'static str, u64)>,
}

impl ConntrackSettings {
    pub(super) fn read(section: &Value, errors: &mut ValidationErrors) -> Self {
        let mut number = |name: &str, field: &str| {
            errors.parse(
                &format!("{SECTION}.{field}"),
                &section.get(name)?.to_string(),
                "must be greater than or equal to 0",
            )
        };
        // If only one of `maxPerCore` and `min` is set, the other gets upstream's default.
        let (per_core, least) = match (number("maxPerCore", "MaxPerCore"), number("min", "Min")) {
            (None, None) => (0, 0),
            (per_core, least) => (per_core.unwrap_or(32_768), least.unwrap_or(131_072)),
        };
        let mut fixed = vec![("nf_conntrack_tcp_be_liberal", u64::from(section["tcpBeLiberal"] == true))];
        for (name, field, parameter) in TIMEOUT_FIELDS {
            let Some(text) = section[name].as_str().filter(|text| *text != "0") else { continue };
            fixed.push((parameter, errors.parse_duration(&format!("{SECTION}.{field}"), text).as_secs()));
        }
        Self { per_core, least, fixed }
    }

    pub(super) fn parameters(&self, cores: u64) -> Vec<(&'static str, u64)> {
        let max_entries = (self.per_core > 0).then(|| {
            ("nf_conntrack_max", self.per_core.saturating_mul(cores).min(MAX_SCALED_ENTRIES).max(self.least))
        });
        self.fixed.iter().copied().filter(|(_, value)| *value > 0).chain(max_entries).collect()
    }
}
