//! The `cluster console` subcommand, which serves the web UI on loopback.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use kube::config::{Kubeconfig, KubeconfigError};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, host, reach};
use kube_console::{Access, Console};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const MAX_CONNECTIONS: usize = 256;

#[derive(clap::Args, Debug)]
pub(super) struct ConsoleCommand {
    /// A named cluster, instead of the one in the kubeconfig.
    #[arg(conflicts_with_all = ["kubeconfig", "context"])]
    name: Option<String>,
    #[command(flatten)]
    clusters: super::named::ClustersDirFlag,
    /// Path to the kubeconfig file [default: as kubectl finds it, or else that of this machine's cluster].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current one].
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Port to listen on at 127.0.0.1 [default: a free one].
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
}

impl ConsoleCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let named = self.name.as_ref().map(|name| self.clusters.clusters().open(name)).transpose()?;
        let addresses = match &named {
            Some(cluster) => super::named::host_addresses_of(cluster).await,
            None => super::named::host_addresses(self.kubeconfig.as_deref(), self.context.as_deref()).await,
        };
        let path = named.map(|cluster| cluster.kubeconfig()).or(self.kubeconfig);

        let mut kubeconfig = load_kubeconfig(path.as_deref())?;
        kubeconfig.current_context = self.context.or(kubeconfig.current_context);
        let context = self.name.or(kubeconfig.current_context.clone()).unwrap_or_default();
        let config = client::config(kubeconfig).await?;
        let title = format!("{context} at {}", config.cluster_url.to_string().trim_end_matches('/'));
        let token = uuid::Uuid::new_v4().simple().to_string();
        let port = self.port.unwrap_or(0);
        let console = Console::new(reach::client(config)?, Access::token(&token))
            .titled(&title)
            .with_editor()
            .with_terminal();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener.map_err(|error| format!("listen on 127.0.0.1:{port}: {error}"))?;
        addresses.iter().for_each(|table| Progress::new().say(&format!("{table}\n")));
        Progress::new().say(&format!(
            "The console of {title}:\n\n  http://{}/#token={token}\n\nWhoever has this link acts as you, until Ctrl-C.",
            listener.local_addr()?
        ));
        shutdown.run_until_cancelled(serve(listener, console)).await;
        Ok(())
    }
}

pub(super) fn load_kubeconfig(path: Option<&Path>) -> Result<Kubeconfig, Failure> {
    let admin_kubeconfig = host::default_data_dir().join("admin.kubeconfig");
    if let Some(path) = path {
        return client::read_kubeconfig(path);
    }

    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let paths = Vec::from_iter(std::env::split_paths(&listed).filter(|path| !path.is_empty()));
    if !paths.is_empty() {
        let mut merged = Kubeconfig::default();
        for path in paths {
            merged = merged.merge(client::read_kubeconfig(&path)?)?;
        }
        return Ok(merged);
    }

    let own = std::env::home_dir().ok_or_else(|| KubeconfigError::FindPath.into());
    match own.and_then(|home| client::read_kubeconfig(&home.join(".kube/config"))) {
        Err(_) if admin_kubeconfig.exists() => client::read_kubeconfig(&admin_kubeconfig),
        read => read,
    }
}

async fn serve(listener: TcpListener, console: Console) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let (stream, service) = (TokioIo::new(stream), TowerToHyperService::new(console.clone()));
                    let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(stream, service);
                    connections.spawn(connection.with_upgrades());
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
        }
    }
}
