//! The whole cluster in one process: each role as the crate has it, in the order in which they need each other.

mod clean;
mod command;
mod control_plane;
mod demo_app;
mod dns;
mod flags;
mod group;
mod hosted;
mod identities;
mod ingress;
mod join;
mod mesh;
mod metrics;
mod node;
mod objects;
mod record;
mod reports;
mod server;
mod settings;
mod statics;
mod store;
mod summary;
mod working;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::progress::Progress;
use crate::state_dir::{StateDir, make_private};
use crate::{Failure, reach};
pub use command::Command;
pub use flags::{Flags, Runtime, Store};

/// The parts that run, and how to end them.
struct Parts {
    tasks: JoinSet<Result<(), Failure>>,
    shutdown: CancellationToken,
}

impl Parts {
    /// Runs a part until the shutdown. One that fails ends the cluster, with `name` in the reason.
    fn spawn<E: Into<Failure>>(
        &mut self,
        name: &'static str,
        part: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        self.tasks.spawn(async move {
            part.await.map_err(|error| format!("{name}: {}", reach::explained(&*error.into())).into())
        });
    }

    /// Waits for the shutdown, or for the first part that fails.
    async fn run(&mut self) -> Result<(), Failure> {
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return Ok(()),
                ended = self.tasks.join_next() => match ended {
                    Some(Ok(Ok(()))) => {}
                    Some(Ok(Err(error))) => return Err(error),
                    Some(Err(panic)) => return Err(panic.into()),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Ends every part and waits for each.
    async fn stop(mut self) {
        self.shutdown.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Starts a cluster, shows what it does, and runs it until `shutdown`.
///
/// # Errors
/// If a part can't start, the demo does not answer, or a part fails later.
pub async fn run(flags: Flags, shutdown: CancellationToken) -> Result<(), Failure> {
    if !flags.clean {
        // Before the folder is asked for, which the node's agent may have.
        join::refuse_joined(&flags.data_dir)?;
    }
    if flags.certificates_only {
        make_private(&flags.data_dir)?;
        return identities::write_all(&flags);
    }
    if flags.clean && !flags.data_dir.exists() {
        return Err(format!("{} does not exist", flags.data_dir.display()).into());
    }
    let _ours = StateDir::open(&flags.data_dir)?;
    if flags.clean {
        return clean::clean(&flags).await;
    }
    let flags = group::seated(flags)?;
    let mut progress = Progress::new();
    progress.say(&summary::greeting(&flags));
    let mut parts = Parts { tasks: JoinSet::new(), shutdown: shutdown.child_token() };
    let started = tokio::select! {
        started = start(&flags, &mut parts, &mut progress) => started,
        failed = parts_failed(&shutdown) => failed,
    };
    let ended = match started {
        Ok(()) => tokio::select! {
            ended = parts.run() => ended,
            asked = group::asked(&flags) => {
                parts.stop().await;
                asked?;
                progress.say("starting again, as one of several machines of the control plane");
                let error = start_again(std::env::args_os().skip(1));
                return Err(format!("{error}: start the cluster again by hand").into());
            }
        },
        Err(error) => Err(error),
    };
    if ended.is_ok() {
        progress.say(&format!("stopping{}", summary::what_stays(&flags)));
    }
    parts.stop().await;
    ended
}

/// Replaces this process by the same program with these arguments; why that did not work.
fn start_again(arguments: impl IntoIterator<Item = OsString>) -> std::io::Error {
    let name = std::env::args_os().next().unwrap_or_default();
    // Its file may have been replaced since.
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    std::process::Command::new(program.unwrap_or_else(|| (&name).into())).arg0(name).args(arguments).exec()
}

/// Ends a start that is interrupted.
async fn parts_failed(shutdown: &CancellationToken) -> Result<(), Failure> {
    shutdown.cancelled().await;
    Err("interrupted while starting".into())
}

async fn start(flags: &Flags, parts: &mut Parts, progress: &mut Progress) -> Result<(), Failure> {
    let control_plane = match flags.static_pods {
        true => statics::start(flags, parts, progress).await?,
        false => inside(flags, parts, progress).await?,
    };
    join::publish(flags, &control_plane, parts)?;
    metrics::start(flags, &control_plane, parts, progress).await?;
    ingress::start(flags, &control_plane, parts, progress).await?;
    let admin = control_plane.admin();
    if !flags.no_demo {
        demo(flags, &admin, progress).await?;
    }
    progress.say(&summary::summary(flags, &admin).await?);
    Ok(())
}

/// Starts the control plane in this process, and the node.
async fn inside(
    flags: &Flags,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<control_plane::ControlPlane, Failure> {
    let were_static = statics::retire(flags, &statics::ROLES).await?;
    let store = store::open(flags, parts, progress).await?;
    if !matches!(flags.store, Store::Etcd(_)) {
        let serving = hosted::serve_store(flags, store.clone(), parts.shutdown.clone(), progress).await?;
        parts.spawn("etcd", serving);
    }
    let control_plane = control_plane::start(flags, store, parts, progress).await?;
    if were_static {
        statics::withdraw(&control_plane.admin()).await?;
    }
    node::start(flags, &control_plane, parts, progress).await?;
    Ok(control_plane)
}

/// Deploys the demo and shows that every replica answers.
async fn demo(flags: &Flags, admin: &kube::Client, progress: &mut Progress) -> Result<(), Failure> {
    if matches!(flags.runtime(), Runtime::Cri(_)) {
        progress.say("  no demo: its image is made for the embedded runtime");
        return Ok(());
    }
    let address = demo_app::deploy(admin, &flags.runtime()).await?;
    progress.ready("demo", "Deployment and Service created");
    if flags.runtime() == Runtime::Fake {
        progress.say("  the demo's containers are simulated: nothing answers at its address");
        return Ok(());
    }
    let pods = demo_app::ask_all(admin, &address, || progress.ready("demo", "first answer")).await?;
    progress.ready("demo", &format!("answers through http://{address}/ from {}", summary::list(&pods)));
    Ok(())
}
