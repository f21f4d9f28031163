//! Overrides DNS settings from a ConfigMap in the kube-dns format.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::de::DeserializeOwned;

use super::config::invalid;
use super::{AutopathMode, Config};
use crate::Result;

const DNS_PORT: u16 = 53;

pub(super) type ConfigMapData = BTreeMap<String, String>;

#[derive(Debug, thiserror::Error)]
#[error("{0:?} must be IP or IP:port")]
pub(super) struct InvalidNameserver(String);

impl Config {
    /// Returns this configuration with the overrides from a ConfigMap's data applied.
    pub(super) fn with_overrides(mut self, data: &ConfigMapData) -> Result<Self> {
        let stub_domains: BTreeMap<String, Vec<String>> = parse_json_field(data, "stubDomains")?;
        for (domain, listed) in stub_domains {
            self.stub_domains.insert(domain, parse_nameservers("stubDomains", &listed)?);
        }

        let upstreams: Vec<String> = parse_json_field(data, "upstreamNameservers")?;
        if !upstreams.is_empty() {
            self.upstreams = parse_nameservers("upstreamNameservers", &upstreams)?;
        }

        self.autopath = match data.get("shortcuts").map(|text| text.trim()) {
            None => self.autopath,
            Some("None") => AutopathMode::None,
            Some("Cluster") => AutopathMode::Cluster,
            Some("All") => AutopathMode::All,
            Some(_) => return Err(invalid("shortcuts", "must be None, Cluster or All")),
        };
        Ok(self)
    }
}

/// Parses a key's value as JSON. A missing key is like an empty list or map.
fn parse_json_field<T: DeserializeOwned + Default>(data: &ConfigMapData, field: &'static str) -> Result<T> {
    let Some(text) = data.get(field) else { return Ok(T::default()) };
    serde_json::from_str(text).map_err(|error| invalid(field, error))
}

fn parse_nameservers(field: &'static str, listed: &[String]) -> Result<Vec<SocketAddr>> {
    listed.iter().map(|text| parse_nameserver(text).map_err(|error| invalid(field, error))).collect()
}

pub(super) fn parse_nameserver(text: &str) -> std::result::Result<SocketAddr, InvalidNameserver> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, DNS_PORT));
    }
    text.parse().map_err(|_| InvalidNameserver(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_config_map_defaults_port_and_reports_invalid_key() {
        let with =
            |key: &str, text: &str| Config::default().with_overrides(&[(key.into(), text.into())].into());
        let read = with("upstreamNameservers", r#"["192.0.2.1", "fd00::1", "192.0.2.2:54"]"#).unwrap();
        assert_eq!(format!("{:?}", read.upstreams), "[192.0.2.1:53, [fd00::1]:53, 192.0.2.2:54]");
        for (key, text) in [("stubDomains", "[]"), ("stubDomains", r#"{"a": ["b"]}"#), ("shortcuts", "yes")] {
            assert!(with(key, text).unwrap_err().to_string().contains(key), "{text}");
        }
    }
}
