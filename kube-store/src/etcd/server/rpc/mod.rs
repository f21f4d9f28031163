//! A minimal gRPC server directly on HTTP/2, for the hot methods.
//!
//! A general-purpose server costs several times as much as a transaction: a task per request, a router and
//! boxed bodies. Here one task serves a connection and all its calls. All responses completed by one commit
//! are therefore written together, and the hot methods go from bytes to the store and back without hand-offs.
//! Other methods and non-gRPC requests are forwarded to the tonic services.

mod batched;
mod bridge;
mod connection;
mod deadline;
mod messages;
mod output;
mod range_encoder;
mod unary;

pub(super) use self::connection::{H2Responder, serve};
pub(super) use self::deadline::{deadline_exceeded, grpc_timeout, wait_for_deadline};
pub(super) use self::messages::{GRPC_PREFIX_LEN, MessageDecoder, too_large};
pub(super) use self::output::{ClientDisconnectedError, ResponseSender, send_error};
