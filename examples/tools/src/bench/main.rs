//! Benchmarks our components, alongside upstream's if their binaries are given, in one process tree. Prints
//! one line per measurement.
#![expect(clippy::print_stdout, reason = "a command-line tool")]

mod api;
mod cluster;
mod ctrl;
mod ingress;
mod measurement;
mod memory;
mod namespace;
mod netproxy;
mod node;
mod scale;
mod sched;
mod store;
mod tls;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use examples::{Failure, roles};

use measurement::{Measurement, per_second};

/// Runs a workload and prints name, ours, peer and ratio of each figure, separated by tabs. Figures are per second
/// unless their name ends in a unit. Of the store's, the ratio says how much better ours is, with its 95 % interval.
#[derive(Parser)]
#[command(version)]
struct Flags {
    /// Folder of the stock part's binaries (etcd, kube-scheduler, kube-controller-manager, kube-proxy, kubelet, nginx); without it only our part
    /// runs.
    #[arg(long, global = true, value_name = "DIR")]
    peer_bin: Option<PathBuf>,
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// kube-store beside etcd.
    Store(store::Options),
    /// The API server in this process; with a peer, ours and the stock one as processes, each over an etcd.
    Api(api::Options),
    /// The scheduler on 5,000 hollow nodes: decisions, and pods bound through our API server; with a peer, ours and the stock one as
    /// processes.
    Sched {
        /// Only this shape: basic, affinity, anti-affinity, ns-anti-affinity, spread or preemption.
        shape: Option<String>,
    },
    /// Controllers as a process of their own on our API server and simulated nodes: 5,000 pods, a namespace and an owner with 10,000
    /// objects each, a restart with 100,000.
    Ctrl(ctrl::Options),
    /// Rules of Services beside those of a kube-proxy in nftables mode, loaded by the nft program, and cluster DNS; with a peer, also a
    /// stock kube-proxy on the same objects. Needs root.
    Netproxy(netproxy::Options),
    /// Small answers through the proxy of Ingresses; with a peer, beside nginx. Needs root.
    Ingress,
    /// Our kubelet and runtime: pod starts, memory, idle CPU and leaks; with a peer, beside a stock kubelet with containerd. Needs root,
    /// a static busybox, and `cluster` and `kubelet` beside this program.
    Node(node::Options),
    /// The whole cluster: starts, memory and 100 pods; needs root.
    Cluster,
    /// The control plane under thousands of simulated nodes with 30 pods each; with a peer, beside the stock one. Needs root, and
    /// `cluster` beside this program.
    Scale(scale::Options),
    /// `TestCluster`: its start, with a peer beside a stock kube-apiserver's, and the memory of 100 in one process.
    TestCluster,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    roles::main(|_| async move {
        let figures = match flags.what {
            Benchmark::Store(options) => {
                return print(&store::run(flags.peer_bin.as_deref(), options).await?);
            }
            Benchmark::Api(options) if flags.peer_bin.is_some() || options.has_store() => {
                return print(&api::compare_with_upstream(flags.peer_bin.as_deref(), options).await?);
            }
            Benchmark::Api(_) => api::run().await?,
            Benchmark::Sched { shape } => sched::run(flags.peer_bin.as_deref(), shape.as_deref()).await?,
            Benchmark::Ctrl(options) => ctrl::run(flags.peer_bin.as_deref(), &options).await?,
            Benchmark::Netproxy(options) => netproxy::run(flags.peer_bin.as_deref(), &options).await?,
            Benchmark::Ingress => ingress::run(flags.peer_bin.as_deref()).await?,
            Benchmark::Node(options) => node::run(flags.peer_bin.as_deref(), options).await?,
            Benchmark::Cluster => cluster::run().await?,
            Benchmark::Scale(options) => scale::run(flags.peer_bin, options).await?,
            Benchmark::TestCluster => api::test_clusters::run(flags.peer_bin.as_deref()).await?,
        };
        print(&figures)
    })
}

/// Prints one line per measurement.
#[expect(clippy::unnecessary_wraps, reason = "it ends a run")]
fn print(figures: &[impl std::fmt::Display]) -> Result<(), Failure> {
    figures.iter().for_each(|figure| println!("{figure}"));
    Ok(())
}
