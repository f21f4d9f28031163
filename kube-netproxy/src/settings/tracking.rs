//! The limits of connection tracking.

use serde_json::Value;

use super::Complaints;

/// Fields that are times, and the kernel's names for them.
const TIMES: [(&str, &str, &str); 4] = [
    ("tcpEstablishedTimeout", "TCPEstablishedTimeout", "nf_conntrack_tcp_timeout_established"),
    ("tcpCloseWaitTimeout", "TCPCloseWaitTimeout", "nf_conntrack_tcp_timeout_close_wait"),
    ("udpTimeout", "UDPTimeout", "nf_conntrack_udp_timeout"),
    ("udpStreamTimeout", "UDPStreamTimeout", "nf_conntrack_udp_timeout_stream"),
];
const SECTION: &str = "KubeProxyConntrackConfiguration";

/// The conntrack settings of a configuration. Omitted or zero values leave the host's settings unchanged.
#[doc(alias = "conntrack")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Tracking {
    per_core: u64,
    least: u64,
    fixed: Vec<(&'static str, u64)>,
}

impl Tracking {
    pub(super) fn read(section: &Value, complaints: &mut Complaints) -> Self {
        let mut number = |name: &str, field: &str| {
            complaints.parse(
                &format!("{SECTION}.{field}"),
                &section.get(name)?.to_string(),
                "must be greater than or equal to 0",
            )
        };
        // One of the two brings upstream's default for the other.
        let (per_core, least) = match (number("maxPerCore", "MaxPerCore"), number("min", "Min")) {
            (None, None) => (0, 0),
            (per_core, least) => (per_core.unwrap_or(32_768), least.unwrap_or(131_072)),
        };
        let mut fixed = vec![("nf_conntrack_tcp_be_liberal", u64::from(section["tcpBeLiberal"] == true))];
        for (name, field, parameter) in TIMES {
            let Some(text) = section[name].as_str().filter(|text| *text != "0") else { continue };
            fixed.push((parameter, complaints.duration(&format!("{SECTION}.{field}"), text).as_secs()));
        }
        Self { per_core, least, fixed }
    }

    /// The sysctls under `/proc/sys/net/netfilter` and their values, for a host with `cores` CPU cores.
    #[must_use]
    pub fn parameters(&self, cores: u64) -> Vec<(&'static str, u64)> {
        let most = (self.per_core > 0)
            .then(|| ("nf_conntrack_max", self.per_core.saturating_mul(cores).max(self.least)));
        self.fixed.iter().copied().filter(|(_, value)| *value > 0).chain(most).collect()
    }
}
