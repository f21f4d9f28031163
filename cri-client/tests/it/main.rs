//! Integration tests: the generated code, an unreachable runtime, and Debian's containerd.

mod codegen;
mod containerd;
mod image;
mod root_containerd;

use cri_client::{Client, Error};

#[tokio::test]
async fn connect_to_missing_socket_returns_unreachable() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let error =
        Client::connect(dir.path().join("none.sock"), Default::default()).await.expect_err("nobody listens");
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
}
