//! A node's certificates: TLS bootstrapping with a bootstrap token, and certificate rotation.
//!
//! This is the standard kubelet TLS bootstrap, so either side may be upstream Kubernetes. The node generates
//! its keys, which never leave it, and submits a `CertificateSigningRequest` for `system:node:NAME` in the
//! group `system:nodes` to the signer `kubernetes.io/kube-apiserver-client-kubelet`. With that identity it
//! then requests a certificate from `kubernetes.io/kubelet-serving`. Approval is up to the cluster, and the
//! node waits for it.
//!
//! | type | purpose |
//! |---|---|
//! | [`ClientIdentity`] | the node's client certificate, as a [`kube::Client`] that always uses the latest one |
//! | [`ServingIdentity`] | the kubelet's serving certificate, as a resolver that is consulted at each TLS handshake |
//!
//! Both certificates are stored under upstream's file names (`kubelet-client-current.pem`,
//! `kubelet-server-current.pem`) and are rotated at 70 to 90 % of their lifetime, without a restart. An
//! expired client certificate cannot be renewed; the node then needs a bootstrap token again.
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
//! let identity = match ClientIdentity::load(&config, connect)? {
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

mod certificate;
mod client;
pub(crate) mod cluster_info;
mod config;
mod csr;
pub(crate) mod hash;
mod manager;
mod request;
pub(crate) mod rotation_metrics;
mod serving;
#[cfg(test)]
mod tests;
pub(crate) mod token;

pub use certificate::NodeCertificate;
pub use client::ClientIdentity;
pub use config::IdentityConfig;
pub use serving::ServingIdentity;
