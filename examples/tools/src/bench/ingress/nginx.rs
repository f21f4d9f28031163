//! Runs nginx as a reverse proxy with one rule.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::{ADDRESS, ProxyUnderTest, thread_cpu_time};
use crate::Failure;
use crate::netproxy::netns::NetNamespace;

/// An nginx process with one worker, keepalive and no access log, to match our proxy. It is killed on drop.
pub(super) struct Nginx {
    child: Child,
    address: SocketAddr,
    _dir: TempDir,
}

impl Nginx {
    pub(super) async fn start(
        netns: &NetNamespace,
        program: &Path,
        server: SocketAddr,
    ) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        // Only picks a free port, because nginx binds its socket itself.
        let address = netns.run(|| TcpListener::bind(SocketAddr::from((ADDRESS, 0)))?.local_addr())??;
        std::fs::write(dir.path().join("nginx.conf"), config(address, server))?;
        let mut command = Command::new(program);
        command.arg("-p").arg(dir.path()).args(["-c", "nginx.conf", "-e", "error.log"]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = netns.run(move || command.spawn())?;
        let child = child.map_err(|error| format!("{}: {error}", program.display()))?;
        let nginx = Self { child, address, _dir: dir };
        for _ in 0..500 {
            if netns.run(move || TcpStream::connect(address).is_ok())? {
                return Ok(nginx);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err("nginx does not start".into())
    }
}

fn config(address: SocketAddr, server: SocketAddr) -> String {
    let temp_paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    format!(
        "daemon off; master_process off; pid nginx.pid;
events {{ worker_connections 1024; }}
http {{
    access_log off; keepalive_requests 1000000000; {}
    upstream web {{ server {server}; keepalive 64; keepalive_requests 1000000000; }}
    server {{
        listen {address}; server_name a.test;
        location / {{
            proxy_pass http://web; proxy_http_version 1.1;
            proxy_set_header Connection \"\"; proxy_set_header Host $host; proxy_set_header X-Real-IP $remote_addr;
            proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Host $host;
            proxy_set_header X-Forwarded-Proto $scheme;
        }}
    }}
}}
",
        temp_paths.join(" ")
    )
}

impl ProxyUnderTest for Nginx {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        thread_cpu_time(&self.child.id().to_string())
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // Errors are ignored because the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
