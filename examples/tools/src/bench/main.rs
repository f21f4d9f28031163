//! Benchmarks our components, alongside upstream's if their binaries are given, in one process tree. Prints
//! one line per measurement.
#![expect(clippy::print_stdout, reason = "a command-line tool")]

mod api;
mod cluster;
mod ctrl;
mod growth;
mod idle;
mod ingress;
mod measurement;
mod memory;
mod namespace;
mod netproxy;
mod node;
mod plan;
mod progress;
mod scale;
mod sched;
mod server_process;
mod store;
mod tls;
mod watchdog;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use kube_cluster::cli::{Failure, roles};

use measurement::{Measurement, per_second};
use watchdog::guard;

/// Runs a benchmark and prints each measurement's name, our value, the upstream value and their ratio,
/// separated by tabs. Values are per second unless the name ends in a unit. A ratio above 1 favours ours;
/// with pairs of runs, its 95% confidence interval follows. Progress goes to standard error.
#[derive(Parser)]
#[command(version)]
struct BenchFlags {
    /// Directory of the upstream binaries to compare with (etcd, kube-scheduler, kube-controller-manager,
    /// kube-proxy, kubelet, nginx); without it, only our components run.
    #[arg(long, global = true, value_name = "DIR")]
    peer_bin: Option<PathBuf>,
    /// The timeout of each step or phase, in minutes.
    #[arg(long, global = true, default_value_t = 30, value_name = "MINUTES")]
    timeout: u64,
    #[command(subcommand)]
    what: BenchSubcommand,
}

#[derive(Subcommand)]
enum BenchSubcommand {
    /// Benchmark kube-store against etcd.
    Store(store::StoreBenchOptions),
    /// Benchmark the API server in-process; with --peer-bin, compare ours and upstream's as separate
    /// processes, each with its own etcd.
    Api(api::ApiBenchOptions),
    /// Benchmark the scheduler on 5,000 hollow nodes: scheduling decisions, and pods bound through our API
    /// server; with --peer-bin, compare ours and upstream's as separate processes.
    Sched {
        /// Run only this workload: basic, affinity, anti-affinity, ns-anti-affinity, spread or preemption.
        shape: Option<String>,
    },
    /// Benchmark what-if scheduling: trying the drain of each node, against scheduling all pods once.
    Plan {
        /// The number of nodes, with 30 pods each.
        #[arg(long, default_value_t = 5000)]
        nodes: usize,
    },
    /// Benchmark the controller manager as a separate process, with our API server and simulated nodes: 5,000
    /// pods, deleting a namespace and an owner with 10,000 objects each, and a restart with 100,000 objects.
    Ctrl(ctrl::ControllerBenchOptions),
    /// Benchmark cluster DNS, and our Service rules against those of kube-proxy's nftables mode as loaded by
    /// nft; with --peer-bin, also run upstream's kube-proxy on the same objects. Requires root.
    Netproxy(netproxy::NetproxyBenchOptions),
    /// Benchmark small responses through the Ingress proxy; with --peer-bin, compare with nginx. Requires root.
    Ingress(ingress::IngressBenchOptions),
    /// Benchmark our kubelet and runtime: pod startup, memory, idle CPU and leaks; with --peer-bin, compare
    /// with upstream's kubelet and containerd. Requires root, a static busybox, and `cluster` and `kubelet`
    /// next to this binary.
    Node(node::NodeBenchOptions),
    /// Benchmark `kubectl port-forward` and `kubectl exec` in both directions: throughput, and the CPU time of
    /// the API server, kubelet, runtime and shims; with --peer-bin, compare with upstream's and containerd.
    /// Requires kubectl, and the same as `node`.
    Streams(node::streams::StreamsBenchOptions),
    /// Benchmark the whole cluster: startup time, memory and running 100 pods. Requires root.
    Cluster,
    /// Benchmark a `cluster` without pods: CPU, wake-ups, bytes written and memory of all its processes; with
    /// --peer-bin, compare with upstream's control plane, kubelet and containerd. Has the requirements of `node`.
    Idle(idle::IdleBenchOptions),
    /// Benchmark the control plane with thousands of simulated nodes of 30 pods each; with --peer-bin,
    /// compare with upstream's. Requires root, and `cluster` next to this binary.
    Scale(scale::ScaleBenchOptions),
    /// Benchmark a whole `cluster` with simulated nodes: starting a Deployment of 5,000 pods, and deleting
    /// its namespace. Requires root.
    Pods(scale::bulk_pods::PodsBenchOptions),
    /// Count the instructions, store writes and watch bytes of two `cluster` binaries for each API verb and
    /// for a pod's whole life, and fail if one rose by over 5%. Requires root and valgrind.
    Compare(scale::compare::CompareOptions),
    /// Create N and 10 N objects of each kind in a new `cluster`, and print the ratios of its CPU time and
    /// memory; above 13, something grows faster than the work. Requires root.
    Growth(growth::GrowthBenchOptions),
    /// Benchmark `TestCluster`: its startup time, compared with upstream's kube-apiserver if --peer-bin is
    /// set, and the memory of 100 clusters in one process.
    TestCluster,
    /// Benchmark `cluster create` with three nodes: the time until they are Ready, and their memory; with
    /// --peer-bin, compare with upstream's kube-apiserver alone. Requires `cluster` next to this binary.
    Create,
}

