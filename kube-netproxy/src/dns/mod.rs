//! Cluster DNS: records for Services and pods, following version 1.1.0 of the Kubernetes DNS specification.
//!
//! This module is usable without the rest of the crate. [`Dns`] watches a cluster, serves DNS on sockets that the
//! caller opened, and forwards all other queries upstream. It answers only the cluster's own nodes and pods, unless
//! [`Config::clients`] names others.
//!
//! Upstream responses are cached for up to 30 s, including `NXDOMAIN`. An upstream that does not respond is tried last
//! for a while. Stub domains have their own nameservers. A [ConfigMap](Dns::with_config_map) can configure all these
//! servers, and [watched pods](Dns::with_pods_of) get their search path resolved server-side ([`AutopathMode`]).
//! [Another ConfigMap](Dns::with_custom_config_map) takes CoreDNS's `hosts`, `rewrite` and `forward` directives.
//!
//! DNSSEC and zone transfers are not supported.
//!
//! ```no_run
//! # async fn example(client: kube::Client) -> std::io::Result<()> {
//! use kube_netproxy::dns::{Config, Dns};
//! use tokio_util::sync::CancellationToken;
//!
//! let udp = tokio::net::UdpSocket::bind("10.96.0.10:53").await?;
//! let tcp = tokio::net::TcpListener::bind("10.96.0.10:53").await?;
//! let config = Config { upstreams: vec!["192.0.2.53:53".parse().unwrap()], ..Config::default() };
//! let dns = Dns::new(client, config).expect("the configuration is right");
//! tokio::spawn(dns.run(udp, tcp, CancellationToken::new()));
//! # Ok(())
//! # }
//! ```

mod autopath;
mod cache;
mod clients;
mod config;
mod config_map;
mod custom;
pub(crate) mod driver;
mod entry;
mod fairness;
mod forward;
mod framing;
mod listen;
mod message;
mod metrics;
mod records;
mod resolver;
mod settings;
pub(crate) mod snapshot;
pub(crate) mod upstreams;
mod watches;

pub use config::{AutopathMode, Config};
pub use driver::Dns;
pub use metrics::Metrics;
use records::{Answer, Records};
use upstreams::Upstreams;
