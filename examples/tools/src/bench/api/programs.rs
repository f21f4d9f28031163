//! Runs API servers as child processes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use http::Method;
use kube_api::pki::{Pki, Subject};
use tokio::time::{Instant, sleep};

use super::client::ApiClient;
use crate::Failure;
use crate::server_process::ServerProcess;
use crate::store::machine;

/// The binary name of both our API server and upstream's.
pub(super) const NAME: &str = "kube-apiserver";
/// An audit policy that logs one `Metadata` event per request.
const AUDIT_POLICY: &str =
    "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nrules: [{level: Metadata}]";
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A kube-apiserver binary and the etcd binary to run it with.
#[derive(Clone, Debug)]
pub(super) struct ApiServerBinary {
    path: PathBuf,
    etcd: PathBuf,
    is_upstream: bool,
    is_pinned: bool,
}

impl ApiServerBinary {
    pub(super) fn ours(path: PathBuf, etcd: PathBuf) -> Self {
        Self { path, etcd, is_upstream: false, is_pinned: true }
    }

    pub(super) fn upstream(path: PathBuf, etcd: PathBuf) -> Self {
        Self { path, etcd, is_upstream: true, is_pinned: true }
    }

    /// Lets the server use all CPUs.
    pub(super) fn unpinned(self) -> Self {
        Self { is_pinned: false, ..self }
    }

    fn pin(&self, cpu: usize) -> Result<(), Failure> {
        if self.is_pinned { machine::pin(cpu) } else { Ok(()) }
    }

    /// Returns the extra flags that only upstream's kube-apiserver requires.
    fn extra_flags(&self, pki: &Path) -> Vec<String> {
        if !self.is_upstream {
            return Vec::new();
        }
        let key = format!("--service-account-key-file={}", pki.join("sa.pub").display());
        let issuer = "--service-account-issuer=https://kubernetes.default.svc.cluster.local";
        // With 1,000 CRDs on one slow core, the first `/openapi/v2` can take longer than the default of a minute.
        let rest = ["--service-cluster-ip-range=10.96.0.0/12", "--request-timeout=30m", issuer];
        rest.into_iter().map(str::to_owned).chain([key]).collect()
    }
}

/// A running API server with its own etcd. Both are killed on drop.
#[derive(Debug)]
pub(super) struct ApiServerProcess {
    pub(super) client: ApiClient,
    /// The etcd client URL.
    pub(super) store: String,
    /// The time from process start until `/readyz` passed.
    pub(super) start: Duration,
    address: SocketAddr,
    pki: Pki,
    api: ServerProcess,
    _etcd: ServerProcess,
    _dir: tempfile::TempDir,
}

impl ApiServerProcess {
    pub(super) async fn start(program: &ApiServerBinary) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let (etcd, store) = spawn_etcd(&program.etcd, dir.path())?;
        let pki = Pki::open(dir.path().join("pki"), jiff::Timestamp::now())?;
        // Writes the service account public key separately, because upstream's kube-apiserver cannot derive
        // it from a private key in this format.
        let accounts = rcgen::KeyPair::from_pem(pki.service_account_key())?;
        std::fs::write(pki.dir().join("sa.pub"), accounts.public_key_pem())?;
        let address = free_address()?;
        pki.server("apiserver", NAME, &["localhost"], &[address.ip()])?;
        let admin = pki.client("admin", &Subject::new("admin").organization("system:masters"))?;
        let client = ApiClient::new(address, &admin, pki.ca_pem())?;
        std::fs::write(pki.dir().join("audit.yaml"), AUDIT_POLICY)?;
        // Waits out etcd's leader election, which takes up to a second and is not measured.
        sleep(Duration::from_millis(1500)).await;
        program.pin(machine::SERVER_CPU)?;
        let started = Instant::now();
        let api = ServerProcess::spawn(&mut command(program, &store, address, pki.dir()));
        program.pin(machine::LOAD_CPU)?;
        let mut server =
            Self { client, store, start: Duration::ZERO, address, pki, api: api?, _etcd: etcd, _dir: dir };
        while !server.is_ready().await {
            if started.elapsed() > STARTUP_TIMEOUT {
                return Err(format!("{} does not start", program.path.display()).into());
            }
            sleep(Duration::from_millis(2)).await;
        }
        server.start = started.elapsed();
        Ok(server)
    }

    async fn is_ready(&self) -> bool {
        let Ok(mut connection) = self.client.connect().await else { return false };
        connection.call(Method::GET, "/readyz", "", "").await.is_ok()
    }

    /// Returns the client of a user who has no permissions yet.
    pub(super) fn client_of(&self, user: &str) -> Result<ApiClient, Failure> {
        let identity = self.pki.client(user, &Subject::new(user))?;
        ApiClient::new(self.address, &identity, self.pki.ca_pem())
    }

    pub(super) fn pid(&self) -> u32 {
        self.api.pid()
    }

    /// Returns the API server's CPU time in seconds, excluding etcd.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        machine::cpu_seconds(self.api.pid())
    }
}

fn spawn_etcd(etcd: &Path, dir: &Path) -> Result<(ServerProcess, String), Failure> {
    let [clients, peers] = [free_address()?, free_address()?].map(|address| format!("http://{address}"));
    let mut command = Command::new(etcd);
    command.arg("--data-dir").arg(dir.join("etcd")).args(["--logger", "zap", "--log-level", "error"]);
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    command.args(["--initial-cluster", &format!("default={peers}"), "--quota-backend-bytes", "8589934592"]);
    Ok((ServerProcess::spawn(&mut command)?, clients))
}

fn command(program: &ApiServerBinary, store: &str, address: SocketAddr, pki: &Path) -> Command {
    let mut command = Command::new(&program.path);
    command.args([
        "--etcd-servers",
        store,
        "--bind-address",
        "127.0.0.1",
        "--advertise-address",
        "192.0.2.1",
    ]);
    command.args(["--authorization-mode=Node,RBAC", "--secure-port", &address.port().to_string()]);
    let files = [
        ("--tls-cert-file", "apiserver.crt"),
        ("--tls-private-key-file", "apiserver.key"),
        ("--audit-policy-file", "audit.yaml"),
        ("--audit-log-path", "audit.log"),
        ("--client-ca-file", "ca.crt"),
        ("--service-account-signing-key-file", "sa.key"),
    ];
    for (flag, file) in files {
        command.arg(flag).arg(pki.join(file));
    }
    command.args(program.extra_flags(pki));
    command
}

fn free_address() -> Result<SocketAddr, Failure> {
    Ok(TcpListener::bind((IpAddr::V4(Ipv4Addr::LOCALHOST), 0))?.local_addr()?)
}
