//! Outbound calls from the API server to webhooks and identity providers. Extension API servers use the same
//! Service resolution, TLS trust and connection pool.
//!
//! Every call has a deadline and a response size limit. Redirects are followed only to HTTPS URLs, and
//! response bodies are never logged. Destinations are checked by the IP address that is dialed, not by a host
//! name that could later resolve differently (see [`address`]).

mod address;
mod client;
pub(crate) mod egress;
mod error;
mod http1;
mod kubeconfig;
mod metrics;
mod pool;
mod service;
mod static_url;
mod target;
mod tls;

pub(crate) use address::{LoopbackPolicy, check_address};
pub(crate) use client::OutboundClient;
pub(crate) use error::{RequestError, ServiceError, TargetError, TransportError};
pub(crate) use http1::http1_builder;
pub(crate) use kubeconfig::KubeconfigMode;
pub use metrics::ClientRequestRecorder;
pub(crate) use metrics::{RestClientCollector, WebhookCertificateCollector};
pub(crate) use pool::ConnectionPool;
pub(crate) use service::resolve_service;
pub(crate) use target::OutboundTarget;
pub(crate) use tls::{ClientTlsError, bundle_verifier, client_config, client_config_with_verifier};
