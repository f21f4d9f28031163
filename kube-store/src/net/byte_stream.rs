use tokio::io::{AsyncRead, AsyncWrite};

/// A byte stream over any transport.
pub(crate) trait AsyncByteStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<C: AsyncRead + AsyncWrite + Unpin + Send> AsyncByteStream for C {}
