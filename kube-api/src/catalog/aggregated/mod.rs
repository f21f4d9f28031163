//! The state of aggregated APIs: the backend of each group version, and its discovery and OpenAPI documents.

pub(crate) mod apis;
pub(crate) mod backend;
pub(crate) mod documents;
pub(crate) mod identity;
pub(crate) mod openapi;
pub(crate) mod priority;
pub(crate) mod remote;
pub(crate) mod tls;

pub(crate) use apis::{AggregatedApi, AggregatedApis};
pub(crate) use backend::{ApiBackend, InProcessService};
pub(crate) use identity::headers as identity_headers;
pub(crate) use openapi::add as add_openapi;
pub(crate) use tls::ProxyClientCertificate;
