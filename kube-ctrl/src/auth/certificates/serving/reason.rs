//! The reasons for which a kubelet serving CSR is not auto-approved.

use crate::auth::certificates::request::{ParseCsrError, ValidationError};
use crate::runner::Key;
use std::net::IpAddr;
use x509_parser::error::X509Error;
use x509_parser::nom;

/// The reason that a CSR is left to manual approval.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManualApprovalReason {
    #[error("the CSR cannot be parsed")]
    UnparsableRequest(#[source] ParseCsrError),
    #[error("the subject alternative names cannot be parsed")]
    UnparsableNames(#[source] nom::Err<X509Error>),
    #[error("an IP address SAN cannot be parsed")]
    UnparsableIp,
    #[error(transparent)]
    Invalid(ValidationError),
    #[error("common name {common_name:?} is not the requester")]
    NotRequester { common_name: String },
    #[error("the API server is at {ip}")]
    ApiServerMachine { ip: IpAddr },
    #[error("{requested} is reserved")]
    Reserved { requested: String },
    #[error("{requested} is not the node's own name")]
    NotOwnName { requested: String },
    #[error("{requested} is not the node's address")]
    NotOwnAddress { requested: IpAddr },
    #[error("{requested} is the name of {owner}")]
    NameOfOtherNode { requested: String, owner: String },
    #[error("{requested} is the address of {owner}")]
    AddressOfOtherNode { requested: IpAddr, owner: String },
    #[error("{requested} is the load balancer address of Service {}/{}", .service.namespace, .service.name)]
    LoadBalancerAddress { requested: String, service: Key },
}
