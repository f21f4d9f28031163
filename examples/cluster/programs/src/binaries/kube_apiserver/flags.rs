//! The command-line flags of kube-apiserver.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Parser;
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use kube_api::auth::RequestHeaders;
use kube_api::node::TlsConnector;
use kube_api::pki::{Identity, Pki};
use kube_api::serve::{IdentityFiles, ServeConfig, TlsFiles};
use kube_api::{Builder, Config};
use kube_cluster_compose::Failure;
use kube_store::{MemoryStore, Store};

use super::endpoints::EndpointFlags;
use super::{Options, ignored};
use crate::etcd::EtcdFlags;
use crate::tls_flags::TlsFlags;
use crate::{host, stock_flags};

/// Serves the Kubernetes API. Certificates are made by `cluster`, `kubeadm` or any other tool.
#[derive(Parser)]
#[command(name = "kube-apiserver", version)]
pub(crate) struct Flags {
    /// The etcd (or kube-store) endpoints; without any, objects are kept in memory.
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    etcd_servers: Vec<String>,
    #[command(flatten)]
    etcd: EtcdFlags,
    /// Wait for as long as etcd is unreachable or has no quorum, instead of exiting after 20 s.
    #[arg(long)]
    wait_for_etcd: bool,
    /// The TCP port to serve on.
    #[arg(long, default_value_t = 6443, value_name = "PORT")]
    pub(crate) secure_port: u16,
    /// The address to serve on.
    #[arg(long, default_value = "0.0.0.0", value_name = "IP")]
    pub(crate) bind_address: IpAddr,
    /// The IP address advertised to the cluster [default: the source address of the default route].
    #[arg(long, value_name = "IP")]
    advertise_address: Option<IpAddr>,
    #[command(flatten)]
    certificate: super::certificate::ServingCertFlags,
    #[command(flatten)]
    pub(crate) simulation: super::simulation::Simulation,
    #[command(flatten)]
    tls: TlsFlags,
    /// The CA of client certificates, PEM.
    #[arg(long, value_name = "FILE")]
    client_ca_file: PathBuf,
    /// The key that signs service account tokens, PEM [default: generated at startup].
    #[arg(long, value_name = "FILE")]
    service_account_signing_key_file: Option<PathBuf>,
    /// The Service CIDR; for dual-stack, one per IP family, the primary first.
    #[arg(long, default_value = "10.96.0.0/12", value_delimiter = ',', value_name = "CIDRS")]
    service_cluster_ip_range: Vec<IpNet>,
    #[command(flatten)]
    pub(crate) endpoints: EndpointFlags,
    /// Requests in flight on one HTTP/2 connection; 0 for the default.
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    http2_max_streams_per_connection: u32,
    /// How long requests are still served after the termination signal, while /readyz already fails.
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    pub(crate) shutdown_delay_duration: SignedDuration,
    /// The client certificate for connections to kubelets, PEM.
    #[arg(long, requires = "kubelet_client_key", value_name = "FILE")]
    kubelet_client_certificate: Option<PathBuf>,
    /// The private key for --kubelet-client-certificate.
    #[arg(long, value_name = "FILE")]
    kubelet_client_key: Option<PathBuf>,
    /// The CA of kubelets [default: --client-ca-file].
    #[arg(long, value_name = "FILE")]
    kubelet_certificate_authority: Option<PathBuf>,
    /// The client certificate for connections to aggregated API servers, PEM.
    #[arg(long, requires = "proxy_client_key_file", value_name = "FILE")]
    proxy_client_cert_file: Option<PathBuf>,
    /// The private key for --proxy-client-cert-file.
    #[arg(long, value_name = "FILE")]
    proxy_client_key_file: Option<PathBuf>,
    /// The CA of front proxies, which pass the user in request headers; must differ from the client CA.
    #[arg(long, value_name = "FILE")]
    requestheader_client_ca_file: Option<PathBuf>,
    /// Allowed common names of front proxies; if empty, any certificate signed by their CA is allowed.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    requestheader_allowed_names: Vec<String>,
    /// Headers with the user's name.
    #[arg(long, default_value = "X-Remote-User", value_delimiter = ',', value_name = "NAMES")]
    requestheader_username_headers: Vec<String>,
    /// Headers with the user's uid.
    #[arg(long, default_value = "X-Remote-Uid", value_delimiter = ',', value_name = "NAMES")]
    requestheader_uid_headers: Vec<String>,
    /// Headers with the user's groups.
    #[arg(long, default_value = "X-Remote-Group", value_delimiter = ',', value_name = "NAMES")]
    requestheader_group_headers: Vec<String>,
    /// Prefixes of the headers with the user's extra attributes.
    #[arg(long, default_value = "X-Remote-Extra-", value_delimiter = ',', value_name = "PREFIXES")]
    requestheader_extra_headers_prefix: Vec<String>,
    #[command(flatten)]
    pub(crate) options: Options,
    /// Log verbosity: 2 and above for activity, 4 and above for everything [default: warnings, or what RUST_LOG says].
    #[arg(long, short, value_name = "LEVEL")]
    v: Option<u8>,
}

