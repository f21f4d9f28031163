//! Network, mount and PID namespaces for the run: every process in them is the benchmark's and ends with it, and what a stock kubelet or
//! containerd writes to fixed paths goes to memory.

use std::path::PathBuf;
use std::time::Duration;

use examples::machine;
use tokio::process::Command;

use crate::Failure;

/// Set for the program inside, to its folder.
const INSIDE: &str = "BENCH_NODE_DIR";

/// The node's address.
pub(super) const IP: &str = "192.0.2.10";

/// The shell stays the first process, and so reaps the supervisors. A stock kubelet sets sysctls of the whole host: it gets files
/// in their place.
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

/// The image of every pod, and its process's command line.
pub(super) const WORKLOAD: (&str, &str) = ("localhost/workload:1", "/bin/busybox\0sleep\x001000001\0");

/// What the run has of the machine.
pub(super) struct Machine {
    /// With `images.tar`.
    pub(super) dir: PathBuf,
    /// A cgroup for the kubelets' `kubepods`. A stock one removes the pod cgroups that it does not know.
    pub(super) cgroup: String,
}

impl Machine {
    fn at(dir: PathBuf) -> Self {
        Self { cgroup: format!("/{}", dir.file_name().unwrap_or_default().display()), dir }
    }

    /// The cgroup's folder in each hierarchy.
    pub(super) fn cgroups(&self) -> Result<Vec<PathBuf>, Failure> {
        let mounts = std::fs::read_to_string("/proc/self/mounts")?;
        let fields = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let roots = fields.filter(|fields| matches!(fields.get(2), Some(&("cgroup" | "cgroup2"))));
        Ok(roots.map(|fields| format!("{}{}", fields[1], self.cgroup).into()).collect())
    }
}

/// Inside the namespaces, the machine. Outside, it runs this program there with the same arguments and returns nothing.
pub(super) async fn enter() -> Result<Option<Machine>, Failure> {
    if let Some(dir) = std::env::var_os(INSIDE) {
        return Ok(Some(Machine::at(dir.into())));
    }
    if !machine::is_root() {
        return Err("bench node needs root".into());
    }
    let dir = tempfile::Builder::new().prefix("bench-node-").tempdir()?;
    let cgroups = Machine::at(dir.path().to_owned()).cgroups()?;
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
    command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(INSIDE, dir.path());
    let ended = command.status().await;
    // Killed processes take a moment to leave their cgroups.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for cgroup in cgroups.iter().flat_map(|root| tree(root.clone())) {
        std::fs::remove_dir(&cgroup).map_err(|error| format!("remove {}: {error}", cgroup.display()))?;
    }
    if ended?.success() { Ok(None) } else { Err("bench node failed".into()) }
}

/// A folder and those below it, the deepest first.
pub(super) fn tree(folder: PathBuf) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
    let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    below.flat_map(|entry| tree(entry.path())).chain([folder]).collect()
}
