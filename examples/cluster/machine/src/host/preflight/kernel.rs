//! Checks the kernel version, modules and cgroup controllers that containers need.

use std::fs;
use std::path::Path;

use kube_cluster_programs::host;
use kube_node::internal::network::mesh::Mode;
use kube_node_host::cgroup::{CgroupHierarchies, LIMIT_CONTROLLERS};
use kube_node_host::kernel::KernelVersion;
use kube_node_host::user_namespace;

use super::PreflightCheckResult;
use crate::config::{BuiltinComponent, MachineConfig, RuntimeChoice, RuntimeKind};
use crate::host::rootless::Limitation;
use crate::state::last_runtime;

const MIN_KERNEL_VERSION: KernelVersion = KernelVersion(5, 13);
/// The modules for the rules of Services, NetworkPolicies and the pod network.
const NFTABLES_MODULES: [&str; 7] =
    ["nf_tables", "nft_ct", "nft_nat", "nft_masq", "nft_numgen", "nft_reject", "nft_fib_ipv4"];

fn release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Checks the kernel's version and the modules that the machine's settings need.
pub(crate) fn kernel(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let checks = [version(), check_modules(machine, module_lookup(&release()))];
    let mut problems: Vec<_> = checks.into_iter().flatten().collect();

    if !host::is_root() && machine.runtime() == RuntimeChoice::Fake && !last_runtime::is_custom(machine) {
        let remedy = "use --runtime rootless for real ones";
        problems.push(PreflightCheckResult::warning("containers would be simulated", remedy));
    }
    PreflightCheckResult::problems_or_ok(problems, format!("Linux {}", release()))
}

pub(super) fn version() -> Option<PreflightCheckResult> {
    check_version(&release())
}

fn check_version(release: &str) -> Option<PreflightCheckResult> {
    match release.parse::<KernelVersion>() {
        Ok(version) if version < MIN_KERNEL_VERSION => {
            let message = format!("Linux {release} is older than 5.13");
            Some(PreflightCheckResult::failure(message, "install a newer kernel"))
        }
        _ => None,
    }
}

/// Returns a test for whether the running kernel has a module, built in or loadable.
fn module_lookup(release: &str) -> impl Fn(&str) -> bool + use<> {
    let dir = Path::new("/lib/modules").join(release);

    // A host may lack any of these files, and a module counts as available if one of them names it.
    let built_in = fs::read_to_string(dir.join("modules.builtin")).unwrap_or_default();
    let loadable = fs::read_to_string(dir.join("modules.dep")).unwrap_or_default();
    let config = fs::read_to_string(format!("/boot/config-{release}")).unwrap_or_default();

    // Skip the check if no module is loaded, since a monolithic kernel has no module list. A kernel whose
    // module files an upgrade removed still lists its loaded modules in `/proc/modules`.
    let has_loaded = fs::read_to_string("/proc/modules").is_ok_and(|loaded| !loaded.is_empty());
    move |module| {
        if !has_loaded {
            return true;
        }

        let option = if module == "overlay" { "OVERLAY_FS".to_owned() } else { module.to_uppercase() };
        let file = format!("/{module}.ko");
        config.contains(&format!("CONFIG_{option}=y"))
            || Path::new("/sys/module").join(module).exists()
            || built_in.contains(&file)
            || loadable.contains(&file)
    }
}

fn check_modules(
    machine: &MachineConfig,
    is_available: impl Fn(&str) -> bool,
) -> Option<PreflightCheckResult> {
    let runtime = machine.runtime_kind();
    let runs_pods = runtime != RuntimeKind::Fake;
    let settings = machine.settings();
    let has_service_rules = host::is_root() && settings.has(BuiltinComponent::KubeProxy);

    let mut required = Vec::new();
    if runtime == RuntimeKind::Embedded {
        required.push("overlay");
    }
    if runs_pods {
        required.push("veth");
        match settings.pod_network {
            Mode::Vxlan => required.push("vxlan"),
            Mode::WireGuard => required.push("wireguard"),
            _ => {}
        }
    }
    if runs_pods || has_service_rules {
        required.extend(NFTABLES_MODULES);
    }

    let missing: Vec<_> = required.into_iter().filter(|module| !is_available(module)).collect();
    let remedy = format!("install the modules of Linux {}, or reboot if the kernel was upgraded", release());
    if !missing.is_empty() {
        let message = format!("missing modules: {}", missing.join(", "));
        return Some(PreflightCheckResult::failure(message, remedy));
    }

    if runs_pods && settings.pod_network == Mode::Auto && !is_available("vxlan") {
        let message = "without the module vxlan, pods reach other nodes only by direct routes";
        return Some(PreflightCheckResult::warning(message, remedy));
    }
    None
}

