//! AppArmor: the runtime's default profile, and which profile a container gets.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use kube_node_host::kernel;
use kube_node_seam::{ContainerSecurity, SecurityProfile};

/// The name of the default profile.
const DEFAULT: &str = "kube-default";
const TEXT: &str = include_str!("apparmor/default.profile");
const PARSERS: [&str; 3] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser", "/usr/bin/apparmor_parser"];
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";

/// Loads this version's default profile, and says whether containers can have profiles on this machine. Blocks.
pub(super) fn prepare() -> bool {
    let warn = |error: &io::Error| tracing::warn!(%error, "AppArmor is enabled but unusable: containers run unconfined, and those that request a profile are rejected");
    kernel::has_apparmor() && load().inspect_err(warn).is_ok()
}

/// The name of a container's profile, if it has one; `usable` is whether it can have one. Blocks.
pub(super) fn profile(security: &ContainerSecurity, usable: bool) -> Result<Option<String>, String> {
    match &security.apparmor {
        SecurityProfile::Localhost(name) if !usable => {
            Err(format!("AppArmor profile {name:?}: AppArmor is not available on this node"))
        }
        SecurityProfile::Localhost(name) if !is_loaded(name) => {
            Err(format!("apparmor profile not found {name}"))
        }
        SecurityProfile::Localhost(name) => Ok(Some(name.clone())),
        SecurityProfile::RuntimeDefault if usable && !security.privileged => {
            // `aa-remove-unknown` and `aa-teardown` unload it.
            if !is_loaded(DEFAULT) {
                load().map_err(|error| format!("load AppArmor profile {DEFAULT}: {error}"))?;
            }
            Ok(Some(DEFAULT.to_owned()))
        }
        SecurityProfile::RuntimeDefault | SecurityProfile::Unconfined => Ok(None),
    }
}

fn is_loaded(name: &str) -> bool {
    fs::read_to_string(LOADED).is_ok_and(|all| all.lines().any(|line| without_mode(line) == name))
}

/// The kernel writes `name (enforce)`.
fn without_mode(label: &str) -> &str {
    label.rsplit_once(" (").map_or(label, |(name, _)| name).trim_end()
}

fn load() -> io::Result<()> {
    let parser = PARSERS.iter().find(|parser| Path::new(parser).exists());
    let mut command =
        Command::new(parser.ok_or_else(|| io::Error::other("apparmor_parser is not installed"))?);
    command
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let own =
        fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_else(|_| "unconfined".to_owned());
    let text = text(without_mode(&own), Path::new("/etc/apparmor.d/abi/3.0").exists());
    let written = child.stdin.take().map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// The default profile for a kubelet that runs under the profile `agent`. Under the rules of a later ABI than 3.0, whatever that adds would be denied.
fn text(agent: &str, has_abi: bool) -> String {
    format!(
        "{}{}",
        if has_abi { "abi <abi/3.0>,\n" } else { "" },
        TEXT.replace("AGENT", &format!("{agent:?}"))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_apparmor_only_a_named_profile_is_an_error() {
        let of = |apparmor| profile(&ContainerSecurity { apparmor, ..ContainerSecurity::default() }, false);
        assert_eq!(
            [SecurityProfile::RuntimeDefault, SecurityProfile::Unconfined].map(of),
            [Ok(None), Ok(None)]
        );
        assert!(of(SecurityProfile::Localhost("web".into())).is_err());
        let privileged = ContainerSecurity {
            apparmor: SecurityProfile::RuntimeDefault,
            privileged: true,
            ..ContainerSecurity::default()
        };
        assert_eq!(profile(&privileged, true), Ok(None));
    }

    #[test]
    fn the_agent_may_end_containers_whatever_its_own_profile() {
        let text = text(without_mode("cluster (complain)\n"), true);
        assert!(text.starts_with("abi <") && text.contains("signal (receive) peer=\"cluster\","), "{text}");
        assert!(text.contains(&format!("profile {DEFAULT} ")));
        assert_eq!(without_mode("unconfined\n"), "unconfined");
    }
}
