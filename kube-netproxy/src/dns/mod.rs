//! Cluster DNS: names for services and pods, after the Kubernetes DNS specification, version 1.1.0.
//!
//! Usable without the rest of the crate. [`Records`] answers questions from what it knows and does nothing else; [`Dns`] keeps
//! one up to date from a cluster, speaks DNS over sockets that the caller opened, and forwards what is not the cluster's.
//!
//! Answers of others are kept for as long as they hold, also that there is no such name. A server that does not answer is asked after the others for a
//! while. Stub domains have servers of their own. A [ConfigMap](Dns::with_config_map) can name all these servers, and
//! [pods that are known](Dns::with_pods_of) get [`Shortcuts`] through their search lists.
//!
//! It does no DNSSEC and no zone transfers.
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

mod amend;
mod cache;
mod config;
mod driver;
mod entry;
mod follow;
mod forward;
mod listen;
mod records;
mod reply;
mod resolver;
mod search;
mod upstreams;

pub use config::Config;
pub use driver::Dns;
pub use records::{Answer, Records};
pub use search::Shortcuts;
pub use upstreams::Upstreams;
