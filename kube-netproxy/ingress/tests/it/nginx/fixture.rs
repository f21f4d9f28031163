//! Runs the proxy and nginx in front of the same endpoints.

use std::net::SocketAddr;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kube_netproxy_ingress::Config;
use tempfile::TempDir;
use tokio::net::TcpStream;

use super::peers::{Endpoint, abandon, exchange};
use crate::endpoints::with_timeout;
use crate::{ProxyFixture, ProxyFixtureOptions, start_with};

/// Both proxies. Dropping this fails the test with all unexpected outcomes.
pub(super) struct Proxies {
    ours: ProxyFixture,
    /// `None` if nginx is not installed.
    nginx: Option<Nginx>,
    endpoints: Vec<Arc<Endpoint>>,
    failures: Vec<String>,
}

impl Proxies {
    /// Starts the proxies with one endpoint for each script.
    pub(super) async fn start(scripts: &[&str]) -> Self {
        Self::with_timeout(scripts, Config::default().response_timeout).await
    }

    pub(super) async fn with_timeout(scripts: &[&str], response_timeout: Duration) -> Self {
        let endpoints = futures::future::join_all(scripts.iter().map(|script| Endpoint::start(script))).await;
        let addresses: Vec<_> = endpoints.iter().map(|endpoint| endpoint.address).collect();
        let config = Config { response_timeout, ..Config::default() };
        let options = ProxyFixtureOptions { config, ..ProxyFixtureOptions::default() };

        let ours = start_with(options, &addresses, vec![]).await;
        let nginx = with_timeout(Nginx::start(&addresses, response_timeout)).await;
        Self { ours, nginx, endpoints, failures: Vec::new() }
    }

    pub(super) fn set_script(&self, script: &str) {
        self.endpoints.iter().for_each(|endpoint| *endpoint.script.lock() = script.to_owned());
    }

    /// Expects both outcomes to begin with `expected`, in which ` … ` stands for any text.
    pub(super) async fn agree(&mut self, request: &str, expected: &str) {
        self.differ(request, expected, expected).await;
    }

    pub(super) async fn differ(&mut self, request: &str, ours: &str, nginx: &str) {
        for (address, (name, expected)) in self.addresses().zip([("ours", ours), ("nginx", nginx)]) {
            let response = with_timeout(exchange(address, request)).await;
            let counts = self.endpoints.iter().map(|endpoint| &endpoint.complete_requests);
            let deliveries: usize = counts.map(|count| count.swap(0, Ordering::Relaxed)).sum();

            let outcome = format!("{response} delivered {deliveries} times");
            if !matches(&outcome, expected) {
                let script = self.endpoints[0].script.lock();
                self.failures.push(format!(
                    "{name}: {request:.99} to {script:.99}: {outcome:.400}, not {expected:.99}"
                ));
            }
        }
    }

    pub(super) async fn abandon(&self, request: &str) {
        for address in self.addresses() {
            with_timeout(abandon(address, request)).await;
        }
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        std::iter::once(self.ours.http).chain(self.nginx.as_ref().map(|nginx| nginx.address))
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        assert!(self.failures.is_empty() || std::thread::panicking(), "{:#?}", self.failures);
    }
}

fn matches(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split(" … ");
    let Some(rest) = text.strip_prefix(parts.next().unwrap()) else { return false };
    parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

struct Nginx {
    child: Child,
    address: SocketAddr,
    _dir: TempDir,
}

impl Nginx {
    async fn start(endpoints: &[SocketAddr], timeout: Duration) -> Option<Self> {
        if !test_support::require_programs(&["nginx"]) {
            return None;
        }

        let address = SocketAddr::from(([127, 0, 0, 1], test_support::reserve_port()));
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("nginx.conf"), config(address, endpoints, timeout)).unwrap();
        let mut command = Command::new("nginx");
        command.arg("-p").arg(dir.path()).args(["-c", "nginx.conf", "-e", "error.log"]);

        let nginx = Self { child: command.spawn().unwrap(), address, _dir: dir };
        while TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Some(nginx)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// Returns a configuration with ingress-nginx's defaults for buffering and retries.
fn config(address: SocketAddr, endpoints: &[SocketAddr], timeout: Duration) -> String {
    let modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temp_paths = modules.map(|name| format!("{name}_temp_path {name};")).concat();
    let servers: String =
        endpoints.iter().map(|endpoint| format!("server {endpoint} max_fails=0;")).collect();
    let timeout = timeout.as_millis();
    format!(
        "daemon off; master_process off; pid pid; error_log error.log; events {{}}
        http {{
            access_log off; {temp_paths}
            client_body_timeout {timeout}ms; proxy_read_timeout {timeout}ms;
            proxy_http_version 1.1; proxy_buffering off; proxy_set_header Host $http_host;
            proxy_next_upstream error timeout; proxy_next_upstream_tries 3;
            upstream web {{ {servers} }}
            server {{ listen {address}; return 404; }}
            server {{ listen {address}; server_name a.test; location / {{ proxy_pass http://web; }} }}
        }}"
    )
}
