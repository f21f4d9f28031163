//! Settings from a ConfigMap, in the form that kube-dns reads.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::de::DeserializeOwned;

use super::{Config, Shortcuts};
use crate::{Error, Result};

pub(super) type Data = BTreeMap<String, String>;

impl Config {
    /// These settings with what the data says instead.
    pub(super) fn amended(mut self, data: &Data) -> Result<Self> {
        for (domain, listed) in read::<BTreeMap<String, _>>(data, "stubDomains")?.unwrap_or_default() {
            self.stub_domains.insert(domain, servers("stubDomains", listed)?);
        }
        if let Some(listed) = read::<Vec<_>>(data, "upstreamNameservers")?.filter(|listed| !listed.is_empty())
        {
            self.upstreams = servers("upstreamNameservers", listed)?;
        }
        self.shortcuts = match data.get("shortcuts").map(|text| text.trim()) {
            None => self.shortcuts,
            Some("None") => Shortcuts::None,
            Some("Cluster") => Shortcuts::Cluster,
            Some("All") => Shortcuts::All,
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

fn read<T: DeserializeOwned>(data: &Data, field: &'static str) -> Result<Option<T>> {
    let read = data.get(field).map(|text| serde_json::from_str(text)).transpose();
    read.map_err(|error| Error::Invalid { field, reason: error.to_string() })
}

fn servers(field: &'static str, listed: Vec<String>) -> Result<Vec<SocketAddr>> {
    let server = |text: String| {
        let read = text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 53)));
        read.map_err(|_| Error::Invalid { field, reason: format!("{text:?} must be IP or IP:port") })
    };
    listed.into_iter().map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_have_ports_and_what_is_wrong_is_named() {
        let with = |key: &str, text: &str| Config::default().amended(&[(key.into(), text.into())].into());
        let read = with("upstreamNameservers", r#"["192.0.2.1", "fd00::1", "192.0.2.2:54"]"#).unwrap();
        assert_eq!(format!("{:?}", read.upstreams), "[192.0.2.1:53, [fd00::1]:53, 192.0.2.2:54]");
        for (key, text) in [("stubDomains", "[]"), ("stubDomains", r#"{"a": ["b"]}"#), ("shortcuts", "yes")] {
            assert!(with(key, text).unwrap_err().to_string().contains(key), "{text}");
        }
    }
}
