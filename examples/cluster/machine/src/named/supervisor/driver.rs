//! Sets up the supervisor, and serves the requests of commands.

use std::fs::File;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::roles;
use kube_node::internal::network::Lan;
use kube_node::internal::shim::node::unshare_net_ipc_uts;
use parking_lot::Mutex;
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::nodes::Nodes;
use super::ports::Ports;
use super::{files, relay, services};
use crate::host::preflight::runtime::MODULES_REMEDY;
use crate::host::rootless::hold;
use crate::named::NamedCluster;
use crate::named::layout::{self, RUN, SUPERVISOR};
use crate::named::plan::GATEWAY;
use crate::named::protocol::{self, Request, Response};

struct Supervisor {
    cluster: NamedCluster,
    nodes: Arc<Nodes>,
    ports: Arc<Ports>,
    service_watch: Mutex<JoinSet<()>>,
}

/// Takes the steps of a [holder](hold), and then serves until it is killed. The nodes end with it.
pub(in crate::named) fn run(dir: &Path) -> ExitCode {
    let cgroup = match hold::become_root() {
        Ok(cgroup) => cgroup,
        Err(error) => return hold::fail_step(&error),
    };

    roles::main_on(
        Builder::new_current_thread(),
        LogSetup::server(LogFlags::default()),
        |shutdown| async move {
            let (supervisor, listener) = match Supervisor::new(dir, cgroup) {
                Ok(started) => started,
                Err(error) => {
                    // This tells the waiting command. The exit code comes from the returned error.
                    let _ = hold::fail_step(&error);
                    return Err(error);
                }
            };
            tokio::spawn(files::rotate_logs(supervisor.cluster.clone()));
            tokio::spawn(Arc::new(supervisor).serve(listener));

            let run_dir = File::open(dir.join(RUN))?;
            shutdown.run_until_cancelled(files::wait_until_deleted(run_dir)).await;
            Ok(())
        },
    )
}

/// Creates a network namespace on a thread of its own, so that the supervisor stays in the host's.
fn create_network_namespace() -> Result<File, Failure> {
    let thread = std::thread::Builder::new().spawn(|| {
        unshare_net_ipc_uts()?;
        File::open("/proc/thread-self/ns/net")
    })?;
    let namespace = thread.join().map_err(|_| "a thread has panicked")??;
    Ok(namespace)
}

impl Supervisor {
    fn new(dir: &Path, cgroup: Option<String>) -> Result<(Self, UnixListener), Failure> {
        let namespace = create_network_namespace()?;
        hold::next_step()?;

        let cluster = NamedCluster::read(dir)?;
        rustix::stdio::dup2_stderr(layout::open_log(dir, SUPERVISOR)?)?;
        files::install_program(dir)
            .map_err(|error| format!("copy this program to {}: {error}", dir.display()))?;

        let lan = Lan::new(namespace, GATEWAY);
        let lan = lan.map_err(|error| format!("cannot create a bridge ({error}): {MODULES_REMEDY}"))?;
        let nodes = Arc::new(Nodes::new(&cluster, lan, cgroup));
        let ports = Arc::new(Ports::open(&cluster, &nodes)?);
        let listener = protocol::listen(dir)?;

        hold::next_step()?;
        Ok((Self { cluster, nodes, ports, service_watch: Mutex::default() }, listener))
    }

    async fn serve(self: Arc<Self>, listener: UnixListener) {
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a command's connection, retrying");
                    tokio::time::sleep(relay::RETRY_DELAY).await;
                    continue;
                }
            };

            let supervisor = self.clone();
            tokio::spawn(async move {
                if let Err(error) = supervisor.respond(stream).await {
                    tracing::debug!(%error, "failed to respond to a command");
                }
            });
        }
    }

    async fn respond(self: Arc<Self>, mut stream: UnixStream) -> Result<(), Failure> {
        let request = protocol::receive(&mut stream).await?;
        let outcome = self.handle(request).await;

        let response: Response = outcome.map(|()| self.ports.endpoints()).map_err(|error| error.to_string());
        protocol::send(&mut stream, &response).await
    }

    async fn handle(&self, request: Request) -> Result<(), Failure> {
        self.nodes.reload();
        match request {
            Request::Endpoints => return Ok(()),
            Request::StopNode(name) => return self.nodes.stop(&name).await,
            Request::StartNode(name) => self.nodes.start_one(&name, None).await?,
            Request::JoinNode(name, credentials) => self.nodes.start_one(&name, Some(credentials)).await?,
            Request::Start => self.nodes.start_all().await?,
        }

        // A start may have changed the credentials, so the watch of Services gets a new client.
        files::write_kubeconfig(&self.cluster, self.ports.api_port)?;
        let client = self.cluster.client().await?;
        let watch = services::publish(client, self.ports.clone()).await;
        // Dropping the previous watch aborts its task.
        *self.service_watch.lock() = watch;
        Ok(())
    }
}
