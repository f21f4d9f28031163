//! Encodes responses in the format that the client requested. Until this last step, objects are JSON.
//!
//! JSON passes through unchanged. Ordinary responses are re-encoded as a whole ([`encode_response`]), lists
//! item by item as the client reads (`list`), and watch events once for all watchers of the same format
//! ([`WatchFrameCache`]). Protobuf is written straight from the JSON text, and cached compactly (`protobuf`).

mod frames;
mod list;
mod pretty;
mod protobuf;
mod response;

#[cfg(test)]
mod tests;

pub use frames::WatchFrameCache;
use kube_api_http::format::{self, ResponseFormat};
pub use list::{ListEnvelope, encode_list};
pub use pretty::indent_response;
pub use protobuf::ProtobufWatchEncoder;
pub use response::encode_response;
