//! SPDY/3.1 as Kubernetes uses it after an HTTP/1.1 upgrade: streams multiplexed over one connection, each with
//! headers.
//!
//! A [`Session`] is the client or the server side. The client opens streams, and each direction is closed independently
//! (half-close); a stream that is dropped before that is reset.
//!
//! **Limits.** There is no flow control: the widely used Go implementation neither sends nor honours window
//! updates, so a window would stall after 64 KiB. Memory is bounded instead: a session buffers 4 MiB of
//! unread data and stops reading while the buffer is full; streams beyond 2048 are refused; a frame may have
//! 16 KiB of headers, compressed or decompressed. A protocol violation closes the connection.

mod codec;
mod dictionary;
mod frame;
mod session;
mod stream;

pub use frame::Headers;
pub use session::Session;
pub use stream::{Reader, Stream, StreamEnded, Writer};
