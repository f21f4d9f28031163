//! Runs nginx as a reverse proxy with one rule.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::{ADDRESS, ClientProtocol, HOST, ProxyUnderTest, ServerCertificate, thread_cpu_time};
use crate::Failure;
use crate::netproxy::netns::NetNamespace;
use crate::server_process::ServerProcess;

/// An nginx process with one worker, keepalive, no access log and the forwarding headers of ingress-nginx, to match
/// our proxy. It is killed on drop.
pub(super) struct Nginx {
    child: ServerProcess,
    http: SocketAddr,
    https: SocketAddr,
    _dir: TempDir,
}

impl Nginx {
    pub(super) async fn start(
        netns: &NetNamespace,
        program: &Path,
        server: SocketAddr,
        certificate: &ServerCertificate,
    ) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        // Only picks free ports, because nginx binds its sockets itself.
        let [http, https] =
            netns.run(|| [0, 0].map(|port| TcpListener::bind(SocketAddr::from((ADDRESS, port)))))?;
        let http = http?.local_addr()?;
        let https = https?.local_addr()?;
        std::fs::write(dir.path().join("nginx.conf"), config(http, https, server))?;
        std::fs::write(dir.path().join("tls.crt"), &certificate.cert_pem)?;
        std::fs::write(dir.path().join("tls.key"), &certificate.key_pem)?;
        let mut command = Command::new(program);
        command.arg("-p").arg(dir.path()).args(["-c", "nginx.conf", "-e", "stderr"]);
        let child = netns.run(move || ServerProcess::spawn(&mut command))??;
        let nginx = Self { child, http, https, _dir: dir };
        for _ in 0..500 {
            if netns.run(move || TcpStream::connect(https).is_ok())? {
                return Ok(nginx);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err("nginx does not start".into())
    }
}

fn config(http: SocketAddr, https: SocketAddr, server: SocketAddr) -> String {
    let temp_paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
    access_log off; keepalive_requests 1000000000; {}
    upstream web {{ server {server}; keepalive 64; keepalive_requests 1000000000; }}
    server {{
        listen {http}; listen {https} ssl http2; server_name {HOST};
        ssl_certificate tls.crt; ssl_certificate_key tls.key; ssl_protocols TLSv1.3;
        location / {{
            proxy_pass http://web; proxy_http_version 1.1;
            proxy_set_header Connection \"\"; proxy_set_header Host $host; proxy_set_header X-Real-IP $remote_addr;
            proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Host $host;
            proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Scheme $scheme; proxy_set_header X-Scheme $scheme;
            proxy_set_header X-Request-ID $request_id;
        }}
    }}
}}
",
        temp_paths.join(" ")
    )
}

impl ProxyUnderTest for Nginx {
    fn address(&self, protocol: &ClientProtocol) -> SocketAddr {
        if protocol.is_encrypted() { self.https } else { self.http }
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        thread_cpu_time(&self.child.pid().to_string())
    }
}
