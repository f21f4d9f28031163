//! Overrides DNS settings from a ConfigMap in the kube-dns format.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::de::DeserializeOwned;

use super::{AutopathMode, Config};
use crate::{Error, Result};

pub(super) type ConfigMapData = BTreeMap<String, String>;

impl Config {
    /// Returns this configuration with the overrides from a ConfigMap's data applied.
    pub(super) fn with_overrides(mut self, data: &ConfigMapData) -> Result<Self> {
        for (domain, listed) in
            parse_json_field::<BTreeMap<String, _>>(data, "stubDomains")?.unwrap_or_default()
        {
            self.stub_domains.insert(domain, parse_nameservers("stubDomains", listed)?);
        }
        if let Some(listed) =
            parse_json_field::<Vec<_>>(data, "upstreamNameservers")?.filter(|listed| !listed.is_empty())
        {
            self.upstreams = parse_nameservers("upstreamNameservers", listed)?;
        }
        self.autopath = match data.get("shortcuts").map(|text| text.trim()) {
            None => self.autopath,
            Some("None") => AutopathMode::None,
            Some("Cluster") => AutopathMode::Cluster,
            Some("All") => AutopathMode::All,
            Some(_) => {
                return Err(Error::Invalid {
                    field: "shortcuts",
                    reason: "must be None, Cluster or All".into(),
                });
            }
        };
        Ok(self)
    }
}

fn parse_json_field<T: DeserializeOwned>(data: &ConfigMapData, field: &'static str) -> Result<Option<T>> {
    let read = data.get(field).map(|text| serde_json::from_str(text)).transpose();
    read.map_err(|error| Error::Invalid { field, reason: error.to_string() })
}

fn parse_nameservers(field: &'static str, listed: Vec<String>) -> Result<Vec<SocketAddr>> {
    listed
        .iter()
        .map(|text| parse_nameserver(text).map_err(|reason| Error::Invalid { field, reason }))
        .collect()
}

pub(super) fn parse_nameserver(text: &str) -> std::result::Result<SocketAddr, String> {
    let parsed = text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 53)));
    parsed.map_err(|_| format!("{text:?} must be IP or IP:port"))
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
