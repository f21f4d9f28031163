//! Generated from `proto/cri-v1.proto`.
#![expect(missing_docs, reason = "generated code; the messages are documented by the CRI specification")]
#![expect(clippy::too_many_lines, clippy::allow_attributes_without_reason, reason = "generated code")]

/// The messages and gRPC services of CRI v1.
///
/// The modules `runtime_service_server` and `image_service_server` require the `server` feature. To serve CRI
/// without implementing every RPC, see `CriServer` in `kube-node`.
#[rustfmt::skip]
pub mod runtime_v1;
