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
    fn proxy(&self, path: &str) -> Result<Option<EgressProxy>, FieldError> {
        let at = |field: &str| format!("{path}.{field}");
        let socket = |uds: &UdsTransport| match uds.uds_name.as_str() {
            "" => Err(FieldError::required(at("transport.uds.udsName"), "")),
            name => Ok(name.to_owned()),
        };
        let transport = self.transport.as_ref().map(|transport| (&transport.tcp, &transport.uds));
        Ok(Some(match (self.proxy_protocol.as_str(), transport) {
            ("Direct", None) => return Ok(None),
            ("GRPC", Some((_, Some(uds)))) => EgressProxy::Grpc(socket(uds)?),
            ("HTTPConnect", Some((None, Some(uds)))) => EgressProxy::UnixConnect(socket(uds)?),
            ("HTTPConnect", Some((Some(tcp), None))) => tcp.proxy(&at("transport.tcp"))?,
            ("Direct", _) => return Err(FieldError::forbidden(at("transport"), "must be absent for Direct")),
            ("GRPC", _) => return Err(FieldError::required(at("transport.uds"), "must be set for GRPC")),
            ("HTTPConnect", _) => {
                return Err(FieldError::required(at("transport"), "exactly one of tcp and uds must be set"));
            }
            (other, _) => {
                return Err(FieldError::not_supported(
                    at("proxyProtocol"),
                    other,
                    &["Direct", "HTTPConnect", "GRPC"],
                ));
            }
        }))
    }
}

impl TcpTransport {
    fn proxy(&self, path: &str) -> Result<EgressProxy, FieldError> {
        let invalid_url = || {
            FieldError::invalid(
                format!("{path}.url"),
                self.url.as_str(),
                "must be http:// or https:// with HOST:PORT",
            )
        };
        let url: Uri = self.url.parse().map_err(|_| invalid_url())?;
        let (host, port) = url.host().zip(url.port_u16()).ok_or_else(invalid_url)?;
        let path = format!("{path}.tlsConfig");
        let tls = match (url.scheme_str(), &self.tls_config) {
            (Some("http"), None) => None,
            (Some("https"), Some(tls)) => Some(tls.load(host, &path)?),
            (Some("http"), Some(_)) => return Err(FieldError::forbidden(path, "must be absent for http://")),
            (Some("https"), None) => return Err(FieldError::required(path, "must be set for https://")),
            _ => return Err(invalid_url()),
        };
        Ok(EgressProxy::TcpConnect { host: host.to_owned(), port, tls })
    }
}

impl TlsConfig {
    fn load(&self, host: &str, path: &str) -> Result<ProxyTls, FieldError> {
        let read = |field: &str, file: &str| match file {
            "" => Err(FieldError::required(format!("{path}.{field}"), "")),
            file => kube_shared_base::text::read(Path::new(file))
                .map_err(|error| FieldError::invalid(format!("{path}.{field}"), file, error.to_string())),
        };
        let ca = (!self.ca_bundle.is_empty()).then(|| read("caBundle", &self.ca_bundle)).transpose()?;
        let identity = Identity {
            cert_pem: read("clientCert", &self.client_cert)?,
            key_pem: read("clientKey", &self.client_key)?,
        };
        let config = client_config(ca.as_deref(), Some(&identity))
            .map_err(|error| FieldError::invalid(path, "<omitted>", error))?;
        let server_name = if self.tls_server_name.is_empty() { host } else { &self.tls_server_name };
        Ok(ProxyTls { server_name: server_name.to_owned(), config })
    }
}
