//! Checks the kernel version, modules and cgroup controllers that containers need.

use std::fs;
use std::path::Path;

use kube_cluster_programs::host;

use super::PreflightCheckResult;
use crate::{MachineConfig, Runtime};

const MIN_KERNEL_VERSION: (u32, u32) = (5, 13);
/// The required kernel config options, each with the name of its module.
const REQUIRED_OPTIONS: [(&str, &str); 10] = [
    ("OVERLAY_FS", "overlay"),
    ("VETH", "veth"),
    ("VXLAN", "vxlan"),
    ("NF_TABLES", "nf_tables"),
    ("NFT_CT", "nft_ct"),
    ("NFT_NAT", "nft_nat"),
    ("NFT_MASQ", "nft_masq"),
    ("NFT_NUMGEN", "nft_numgen"),
    ("NFT_REJECT", "nft_reject"),
    ("NFT_FIB_IPV4", "nft_fib_ipv4"),
];
const REQUIRED_CGROUP_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

pub(super) fn kernel(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(['.', '-']).map(|number| number.parse().unwrap_or_default());
    let is_old = numbers.next().zip(numbers.next()).is_some_and(|version| version < MIN_KERNEL_VERSION);
    let old = is_old.then(|| {
        PreflightCheckResult::failure(format!("Linux {release} is older than 5.13"), "install a newer kernel")
    });
    let simulated = (!host::is_root() && machine.runtime() == Runtime::Fake)
        .then(|| PreflightCheckResult::warning("not root: containers would be simulated", "run as root"));
    PreflightCheckResult::problems_or_ok(
        [old, check_modules(&release), simulated].into_iter().flatten(),
        format!("Linux {release}"),
    )
}

fn check_modules(release: &str) -> Option<PreflightCheckResult> {
    let dir = Path::new("/lib/modules").join(release);
    let lists =
        ["modules.builtin", "modules.dep"].map(|list| fs::read_to_string(dir.join(list)).unwrap_or_default());
    let config = fs::read_to_string(format!("/boot/config-{release}")).unwrap_or_default();
    // Skip the check if no module is loaded, since a monolithic kernel has no module list. A kernel whose
    // module files an upgrade removed still lists its loaded modules in `/proc/modules`.
    let has_loaded = fs::read_to_string("/proc/modules").is_ok_and(|loaded| !loaded.is_empty());
    let is_available = |(option, module): &(&str, &str)| {
        config.contains(&format!("CONFIG_{option}=y"))
            || Path::new("/sys/module").join(module).exists()
            || lists.iter().any(|list| list.contains(&format!("/{module}.ko")))
    };
    let missing: Vec<_> =
        REQUIRED_OPTIONS.iter().filter(|option| !is_available(option)).map(|(_, module)| *module).collect();
    let remedy = format!("install the modules of Linux {release}, or reboot if the kernel was upgraded");
    (has_loaded && !missing.is_empty())
        .then(|| PreflightCheckResult::failure(format!("missing modules: {}", missing.join(", ")), remedy))
}

pub(super) fn cgroups() -> Vec<PreflightCheckResult> {
    let root = Path::new("/sys/fs/cgroup");
    let unified = fs::read_to_string(root.join("cgroup.controllers")).ok();
    let has = |name: &str| match &unified {
        Some(controllers) => controllers.split_whitespace().any(|controller| controller == name),
        None => root.join(name).join("cgroup.procs").exists(),
    };
    let missing = REQUIRED_CGROUP_CONTROLLERS.into_iter().filter(|name| !has(name)).map(|name| {
        let remedy = format!("add cgroup_enable={name} to the kernel's command line, or delegate the controller to this container");
        PreflightCheckResult::failure(format!("no {name} controller"), remedy)
    });
    let version = if unified.is_some() { "v2" } else { "v1" };
    PreflightCheckResult::problems_or_ok(
        missing,
        format!("{version} with {}", REQUIRED_CGROUP_CONTROLLERS.join(", ")),
    )
}
