//! Encodes responses in the format that the client requested. Until this last step, objects are JSON.
//!
//! JSON passes through unchanged. Ordinary responses are re-encoded as a whole ([`encode_response`]), lists
//! item by item as the client reads (`list`), and watch events once for all watchers of the same format
//! ([`WatchFrameCache`]).

mod frames;
mod lengths;
mod list;
mod response;

#[cfg(test)]
mod tests;

pub use frames::WatchFrameCache;
use kube_api_http::format::{self, ResponseFormat};
pub(crate) use lengths::ProtobufLengths;
pub use list::{ListEnvelope, encode_list};
pub use response::encode_response;
