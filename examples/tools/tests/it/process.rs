//! Test helpers for child processes.

use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// A child process that is killed on drop.
pub(crate) struct ChildGuard(pub(crate) Child);

impl ChildGuard {
    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.0.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a loopback address whose port is free and reserved for the caller.
pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", test_support::reserve_port())
}

/// The timeout for an HTTP endpoint to return the expected response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls an HTTP endpoint until its response contains `expected`.
pub(crate) async fn wait_for_response(address: &str, path: &str, expected: &str) {
    let poll = async {
        while !http_get(address, path).await.is_ok_and(|text| text.contains(expected)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, poll).await;
    assert!(result.is_ok(), "{address}{path} never says {expected}");
}

async fn http_get(address: &str, path: &str) -> std::io::Result<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}
