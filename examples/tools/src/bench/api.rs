//! The API server: alone in this process, or as a process beside a stock one.

mod client;
mod crds;
mod floor;
mod inside;
mod lists;
mod objects;
mod programs;
mod protobuf;
mod starts;
pub(crate) mod test_clusters;
mod watches;

use std::path::{Path, PathBuf};

use crate::Failure;
use crate::store::compare::{self, Compared, Workload};
use crate::store::machine;

use self::programs::Program;

pub(crate) use inside::run;

/// What to run where servers are processes.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// With a peer or a store: only this workload (objects, list, watch, step, delay, start, protobuf or crds).
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,
    /// The store behind our server, which is a process then: `kube-store` or `etcd` [default: the peer's etcd].
    #[arg(long, value_name = "PROGRAM")]
    store: Option<PathBuf>,
    /// With a peer or a store: pairs of runs, one of each side; one more is run first and not counted.
    #[arg(long, default_value_t = 4, value_name = "N")]
    pairs: usize,
}

impl Options {
    /// Whether our server is to run as a process also without a peer.
    pub(crate) fn has_store(&self) -> bool {
        self.store.is_some()
    }
}

/// Runs the `kube-apiserver` beside this binary and the one in `peer_bin`, each over the `etcd` from there with an empty folder.
///
/// API servers run on processor 0, their stores and the load on processor 1.
///
/// # Errors
/// If a server can't be started, or refuses a request.
pub(crate) async fn beside(peer_bin: Option<&Path>, options: Options) -> Result<Vec<Compared>, Failure> {
    let store = options.store.clone().or_else(|| Some(peer_bin?.join("etcd"))).ok_or("there is no store")?;
    let ours = Program::ours(std::env::current_exe()?.with_file_name(programs::NAME), store);
    let stock = peer_bin.map(|folder| Program::stock(folder.join(programs::NAME), folder.join("etcd")));
    let programs: Vec<_> = [ours].into_iter().chain(stock).collect();
    let load = std::thread::Builder::new().name("load".into()).spawn(move || {
        machine::pin(machine::LOAD)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(all(&programs, &options))
    })?;
    tokio::task::spawn_blocking(move || load.join().map_err(|_| "the load panicked")?).await?
}

async fn all(programs: &[Program], options: &Options) -> Result<Vec<Compared>, Failure> {
    let mut done = Vec::new();
    add(&mut done, "objects", objects::Objects, programs, options).await?;
    add(&mut done, "list", lists::Lists, programs, options).await?;
    add(&mut done, "watch", watches::Watches { watchers: 5_000, writes: 100, lead: 100 }, programs, options)
        .await?;
    add(&mut done, "step", watches::Watches { watchers: 5_000, writes: 20, lead: 0 }, programs, options)
        .await?;
    add(&mut done, "delay", watches::Watches { watchers: 16, writes: 500, lead: 0 }, programs, options)
        .await?;
    add(&mut done, "delay", floor::Floor, programs, options).await?;
    add(&mut done, "start", starts::Starts, programs, options).await?;
    add(&mut done, "protobuf", protobuf::Protobuf, programs, options).await?;
    add(&mut done, "crds", crds::Crds, programs, options).await?;
    if done.is_empty() { Err("there is no workload of that name".into()) } else { Ok(done) }
}

async fn add(
    done: &mut Vec<Compared>,
    name: &str,
    workload: impl Workload<Program>,
    programs: &[Program],
    options: &Options,
) -> Result<(), Failure> {
    if options.workload.as_deref().is_none_or(|wanted| wanted == name) {
        done.extend(compare::run(&workload, programs, options.pairs).await?);
    }
    Ok(())
}
