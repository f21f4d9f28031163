//! Clients for a runtime's streaming URLs: exec and attach over a WebSocket with Kubernetes' channel subprotocols, and
//! port-forward over SPDY, since WebSocket channels cannot be closed individually.
//!
//! WebSocket frames are binary, and the first byte is the channel: 0 stdin, 1 stdout, 2 stderr, 3 the final status (a
//! Kubernetes `Status` in JSON), 4 terminal size. `v5.channel.k8s.io` adds 255, which closes the channel given in the
//! second byte. It is preferred, since with `v4.channel.k8s.io` a command never sees EOF on stdin.

mod forward;
mod frame;
mod session;
pub(crate) mod spdy;

pub use forward::{PortForwardStream, forward, forward_over};
pub use session::{Exit, Session, TerminalSize, open, open_over};