/// Checks the controllers that enforce the limits of pods. In a user namespace, missing ones are only a warning.
pub(crate) fn cgroups() -> Vec<PreflightCheckResult> {
    let hierarchies = CgroupHierarchies::detect().unwrap_or_default();
    let problems = if user_namespace::is_nested() {
        undelegated_controllers().into_iter().map(PreflightCheckResult::from).collect()
    } else {
        cgroup_failures(&hierarchies)
    };
    let version = if hierarchies.is_unified() { "v2" } else { "v1" };
    PreflightCheckResult::problems_or_ok(problems, format!("{version} with {}", LIMIT_CONTROLLERS.join(", ")))
}

fn cgroup_failures(mounted: &CgroupHierarchies) -> Vec<PreflightCheckResult> {
    if host::is_root() && !mounted.is_empty() && mounted.clone().writable().is_empty() {
        let remedy = "mount them writable; a container must be privileged";
        return vec![PreflightCheckResult::failure("the cgroups are read-only", remedy)];
    }

    let missing = LIMIT_CONTROLLERS.into_iter().filter(|name| !mounted.has_controller(name)).map(|name| {
        let remedy = format!("add cgroup_enable={name} to the kernel's command line, or delegate the controller to this container");
        PreflightCheckResult::failure(format!("no {name} controller"), remedy)
    });
    missing.collect()
}

/// Returns a warning with its remedy if the node runs pods without enforcing their limits.
pub(crate) fn unenforced_limits() -> Option<String> {
    undelegated_controllers().map(|Limitation { message, remedy }| format!("{message}: {remedy}"))
}

fn undelegated_controllers() -> Option<Limitation> {
    if !user_namespace::is_nested() {
        return None;
    }
    let hierarchies = CgroupHierarchies::detect().unwrap_or_default();
    Limitation::cgroups(|name| hierarchies.has_controller(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::severity::Severity;

    #[test]
    fn preflight_requires_only_the_modules_that_the_settings_use() {
        for (runtime, mode, missing, expected) in [
            (RuntimeChoice::Embedded, Mode::Vxlan, "vxlan", Some(Severity::Error)),
            (RuntimeChoice::Embedded, Mode::Auto, "vxlan", Some(Severity::Warning)),
            (RuntimeChoice::Embedded, Mode::Direct, "vxlan", None),
            (RuntimeChoice::Embedded, Mode::WireGuard, "vxlan", None),
            (RuntimeChoice::Embedded, Mode::WireGuard, "wireguard", Some(Severity::Error)),
            (RuntimeChoice::Embedded, Mode::None, "overlay", Some(Severity::Error)),
            (RuntimeChoice::Fake, Mode::Vxlan, "vxlan", None),
        ] {
            let mut machine = MachineConfig::new("unused");
            machine.node.runtime = Some(runtime);
            machine.cluster.pod_network = Some(mode);

            let finding = check_modules(&machine, |module| module != missing);
            assert_eq!(finding.and_then(|finding| finding.level), expected, "{mode} without {missing}");
        }
    }

    #[test]
    fn preflight_refuses_an_old_kernel() {
        let is_old =
            ["5.10.0-30-amd64", "5.13.0", "6.1+rpt", "unknown"].map(|text| check_version(text).is_some());
        assert_eq!(is_old, [true, false, false, false]);
    }

    #[test]
    fn preflight_refuses_a_disabled_memory_controller() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("cgroup.controllers"), "cpuset cpu io pids\n").unwrap();
        let mount = format!("2 0 0:2 / {} rw - cgroup2 cgroup2 rw", dir.path().display());
        let failures = cgroup_failures(&CgroupHierarchies::parse(&mount));
        assert_eq!(Vec::from_iter(failures.iter().map(|failure| &failure.message)), ["no memory controller"]);
    }
}
