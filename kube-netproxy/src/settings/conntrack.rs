//! The conntrack limits and timeouts of a `KubeProxyConfiguration`.

use serde_json::Value;

use super::ValidationErrors;

/// A conntrack timeout.
struct TimeoutField {
    json_name: &'static str,
    /// The field's name in error messages.
    go_name: &'static str,
    sysctl: &'static str,
}

const TIMEOUT_FIELDS: [TimeoutField; 4] = [
    TimeoutField {
        json_name: "tcpEstablishedTimeout",
        go_name: "TCPEstablishedTimeout",
        sysctl: "nf_conntrack_tcp_timeout_established",
    },
    TimeoutField {
        json_name: "tcpCloseWaitTimeout",
        go_name: "TCPCloseWaitTimeout",
        sysctl: "nf_conntrack_tcp_timeout_close_wait",
    },
    TimeoutField { json_name: "udpTimeout", go_name: "UDPTimeout", sysctl: "nf_conntrack_udp_timeout" },
    TimeoutField {
        json_name: "udpStreamTimeout",
        go_name: "UDPStreamTimeout",
        sysctl: "nf_conntrack_udp_timeout_stream",
    },
];
const DEFAULT_MAX_PER_CORE: u64 = 32_768;
const DEFAULT_MIN: u64 = 131_072;
/// The cap on the entries derived from the number of cores, which bounds the table's memory.
const MAX_SCALED_ENTRIES: u64 = 1 << 20;
const SECTION: &str = "KubeProxyConntrackConfiguration";

/// The conntrack settings of a configuration. Omitted or zero values leave the host's settings unchanged.
#[derive(Debug, Clone)]
pub(super) struct ConntrackSettings {
    table_size: Option<TableSize>,
    /// The sysctls that do not depend on the number of cores.
    fixed: Vec<(&'static str, u64)>,
}

/// The number of entries that the conntrack table may hold.
#[derive(Debug, Clone, Copy)]
struct TableSize {
    max_per_core: u64,
    min: u64,
}

impl TableSize {
    /// Returns `None` if the host keeps its size, because neither field is set or `maxPerCore` is 0.
    fn read(section: &Value, errors: &mut ValidationErrors) -> Option<Self> {
        let max_per_core = parse_count(section.get("maxPerCore"), "MaxPerCore", errors);
        let min = parse_count(section.get("min"), "Min", errors);
        let is_omitted = max_per_core.is_none() && min.is_none();
        if is_omitted || max_per_core == Some(0) {
            return None;
        }

        // If only one of the two is set, the other gets upstream's default.
        Some(Self {
            max_per_core: max_per_core.unwrap_or(DEFAULT_MAX_PER_CORE),
            min: min.unwrap_or(DEFAULT_MIN),
        })
    }

    fn entries(self, cores: u64) -> u64 {
        let scaled = self.max_per_core.saturating_mul(cores).min(MAX_SCALED_ENTRIES);
        scaled.max(self.min)
    }
}

impl ConntrackSettings {
    /// Reads the `conntrack` section. It is untyped, because it is among the fields that the document keeps verbatim.
    pub(super) fn read(section: &Value, errors: &mut ValidationErrors) -> Self {
        let table_size = TableSize::read(section, errors);

        let mut fixed = Vec::new();
        if section["tcpBeLiberal"] == true {
            fixed.push(("nf_conntrack_tcp_be_liberal", 1));
        }
        for field in TIMEOUT_FIELDS {
            let Some(text) = section[field.json_name].as_str().filter(|text| *text != "0") else { continue };
            let seconds = errors.parse_duration(&format!("{SECTION}.{}", field.go_name), text).as_secs();
            if seconds > 0 {
                fixed.push((field.sysctl, seconds));
            }
        }
        Self { table_size, fixed }
    }

    /// Returns the name and value of each sysctl to set.
    pub(super) fn parameters(&self, cores: u64) -> Vec<(&'static str, u64)> {
        let mut parameters = self.fixed.clone();
        if let Some(size) = self.table_size {
            parameters.push(("nf_conntrack_max", size.entries(cores)));
        }
        parameters
    }
}

fn parse_count(value: Option<&Value>, field: &str, errors: &mut ValidationErrors) -> Option<u64> {
    errors.parse(&format!("{SECTION}.{field}"), &value?.to_string(), "must be greater than or equal to 0")
}
