//! Limits and device rules.

use std::fs;
use std::io;
use std::path::Path;

use super::weights::weight;
use super::{Hierarchies, below, subfolders};
use crate::oci::{DeviceKind, DeviceRule, Memory, Resources};

/// A value for one file of a group.
#[derive(Debug, PartialEq, Eq)]
struct Setting {
    controller: &'static str,
    file: String,
    value: String,
}

/// The files that limit swap: memory and swap together in version 1, swap alone in version 2.
const SWAP: [&str; 2] = ["memory.memsw.limit_in_bytes", "memory.swap.max"];

fn set(controller: &'static str, file: impl Into<String>, value: impl ToString) -> Setting {
    Setting { controller, file: file.into(), value: value.to_string() }
}

/// Limits of huge pages come for every size, and those of swap always, also where the kernel has none.
fn is_optional(controller: &str, file: &str) -> bool {
    controller == "hugetlb" || SWAP.contains(&file)
}

impl Hierarchies {
    /// Applies limits; what is unset stays as it is.
    pub fn limit(&self, group: &str, resources: &Resources) -> io::Result<()> {
        // The limits of memory and of memory with swap must not cross: when both rise, the first is refused until the second has risen.
        let refused = |setting: &Setting| self.set(group, setting).is_err();
        let again: Vec<Setting> = self.settings(resources).into_iter().filter(refused).collect();
        again.iter().try_for_each(|setting| self.set(group, setting))
    }

    /// Whether a group has these limits. A limit that is skipped when it is written counts as held.
    pub fn holds(&self, group: &str, resources: &Resources) -> bool {
        /// The kernel rounds memory down to pages, of this size at most.
        const PAGE: u64 = 64 << 10;
        self.settings(resources).iter().all(|Setting { controller, file, value }| {
            let found = self.text(controller, group, file);
            match (found.trim().parse::<u64>(), value.parse::<u64>()) {
                (Ok(found), Ok(value)) if *controller == "memory" => found.abs_diff(value) < PAGE,
                _ if found.is_empty() => {
                    is_optional(controller, file) || self.file(controller, group, file).is_none()
                }
                _ => found.trim() == value,
            }
        })
    }

    /// Whether groups can be kept from swapping. Version 2's root has no such file, but the groups in it do.
    pub fn limits_swap(&self) -> bool {
        let has = |root: &Path| SWAP.iter().any(|file| root.join(file).exists());
        self.main().is_some_and(|root| has(root) || subfolders(root).iter().any(|group| has(group)))
    }

    /// Keeps version 1 from swapping for groups that are made in this one from now on, also for those without a memory limit.
    pub fn avoid_swap(&self, group: &str) -> io::Result<()> {
        if self.is_unified() { Ok(()) } else { self.set(group, &set("memory", "memory.swappiness", 0)) }
    }

    fn set(&self, group: &str, Setting { controller, file, value }: &Setting) -> io::Result<()> {
        let Some(path) = self.file(controller, group, file) else { return Ok(()) };
        if is_optional(controller, file) && !path.exists() {
            return Ok(());
        }
        fs::write(&path, value).map_err(|error| {
            io::Error::new(error.kind(), format!("write {value:?} to {}: {error}", path.display()))
        })
    }

    fn settings(&self, resources: &Resources) -> Vec<Setting> {
        let mut settings = if self.is_unified() { unified(resources) } else { version1(resources) };
        for (file, value) in [("cpuset.cpus", &resources.cpu.cpus), ("cpuset.mems", &resources.cpu.mems)] {
            settings.extend((!value.is_empty()).then(|| set("cpuset", file, value)));
        }
        settings.extend(resources.pids.as_ref().map(|pids| match pids.limit {
            ..=0 => set("pids", "pids.max", "max"),
            limit => set("pids", "pids.max", limit),
        }));
        settings
    }

    /// Applies device rules to a group that has just been made.
    pub fn restrict_devices(&self, group: &str, rules: &[DeviceRule]) -> io::Result<()> {
        // A new group may what its parent may, and nothing could allow it more.
        if rules.iter().all(|rule| rule.allow) {
            return Ok(());
        }
        match (self.v1.get("devices"), &self.v2) {
            (Some(root), _) => write_rules(&below(root, group), rules),
            (None, Some(root)) => attach_rules(&below(root, group), rules),
            (None, None) => Err(io::Error::other("there is no device controller")),
        }
    }
}

/// Version 1 has files for rules.
fn write_rules(folder: &Path, rules: &[DeviceRule]) -> io::Result<()> {
    for rule in rules {
        let file = if rule.allow { "devices.allow" } else { "devices.deny" };
        fs::write(folder.join(file), device_line(rule))?;
    }
    Ok(())
}

/// Version 2 has programs.
#[cfg(target_os = "linux")]
fn attach_rules(folder: &Path, rules: &[DeviceRule]) -> io::Result<()> {
    use std::os::fd::AsFd;
    let program = super::bpf::load_device_program(&super::device_program::compile(rules))?;
    super::bpf::attach_device_program(fs::File::open(folder)?.as_fd(), program.as_fd())
}

