//! Isolates the benchmark in network, mount and PID namespaces. All its processes end with it, and writes by
//! upstream's kubelet or containerd to fixed paths go to tmpfs.

use std::path::PathBuf;
use std::time::Duration;

use kube_cluster_programs::host;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use crate::Failure;

/// The environment variable that marks the re-executed process and holds its working directory.
const BENCH_DIR_VAR: &str = "BENCH_NODE_DIR";

/// The node's IP address.
pub(super) const IP: &str = "192.0.2.10";

/// The namespace setup script. The shell stays PID 1 so that it reaps the shims. Upstream's kubelet sets
/// host-wide sysctls, so plain files replace them.
const SETUP: &str = r#"set -e
ip link set lo up
ip link add eth0 type veth peer name eth1
ip address add 192.0.2.10/24 dev eth0
ip link set eth1 up
ip link set eth0 up
ip route add default via 192.0.2.1
for folder in /run /var/lib /var/log; do mount -t tmpfs none $folder; done
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    cat /proc/sys/$name > /run/${name##*/}
    mount --bind /run/${name##*/} /proc/sys/$name
done
mount --make-rshared /
cd "$BENCH_NODE_DIR"
mkdir -p layer/bin
cp "$(command -v busybox)" layer/bin/busybox
tar -C layer -cf layer.tar .
digest=$(sha256sum layer.tar | cut -d ' ' -f 1)
architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
for image in workload:1000001 pause:1000000; do
    printf '{"architecture": "%s", "os": "linux", "config": {"Cmd": ["/bin/busybox", "sleep", "%s"]},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' $architecture ${image#*:} $digest > ${image%:*}.json
done
echo '[{"Config": "workload.json", "RepoTags": ["localhost/workload:1"], "Layers": ["layer.tar"]},
    {"Config": "pause.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' > manifest.json
tar -cf images.tar workload.json pause.json layer.tar manifest.json
cd - > /dev/null
"$@"
exit
"#;

/// The image of every pod, and the command line of its process.
pub(super) const WORKLOAD: (&str, &str) = ("localhost/workload:1", "/bin/busybox\0sleep\x001000001\0");

/// The directory and cgroup reserved for a benchmark run.
pub(crate) struct BenchEnvironment {
    /// The working directory, which contains `images.tar`.
    pub(crate) dir: PathBuf,
    /// The parent cgroup of `kubepods`. It must be private, because upstream's kubelet removes pod cgroups
    /// that it does not know.
    pub(super) cgroup: String,
}

impl BenchEnvironment {
    /// Returns the environment if this process is inside the benchmark's namespaces.
    pub(crate) fn current() -> Option<Self> {
        std::env::var_os(BENCH_DIR_VAR).map(|dir| Self::new(dir.into()))
    }

    fn new(dir: PathBuf) -> Self {
        Self { cgroup: format!("/{}", dir.file_name().unwrap_or_default().display()), dir }
    }

    /// Returns the cgroup's directory in each hierarchy.
    pub(super) fn cgroups(&self) -> Result<Vec<PathBuf>, Failure> {
        let mounts = std::fs::read_to_string("/proc/self/mounts")?;
        let fields = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let roots = fields.filter(|fields| matches!(fields.get(2), Some(&("cgroup" | "cgroup2"))));
        Ok(roots.map(|fields| format!("{}{}", fields[1], self.cgroup).into()).collect())
    }
}

/// Re-executes this binary with the same arguments in the benchmark's namespaces.
pub(crate) async fn run_in_namespaces(shutdown: CancellationToken) -> Result<(), Failure> {
    if !host::is_root() {
        return Err("this benchmark needs root".into());
    }
    let dir = tempfile::Builder::new().prefix("bench-node-").tempdir()?;
    let cgroups = BenchEnvironment::new(dir.path().to_owned()).cgroups()?;
    cgroups.iter().try_for_each(std::fs::create_dir_all)?;
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--fork",
        "--mount-proc",
        "--kill-child",
        "sh",
        "-c",
        SETUP,
        "sh",
    ]);
    command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(BENCH_DIR_VAR, dir.path());
    let status = shutdown.run_until_cancelled(command.kill_on_drop(true).status()).await;
    // Killed processes take a moment to leave their cgroups.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for cgroup in cgroups.iter().flat_map(|root| dirs_deepest_first(root.clone())) {
        std::fs::remove_dir(&cgroup).map_err(|error| format!("remove {}: {error}", cgroup.display()))?;
    }
    if status.ok_or("interrupted")??.success() { Ok(()) } else { Err("the benchmark failed".into()) }
}

/// Returns a directory and all its subdirectories, deepest first.
pub(super) fn dirs_deepest_first(dir: PathBuf) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(&dir).into_iter().flatten().flatten();
    let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    below.flat_map(|entry| dirs_deepest_first(entry.path())).chain([dir]).collect()
}
