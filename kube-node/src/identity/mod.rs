//! A node's own certificates: how a machine that is given a token gets them, and how they are renewed while it works.
//!
//! It is Kubernetes' TLS bootstrap, so that either side may be a stock one. The machine makes its keys, which never leave it, and asks for
//! certificates through the API (`CertificateSigningRequest`): as `system:node:NAME` of `system:nodes` for
//! `kubernetes.io/kube-apiserver-client-kubelet`, and once it is that for `kubernetes.io/kubelet-serving`. Who approves is the cluster's
//! business; until somebody has, the request waits.
//!
//! | type | what it keeps |
//! |---|---|
//! | [`ClientIdentity`] | who the node is to the API server: a [`kube::Client`] that always shows the newest certificate |
//! | [`ServingIdentity`] | what the kubelet serves logs and commands with, as something that TLS asks at each handshake |
//! | [`ClusterInfo`] | the cluster-info ConfigMap, verified with [`BootstrapToken`] and [`KeyHash`] |
//!
//! Both identities are kept in a folder under upstream's names (`kubelet-client-current.pem`, `kubelet-server-current.pem`) and renewed after 70 to
//! 90 % of their life, without a restart. One that has ended can renew nothing: the machine needs a token again.
//!
//! ```no_run
//! # async fn example(shutdown: tokio_util::sync::CancellationToken) -> Result<(), Box<dyn std::error::Error>> {
//! use kube_node::identity::{ClientIdentity, IdentityConfig, NodeCertificate, ServingIdentity};
//!
//! /// Whatever the program makes its clients with.
//! fn connect(certificate: &NodeCertificate) -> kube::Result<kube::Client> {
//! #   let _ = certificate;
//!     // A kube::Config of the server, with this certificate and its key.
//! #   unimplemented!()
//! }
//! let newcomer: kube::Client = // one that shows the bootstrap token
//! #   unimplemented!();
//! let config = IdentityConfig::new("node-1", "/var/lib/kubelet/pki");
//! let identity = match ClientIdentity::kept(&config, connect)? {
//!     Some(identity) => identity,
//!     None => ClientIdentity::request(&config, &newcomer, connect).await?,
//! };
//! let client = identity.client(); // for the kubelet
//! let serving = ServingIdentity::open(&config)?;
//! let resolver = serving.resolver(); // for the kubelet's server
//! tokio::spawn(identity.run(shutdown.clone()));
//! tokio::spawn(serving.run(client, shutdown));
//! # let _ = resolver;
//! # Ok(())
//! # }
//! ```

mod ask;
mod certificate;
mod client;
mod cluster_info;
mod config;
mod hash;
mod keeper;
mod request;
mod serving;
#[cfg(test)]
mod tests;
mod token;

pub use certificate::NodeCertificate;
pub use client::ClientIdentity;
pub use cluster_info::{ClusterInfo, DiscoveryError};
pub use config::IdentityConfig;
pub use hash::KeyHash;
pub use serving::ServingIdentity;
pub use token::BootstrapToken;
