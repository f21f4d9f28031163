//! The format and validation of an `EgressSelectorConfiguration`.

use std::path::Path;

use http::Uri;
use kube_api_pki::pki::Identity;
use kube_api_schema::field::FieldError;
use serde::Deserialize;

use super::proxy::{EgressProxy, ProxyTls};
use super::{EgressSelector, EgressType};
use crate::net::outbound::client_config;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct EgressSelectorFile {
    egress_selections: Vec<EgressSelection>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct EgressSelection {
    name: String,
    connection: Connection,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Connection {
    proxy_protocol: String,
    transport: Option<Transport>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Transport {
    tcp: Option<TcpTransport>,
    uds: Option<UdsTransport>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct TcpTransport {
    url: String,
    tls_config: Option<TlsConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct UdsTransport {
    uds_name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct TlsConfig {
    ca_bundle: String,
    client_key: String,
    client_cert: String,
    tls_server_name: String,
}

impl EgressSelectorFile {
    /// Validates the configuration, and reads the files that it names. `source` is its text.
    pub(crate) fn load(&self, source: &str) -> Result<EgressSelector, FieldError> {
        let mut selector = EgressSelector { source: source.to_owned(), ..EgressSelector::default() };
        for (index, EgressSelection { name, connection }) in self.egress_selections.iter().enumerate() {
            let path = format!("egressSelections[{index}]");
            // `master` is upstream's deprecated name for the control plane's network.
            let canonical = if name == "master" { "controlplane".to_owned() } else { name.to_lowercase() };
            let Some(network) = EgressType::parse(&canonical) else {
                let supported = ["cluster", "controlplane", "etcd"];
                return Err(FieldError::not_supported(format!("{path}.name"), name.as_str(), &supported));
            };
            let dialer = connection.proxy(&format!("{path}.connection"))?.map(EgressProxy::into_dialer);
            if selector.dialers.insert(network, dialer).is_some() {
                return Err(FieldError::duplicate(format!("{path}.name"), canonical));
            }
        }
        Ok(selector)
    }
}

impl Connection {
    /// Returns the configured proxy, or `None` for direct connections.
    fn proxy(&self, path: &str) -> Result<Option<EgressProxy>, FieldError> {
        let transport_path = format!("{path}.transport");
        match (self.proxy_protocol.as_str(), &self.transport) {
            ("Direct", None) => Ok(None),
            ("Direct", Some(_)) => Err(FieldError::forbidden(transport_path, "must be absent for Direct")),

            ("GRPC", Some(Transport { uds: Some(uds), .. })) => {
                Ok(Some(EgressProxy::Grpc(uds.socket(&transport_path)?)))
            }
            ("GRPC", _) => Err(FieldError::required(format!("{transport_path}.uds"), "must be set for GRPC")),

            ("HTTPConnect", Some(Transport { tcp: None, uds: Some(uds) })) => {
                Ok(Some(EgressProxy::UnixConnect(uds.socket(&transport_path)?)))
            }
            ("HTTPConnect", Some(Transport { tcp: Some(tcp), uds: None })) => {
                Ok(Some(tcp.proxy(&format!("{transport_path}.tcp"))?))
            }
            ("HTTPConnect", _) => {
                Err(FieldError::required(transport_path, "exactly one of tcp and uds must be set"))
            }

            (other, _) => {
                let supported = ["Direct", "HTTPConnect", "GRPC"];
                Err(FieldError::not_supported(format!("{path}.proxyProtocol"), other, &supported))
            }
        }
    }
}

impl UdsTransport {
    fn socket(&self, transport_path: &str) -> Result<String, FieldError> {
        if self.uds_name.is_empty() {
            return Err(FieldError::required(format!("{transport_path}.uds.udsName"), ""));
        }
        Ok(self.uds_name.clone())
    }
}

impl TcpTransport {
    fn proxy(&self, path: &str) -> Result<EgressProxy, FieldError> {
        let url: Uri = self.url.parse().map_err(|_| self.invalid_url(path))?;
        let (Some(host), Some(port)) = (url.host(), url.port_u16()) else {
            return Err(self.invalid_url(path));
        };

        let tls_path = format!("{path}.tlsConfig");
        let tls = match (url.scheme_str(), &self.tls_config) {
            (Some("http"), None) => None,
            (Some("https"), Some(tls)) => Some(tls.load(host, &tls_path)?),
            (Some("http"), Some(_)) => {
                return Err(FieldError::forbidden(tls_path, "must be absent for http://"));
            }
            (Some("https"), None) => return Err(FieldError::required(tls_path, "must be set for https://")),
            _ => return Err(self.invalid_url(path)),
        };
        Ok(EgressProxy::TcpConnect { host: host.to_owned(), port, tls })
    }

    fn invalid_url(&self, path: &str) -> FieldError {
        let detail = "must be http:// or https:// with HOST:PORT";
        FieldError::invalid(format!("{path}.url"), self.url.as_str(), detail)
    }
}

impl TlsConfig {
    fn load(&self, host: &str, path: &str) -> Result<ProxyTls, FieldError> {
        // Without a bundle, the system's CAs are trusted.
        let ca = match self.ca_bundle.as_str() {
            "" => None,
            file => Some(read_file(file, format!("{path}.caBundle"))?),
        };
        let identity = Identity {
            cert_pem: read_file(&self.client_cert, format!("{path}.clientCert"))?,
            key_pem: read_file(&self.client_key, format!("{path}.clientKey"))?,
        };
        let config = client_config(ca.as_deref(), Some(&identity))
            .map_err(|error| FieldError::invalid(path, "<omitted>", error.to_string()))?;

        let server_name = if self.tls_server_name.is_empty() { host } else { &self.tls_server_name };
        Ok(ProxyTls { server_name: server_name.to_owned(), config })
    }
}

/// Reads the file that the required field at `field_path` names.
fn read_file(file: &str, field_path: String) -> Result<String, FieldError> {
    if file.is_empty() {
        return Err(FieldError::required(field_path, ""));
    }
    kube_shared_base::text::read(Path::new(file))
        .map_err(|error| FieldError::invalid(field_path, file, error.to_string()))
}
