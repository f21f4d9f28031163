//! The `cluster console` subcommand, which serves the web UI on loopback.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, reach};
use kube_console::{Access, Console};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::context::load_kubeconfig;
use super::named::{self, ClustersDirFlag};

const MAX_CONNECTIONS: usize = 256;
/// The pause after a failed `accept`, without which a lasting error would keep the loop spinning.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(clap::Args, Debug)]
pub(super) struct ConsoleCommand {
    /// A named cluster, instead of the one in the kubeconfig.
    #[arg(conflicts_with_all = ["kubeconfig", "context"])]
    name: Option<String>,
    #[command(flatten)]
    clusters: ClustersDirFlag,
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
        // The addresses that the console shows for a named cluster exist only inside it, so those on the host are printed.
        let context = self.context.as_deref();
        let (kubeconfig_path, host_addresses) = match &self.name {
            Some(name) => {
                let cluster = self.clusters.clusters().open(name)?;
                (Some(cluster.kubeconfig()), named::host_addresses_of(&cluster).await)
            }
            None => {
                (self.kubeconfig.clone(), named::host_addresses(self.kubeconfig.as_deref(), context).await)
            }
        };

        let kubeconfig = load_kubeconfig(kubeconfig_path.as_deref(), context)?;
        let cluster_name = self.name.or(kubeconfig.current_context.clone()).unwrap_or_default();
        let config = client::config(kubeconfig).await?;
        let title = format!("{cluster_name} at {}", config.cluster_url.to_string().trim_end_matches('/'));

        // Every user of the host can reach loopback, so the console requires a random token.
        let token = uuid::Uuid::new_v4().simple().to_string();
        let console = Console::new(reach::client(config)?, Access::token(&token))
            .titled(&title)
            .with_editor()
            .with_terminal();

        let port = self.port.unwrap_or(0);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .map_err(|error| format!("listen on 127.0.0.1:{port}: {error}"))?;

        if let Some(table) = host_addresses {
            Progress::new().say(&format!("{table}\n"));
        }
        Progress::new().say(&format!(
            "The console of {title}:\n\n  http://{}/#token={token}\n\nWhoever has this link acts as you, until Ctrl-C.",
            listener.local_addr()?
        ));

        shutdown.run_until_cancelled(serve(listener, console)).await;
        Ok(())
    }
}

/// Serves connections until the future is dropped, which closes them all.
async fn serve(listener: TcpListener, console: Console) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // A connection that has ended, even with an error, only makes room for another.
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let service = TowerToHyperService::new(console.clone());
                    let connection = http1::Builder::new()
                        .timer(TokioTimer::new())
                        .serve_connection(TokioIo::new(stream), service);
                    connections.spawn(connection.with_upgrades());
                }
                // The listener stays usable after an aborted connection or a lack of file descriptors, so the
                // open connections are kept.
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            },
        }
    }
}
