//! Starts a container's init process.

use std::convert::Infallible;
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::Path;

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::oci::{NamespaceKind, Process, Spec};
use rustix::fs::Mode;
use rustix::process::{getpid, umask};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::channel::StartupChannel;
use super::hooks::{NodeNamespaces, OciState, OciStatus};
use super::program::{self, ContainerProcess};
use super::rootfs::{self, RootfsConfig};
use super::spawn::spawn;
use super::stdio::{self, ChildStdio};
use super::{ErrorContext, Result, SetupError, apparmor, hooks, keyring};
use crate::shim::protocol::{ShimConfig, StartContainer, Streams};
use crate::shim::seccomp::SeccompFilter;
use crate::shim::sys::{self, Namespaces};
use crate::shim::task::LaunchedProcess;
use crate::shim::users::UserNamespace;

/// Creates and starts a container from its OCI bundle.
pub(in crate::shim) fn start(
    config: &ShimConfig,
    hierarchies: &CgroupHierarchies,
    users: Option<&UserNamespace>,
    node: &NodeNamespaces,
    request: &StartContainer,
) -> Result<LaunchedProcess> {
    let (spec, program) = read_bundle(&request.bundle)?;
    let rootfs = request.bundle.join(&spec.root.path);
    let plan = RootfsConfig {
        spec: &spec,
        layers: &config.layers,
        overlay: &request.overlay,
        rootfs: &rootfs,
        hierarchies,
        users,
        node,
        id: &request.id,
        bundle: &request.bundle,
    };

    let started =
        create_cgroup(hierarchies, &request.cgroup, &spec).and_then(|()| run(&plan, &program, request));
    let error = match started {
        Ok(launched) => return Ok(launched),
        Err(error) => error,
    };

    // The OOM kill count disappears with the cgroup, so read it first.
    let is_oom_killed = hierarchies.oom_kills(&request.cgroup) > 0;
    // A cgroup that is still busy is removed later, with the pod's.
    let _ = hierarchies.remove(&request.cgroup);
    run_poststop_hooks(node, &request.id, &request.bundle);

    if is_oom_killed {
        return Err(SetupError::OomKilled { cause: Box::new(error) });
    }
    Err(error)
}

/// Runs the `poststop` hooks of a container that has exited or failed to start.
pub(in crate::shim) fn run_poststop_hooks(node: &NodeNamespaces, id: &str, bundle: &Path) {
    if let Ok(spec) = read_spec(bundle)
        && !spec.hooks.poststop.is_empty()
    {
        let state =
            OciState { oci_version: &spec.oci_version, id, status: OciStatus::Stopped, bundle, pid: None };
        node.notify(&spec.hooks.poststop, &state);
    }
}

/// Reads a bundle's OCI runtime spec, and its process with the compiled seccomp filter.
pub(super) fn read_bundle(bundle: &Path) -> Result<(Spec, ContainerProcess)> {
    let spec = read_spec(bundle)?;
    let filter = spec.linux.seccomp.as_ref().map(SeccompFilter::compile).transpose()?;
    let process = spec.process.clone();
    Ok((spec, ContainerProcess { process, filter }))
}

fn read_spec(bundle: &Path) -> Result<Spec> {
    let path = bundle.join("config.json");
    let context = || format!("read {}", path.display());
    serde_json::from_slice(&fs::read(&path).during(context)?).during(context)
}

fn create_cgroup(hierarchies: &CgroupHierarchies, group: &str, spec: &Spec) -> Result<()> {
    let resources = &spec.linux.resources;
    hierarchies.create(group).during(|| format!("create cgroup {group}"))?;
    hierarchies.apply_limits(group, resources).during(|| "apply limits".into())?;
    hierarchies.restrict_devices(group, &resources.devices).during(|| "restrict devices".into())
}