fn main() -> ExitCode {
    let flags = BenchFlags::parse();
    roles::main(|shutdown| async move {
        let needs_namespaces = matches!(
            flags.what,
            BenchSubcommand::Node(_) | BenchSubcommand::Streams(_) | BenchSubcommand::Idle(_)
        );
        if needs_namespaces && node::BenchEnvironment::current().is_none() {
            return node::run_in_namespaces(shutdown).await;
        }

        watchdog::start(Duration::from_secs(flags.timeout.saturating_mul(60)), shutdown)?;
        run(flags.what, flags.peer_bin.as_deref()).await.map_err(|error| watchdog::explain(&error))
    })
}

/// Benchmarks with their own thread or cleanup call [`guard`] themselves.
async fn run(what: BenchSubcommand, peer_bin: Option<&Path>) -> Result<(), Failure> {
    match what {
        BenchSubcommand::Store(options) => print(&store::run(peer_bin, options).await?),
        BenchSubcommand::Api(options) if peer_bin.is_some() || options.has_store() => {
            print(&api::compare_with_upstream(peer_bin, options).await?)
        }
        BenchSubcommand::Api(_) => print(&guard(api::run()).await?),
        BenchSubcommand::Sched { shape } => print(&guard(sched::run(peer_bin, shape.as_deref())).await?),
        BenchSubcommand::Plan { nodes } => print(&plan::run(nodes)?),
        BenchSubcommand::Ctrl(options) => print(&guard(ctrl::run(peer_bin, &options)).await?),
        BenchSubcommand::Netproxy(options) => print(&guard(netproxy::run(peer_bin, &options)).await?),
        BenchSubcommand::Ingress(options) => print(&guard(ingress::run(peer_bin, &options)).await?),
        BenchSubcommand::Node(options) => print(&guard(node::run(peer_bin, options)).await?),
        BenchSubcommand::Streams(options) => print(&guard(node::streams::run(peer_bin, options)).await?),
        BenchSubcommand::Cluster => print(&cluster::run().await?),
        BenchSubcommand::Idle(options) => print(&guard(idle::run(peer_bin, options)).await?),
        BenchSubcommand::Scale(options) => scale::run(peer_bin, options).await?,
        BenchSubcommand::Pods(options) => print(&scale::bulk_pods::run(options).await?),
        BenchSubcommand::Compare(options) => scale::compare::run(options).await?,
        BenchSubcommand::Growth(options) => growth::run(options).await?,
        BenchSubcommand::Create => print(&api::named_clusters::run(peer_bin).await?),
        BenchSubcommand::TestCluster => print(&guard(api::test_clusters::run(peer_bin)).await?),
    }
    Ok(())
}

/// Prints one line per measurement.
fn print(figures: &[impl std::fmt::Display]) {
    for figure in figures {
        println!("{figure}");
    }
}
