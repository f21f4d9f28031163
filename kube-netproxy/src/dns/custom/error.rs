//! The reasons why a part of a Corefile is ignored.

use std::num::ParseIntError;

use hickory_proto::rr::Name;

use crate::dns::config_map::InvalidNameserver;

/// The reason why a directive or a server block is ignored. Its text ends up in an Event on the ConfigMap.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectiveError {
    #[error("only hosts, rewrite and forward are supported")]
    UnsupportedDirective,
    #[error("responses are always cached for up to 30 s")]
    UnsupportedCache,
    #[error("the option {0} is not supported")]
    UnsupportedOption(String),
    #[error("only `answer auto` or `answer name` may follow FROM TO")]
    UnsupportedAnswer,
    /// The arguments do not have the given form.
    #[error("expected {0}")]
    Usage(&'static str),
    #[error("{0:?} is not a domain name")]
    InvalidName(String),
    #[error("{0:?} is neither an IP address nor an option")]
    InvalidAddress(String),
    #[error("ttl: {0}")]
    InvalidTtl(#[source] ParseIntError),
    #[error(transparent)]
    InvalidNameserver(#[from] InvalidNameserver),
    #[error(transparent)]
    InvalidRegex(#[from] regex::Error),
    #[error("{0:?} is not a domain on port 53")]
    InvalidZone(String),
    #[error("the default block serves {0}, so use a key that ends in .override")]
    DefaultZone(Box<Name>),
    #[error("an earlier block serves {0}")]
    DuplicateZone(Box<Name>),
}