fn run(
    plan: &RootfsConfig<'_>,
    program: &ContainerProcess,
    request: &StartContainer,
) -> Result<LaunchedProcess> {
    let process = &program.process;
    let streams = Streams { stdin: request.stdin, stdout: true, stderr: true };
    let (shim_stdio, child_stdio) = stdio::open(process.terminal, streams)?;

    let spawned = spawn(
        |_| {
            let joined = plan.hierarchies.add_process(&request.cgroup, getpid());
            joined.during(|| format!("join cgroup {}", request.cgroup))?;
            reset_inherited_state(&request.cgroup, process)?;
            choose_pid_namespace(plan.spec)?;
            Ok(child_stdio)
        },
        |channel, child_stdio| init_container(channel, plan, program, child_stdio),
        |pid| plan.node.run(&plan.spec.hooks.create_runtime, &plan.oci_state(OciStatus::Creating, pid)),
    )?;
    plan.node.notify(&plan.spec.hooks.poststart, &plan.oci_state(OciStatus::Running, spawned.pid));
    shim_stdio.into_launched(spawned)
}

/// Replaces the umask, `oom_score_adj` and session keyring that this process has from the node.
pub(super) fn reset_inherited_state(cgroup: &str, process: &Process) -> Result<()> {
    const OOM_SCORE_ADJ: &str = "/proc/self/oom_score_adj";
    umask(Mode::from_raw_mode(0o022));
    if fs::write(OOM_SCORE_ADJ, process.oom_score_adj.to_string()).is_err() {
        // Fall back to an `oom_score_adj` of at least 0, because a negative value needs a privilege that not
        // every host grants.
        let _ignored = fs::write(OOM_SCORE_ADJ, process.oom_score_adj.max(0).to_string());
    }

    keyring::isolate(cgroup)
}

/// Makes this process's children enter the container's PID namespace. The process itself stays outside.
fn choose_pid_namespace(spec: &Spec) -> Result<()> {
    let context = || "enter the PID namespace".to_owned();
    let pid_namespace = spec.linux.namespaces.iter().find(|namespace| namespace.kind == NamespaceKind::Pid);
    // Without an entry, the container shares the host's PID namespace.
    let Some(pid_namespace) = pid_namespace else { return Ok(()) };

    match &pid_namespace.path {
        None => sys::unshare(Namespaces::NEWPID).during(context),
        Some(path) => {
            let file = File::open(path).during(|| format!("open {}", path.display()))?;
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::ProcessID)).during(context)
        }
    }
}

fn init_container(
    channel: &StartupChannel,
    plan: &RootfsConfig<'_>,
    program: &ContainerProcess,
    child_stdio: ChildStdio,
) -> Result<Infallible> {
    let process = &program.process;
    let mut namespaces = Namespaces::NEWNS;
    let has_cgroup_namespace =
        plan.spec.linux.namespaces.iter().any(|namespace| namespace.kind == NamespaceKind::Cgroup);
    namespaces.set(Namespaces::NEWCGROUP, has_cgroup_namespace);
    sys::unshare(namespaces).during(|| "make namespaces".into())?;

    let transition = apparmor::PendingAppArmorTransition::prepare(process)?;
    let terminal = rootfs::enter(plan, channel)?;
    // Apply the AppArmor profile after the `createContainer` hooks, which are host binaries.
    if let Some(transition) = transition {
        transition.apply()?;
    }
    child_stdio.install(channel, process, plan.users, terminal)?;

    if let Some(users) = plan.users {
        // Create a mount namespace that the pod's user namespace owns. There the container may add mounts,
        // while the kernel locks those that the runtime made.
        let entered = users.enter().and_then(|()| sys::unshare(Namespaces::NEWNS));
        entered.during(|| "enter the user namespace".into())?;
    }
    sys::close_all_but(channel.fd()).during(|| "close files".into())?;
    stdio::begin_session(process)?;
    program.enter_cwd_and_switch_user()?;
    let hooks = &plan.spec.hooks.start_container;
    if hooks.is_empty() {
        return program::execute(channel, process, program.filter.as_ref());
    }
    // `startContainer` hooks are container binaries, so they run under the container's seccomp filter.
    program.install_filter_now()?;
    hooks::run(hooks, &plan.oci_state(OciStatus::Created, getpid()))?;
    program::execute(channel, process, None)
}