#[cfg(not(target_os = "linux"))]
fn attach_rules(_: &Path, _: &[DeviceRule]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

fn version1(resources: &Resources) -> Vec<Setting> {
    let cpu = &resources.cpu;
    let mut settings = Vec::new();
    settings.extend(resources.memory.limit.map(|limit| set("memory", "memory.limit_in_bytes", limit)));
    settings.extend(resources.memory.swap.map(|both| set("memory", SWAP[0], both)));
    settings.extend(cpu.shares.map(|shares| set("cpu", "cpu.shares", shares)));
    if let Some(quota) = cpu.quota {
        settings.push(set("cpu", "cpu.cfs_period_us", cpu.period.unwrap_or(DEFAULT_PERIOD)));
        settings.push(set("cpu", "cpu.cfs_quota_us", quota));
    }
    for huge in &resources.hugepage_limits {
        let file = format!("hugetlb.{}.limit_in_bytes", huge.page_size);
        settings.push(set("hugetlb", file, huge.limit));
    }
    settings
}

fn unified(resources: &Resources) -> Vec<Setting> {
    let or_max = |value: i64| if value < 0 { "max".to_owned() } else { value.to_string() };
    let cpu = &resources.cpu;
    let mut settings = Vec::new();
    settings.extend(resources.memory.limit.map(|limit| set("memory", "memory.max", or_max(limit))));
    if let Memory { limit: Some(limit), swap: Some(both) } = resources.memory {
        let swap = if limit < 0 || both < 0 { -1 } else { both.saturating_sub(limit).max(0) };
        settings.push(set("memory", SWAP[1], or_max(swap)));
    }
    settings.extend(cpu.shares.map(|shares| set("cpu", "cpu.weight", weight(shares))));
    let period = cpu.period.unwrap_or(DEFAULT_PERIOD);
    settings.extend(cpu.quota.map(|quota| set("cpu", "cpu.max", format!("{} {period}", or_max(quota)))));
    for huge in &resources.hugepage_limits {
        settings.push(set("hugetlb", format!("hugetlb.{}.max", huge.page_size), huge.limit));
    }
    let named = resources.unified.iter().filter(|(file, _)| !file.contains('/'));
    settings.extend(named.map(|(file, value)| set("unified", file.as_str(), value)));
    settings
}

/// The kernel's own period in microseconds.
const DEFAULT_PERIOD: u64 = 100_000;

/// A rule as version 1's files take it.
fn device_line(rule: &DeviceRule) -> String {
    let number = |number: Option<u32>| number.map_or_else(|| "*".to_owned(), |number| number.to_string());
    let kind = match rule.kind {
        None => 'a',
        Some(DeviceKind::Block) => 'b',
        Some(DeviceKind::Character) => 'c',
    };
    format!("{kind} {}:{} {}", number(rule.major), number(rule.minor), rule.access)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::{Cpu, HugepageLimit, Pids};

    const HYBRID: &str = "\
31 25 0:27 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
33 25 0:29 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw";
    const UNIFIED: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn check(mountinfo: &str, expected: &[&str]) {
        let resources = Resources {
            memory: Memory { limit: Some(1024), swap: Some(1024) },
            cpu: Cpu {
                shares: Some(1024),
                quota: Some(50_000),
                period: None,
                cpus: "0-1".into(),
                mems: String::new(),
            },
            pids: Some(Pids { limit: 7 }),
            hugepage_limits: vec![HugepageLimit { page_size: "2MB".into(), limit: 0 }],
            unified: [("memory.high".to_owned(), "9".to_owned()), ("../x".to_owned(), "9".to_owned())].into(),
            devices: Vec::new(),
        };
        let settings = Hierarchies::parse(mountinfo).settings(&resources);
        let settings: Vec<String> =
            settings.into_iter().map(|setting| format!("{}={}", setting.file, setting.value)).collect();
        assert_eq!(settings, expected);
    }

    #[test]
    fn limits_go_to_version_1_files_on_a_hybrid_machine() {
        check(
            HYBRID,
            &[
                "memory.limit_in_bytes=1024",
                "memory.memsw.limit_in_bytes=1024",
                "cpu.shares=1024",
                "cpu.cfs_period_us=100000",
                "cpu.cfs_quota_us=50000",
                "hugetlb.2MB.limit_in_bytes=0",
                "cpuset.cpus=0-1",
                "pids.max=7",
            ],
        );
    }

    #[test]
    fn limits_go_to_version_2_files_on_a_unified_machine() {
        check(
            UNIFIED,
            &[
                "memory.max=1024",
                "memory.swap.max=0",
                "cpu.weight=39",
                "cpu.max=50000 100000",
                "hugetlb.2MB.max=0",
                "memory.high=9",
                "cpuset.cpus=0-1",
                "pids.max=7",
            ],
        );
    }

    #[test]
    fn device_rules_are_lines() {
        let all = DeviceRule { allow: false, kind: None, major: None, minor: None, access: "rwm".into() };
        assert_eq!(device_line(&all), "a *:* rwm");
        let terminals = DeviceRule { kind: Some(DeviceKind::Character), major: Some(136), ..all };
        assert_eq!(device_line(&terminals), "c 136:* rwm");
    }

    #[test]
    fn root_version_2_denies_devices_too() {
        if !test_support::require_root() {
            return;
        }
        let Some(v2) = Hierarchies::detect().unwrap().v2 else {
            return test_support::skip("needs cgroup v2");
        };
        let group = format!("/kube-node-devices-{}", std::process::id());
        let folder = below(&v2, &group);
        let only_v2 = Hierarchies { v1: [].into(), v2: Some(v2) };
        fs::create_dir(&folder).unwrap();
        let deny = DeviceRule { allow: false, kind: None, major: None, minor: None, access: "rwm".into() };
        let kind = Some(DeviceKind::Character);
        let null = DeviceRule { allow: true, kind, major: Some(1), minor: Some(3), ..deny.clone() };
        only_v2.restrict_devices(&group, &[deny, null]).unwrap();
        let script =
            "echo $$ > $0/cgroup.procs; echo x > /dev/null && echo null; echo < /dev/zero && echo zero";
        let output = std::process::Command::new("sh").args(["-c", script]).arg(&folder).output().unwrap();
        fs::remove_dir(&folder).unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "null\n", "{output:?}");
    }
}