fn read(path: &Path) -> Result<String, Failure> {
    kube_api_compat::text::read(path).map_err(|error| format!("{}: {error}", path.display()).into())
}

impl Flags {
    /// Parses the command line and warns on stderr about flags that have no effect.
    ///
    /// # Errors
    /// Returns clap's errors, including the one for `--help`.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(ignored::FLAGS)
    }

    /// Returns the `tracing` log level for `-v`.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        stock_flags::level(self.v)
    }

    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let ([service_cidr] | [service_cidr, _]) = self.service_cluster_ip_range[..] else {
            return Err("--service-cluster-ip-range must not contain more than two entries".into());
        };
        Ok(Config {
            service_cidr,
            secondary_service_cidr: self.service_cluster_ip_range.get(1).copied(),
            advertise_address: self.advertise_address.unwrap_or_else(host::node_ip),
            advertise_port: self.secure_port,
            service_account_key: Some(self.signing_key()?),
            ..self.options.config()?
        })
    }

    /// Returns the service account signing key, generating one if needed, because controllers cannot work
    /// without tokens.
    fn signing_key(&self) -> Result<String, Failure> {
        if let Some(path) = &self.service_account_signing_key_file {
            return read(path);
        }
        tracing::warn!(
            "without --service-account-signing-key-file, service account tokens become invalid when this process exits"
        );
        let dir = tempfile::tempdir()?;
        let pki = Pki::open(dir.path(), Timestamp::now())?;
        Ok(pki.service_account_key().to_owned())
    }

    /// Opens the store that the flags select and returns an API server builder for it.
    pub(crate) async fn builder(&self) -> Result<kube_api::Builder, Failure> {
        let (store, stock_prefix) = match self.etcd_servers.as_slice() {
            [] => (Arc::new(MemoryStore::new()) as Arc<dyn Store>, None),
            urls if self.wait_for_etcd => (self.etcd.open_with_quorum(urls).await?, None),
            urls => self.etcd.open_any(urls).await?,
        };
        Ok(stock_prefix
            .into_iter()
            .fold(kube_api::ApiServer::builder(store), kube_api::Builder::stock_prefix))
    }

    /// Returns the serving config and the initial TLS config.
    pub(crate) fn serving(&self) -> Result<(ServeConfig, Arc<rustls::ServerConfig>), Failure> {
        let mut config = ServeConfig::default();
        config.drain = self.options.request_timeout.unsigned_abs();
        if self.http2_max_streams_per_connection > 0 {
            config.max_concurrent_streams = self.http2_max_streams_per_connection;
        }
        let (certificate, key) =
            self.certificate.files(self.advertise_address.unwrap_or(self.bind_address))?;
        let mut files = TlsFiles::new(&certificate, &key, &self.client_ca_file);
        files.proxies_ca.clone_from(&self.requestheader_client_ca_file);
        files.limits = self.tls.limits();
        let tls = files.follow(&mut config)?;
        Ok((config, tls))
    }

    fn request_headers(&self) -> RequestHeaders {
        let mut headers = RequestHeaders::default();
        headers.allowed_names.clone_from(&self.requestheader_allowed_names);
        headers.username.clone_from(&self.requestheader_username_headers);
        headers.uid.clone_from(&self.requestheader_uid_headers);
        headers.group.clone_from(&self.requestheader_group_headers);
        headers.extra_prefixes.clone_from(&self.requestheader_extra_headers_prefix);
        headers
    }

    /// Configures API aggregation: the client CA published to aggregated servers, front proxy authentication
    /// and the proxy client certificate.
    pub(crate) fn aggregation(&self, builder: Builder, serving: &ServeConfig) -> Result<Builder, Failure> {
        let mut builder = match &serving.client_ca {
            Some(authorities) => builder.client_authorities(authorities.clone()),
            None => builder,
        };
        if let Some(proxies) = &serving.front_proxies {
            builder = builder.front_proxies(proxies, self.request_headers());
        }
        if let Some((cert, key)) =
            self.proxy_client_cert_file.as_ref().zip(self.proxy_client_key_file.as_ref())
        {
            builder = builder.proxy_client_files(IdentityFiles::open(cert, key)?);
        }
        Ok(builder)
    }

    pub(crate) fn kubelet_connector(&self) -> Result<Option<TlsConnector>, Failure> {
        let Some((cert, key)) =
            self.kubelet_client_certificate.as_ref().zip(self.kubelet_client_key.as_ref())
        else {
            return Ok(None);
        };
        let ca = read(self.kubelet_certificate_authority.as_ref().unwrap_or(&self.client_ca_file))?;
        let connector = TlsConnector::new(&Identity { cert_pem: read(cert)?, key_pem: read(key)? }, &ca)?;
        Ok(Some(connector.following(&IdentityFiles::open(cert, key)?)))
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    /// The flags in kubeadm 1.35's static pod manifest.
    const KUBEADM: &str = "--advertise-address=192.0.2.1 --allow-privileged=true --authorization-mode=Node,RBAC
        --client-ca-file=/p/ca.crt --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true
        --etcd-cafile=/p/etcd/ca.crt --etcd-certfile=/p/apiserver-etcd-client.crt --etcd-keyfile=/p/apiserver-etcd-client.key
        --etcd-servers=https://127.0.0.1:2379 --kubelet-client-certificate=/p/apiserver-kubelet-client.crt
        --kubelet-client-key=/p/apiserver-kubelet-client.key --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
        --proxy-client-cert-file=/p/front-proxy-client.crt --proxy-client-key-file=/p/front-proxy-client.key
        --requestheader-allowed-names=front-proxy-client --requestheader-client-ca-file=/p/front-proxy-ca.crt
        --requestheader-extra-headers-prefix=X-Remote-Extra- --requestheader-group-headers=X-Remote-Group
        --requestheader-username-headers=X-Remote-User --secure-port=6443
        --service-account-issuer=https://kubernetes.default.svc.cluster.local --service-account-key-file=/p/sa.pub
        --service-account-signing-key-file=/p/sa.key --service-cluster-ip-range=10.96.0.0/12 --tls-cert-file=/p/apiserver.crt
        --tls-private-key-file=/p/apiserver.key";

    #[test]
    fn kubeadm_manifest_flags_parse() {
        let args = ["kube-apiserver"].into_iter().chain(KUBEADM.split_whitespace());
        let flags = Flags::try_parse_from(args).map_err(|error| error.to_string()).unwrap();
        assert_eq!(flags.etcd_servers, ["https://127.0.0.1:2379"]);
        assert_eq!(flags.options.kubelet_preferred_address_types, ["InternalIP", "ExternalIP", "Hostname"]);
    }

    #[test]
    fn every_upstream_flag_is_supported_or_ignored() {
        let command = stock_flags::command::<Flags>(ignored::FLAGS);
        command.clone().debug_assert();
        let known: Vec<&str> = command.get_arguments().filter_map(|arg| arg.get_long()).collect();
        let own: Vec<String> =
            Flags::command().get_arguments().filter_map(|arg| arg.get_long().map(str::to_owned)).collect();
        let upstream = include_str!("upstream.txt").split_whitespace();
        let missing: Vec<&str> = upstream.filter(|name| !known.contains(name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        let duplicate = ignored::FLAGS.iter().find(|(name, _)| own.iter().any(|own| own == name));
        assert_eq!(duplicate, None, "has an effect and is said to have none");
    }
}
