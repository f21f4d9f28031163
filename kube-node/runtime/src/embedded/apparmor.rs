//! The runtime's default AppArmor profile, and profile selection for containers.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use kube_node_host::kernel;
use kube_node_seam::{ContainerSecurity, SecurityProfile};

const DEFAULT_PROFILE_NAME: &str = "kube-default";
const DEFAULT_PROFILE_TEMPLATE: &str = include_str!("apparmor/default.profile");
const PARSER_PATHS: [&str; 3] =
    ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser", "/usr/bin/apparmor_parser"];
const LOADED_PROFILES_PATH: &str = "/sys/kernel/security/apparmor/profiles";

/// Loads the runtime's default AppArmor profile, and returns whether AppArmor is usable on this host. Does
/// blocking I/O.
pub(super) fn prepare() -> bool {
    let warn = |error: &io::Error| tracing::warn!(%error, "AppArmor is enabled but unusable: containers run unconfined, and those that request a profile are rejected");
    // A user namespace may load profiles only if it has an AppArmor namespace, so a failure is usual there.
    let report = |error: &io::Error| {
        if !kube_node_host::user_namespace::is_nested() {
            warn(error);
        }
    };
    kernel::has_apparmor() && load_default_profile().inspect_err(report).is_ok()
}

/// Returns the name of a container's AppArmor profile, if any. `usable` tells whether a profile can be
/// applied. Blocks.
pub(super) fn select_profile(security: &ContainerSecurity, usable: bool) -> Result<Option<String>, String> {
    match &security.apparmor {
        SecurityProfile::Localhost(name) if !usable => {
            Err(format!("AppArmor profile {name:?}: AppArmor is not available on this node"))
        }
        SecurityProfile::Localhost(name) if !is_loaded(name) => {
            Err(format!("apparmor profile not found {name}"))
        }
        SecurityProfile::Localhost(name) => Ok(Some(name.clone())),
        SecurityProfile::RuntimeDefault if usable && !security.privileged => {
            // Reload the default AppArmor profile if `aa-remove-unknown` or `aa-teardown` has unloaded it.
            if !is_loaded(DEFAULT_PROFILE_NAME) {
                load_default_profile()
                    .map_err(|error| format!("load AppArmor profile {DEFAULT_PROFILE_NAME}: {error}"))?;
            }
            Ok(Some(DEFAULT_PROFILE_NAME.to_owned()))
        }
        SecurityProfile::RuntimeDefault | SecurityProfile::Unconfined => Ok(None),
    }
}

fn is_loaded(name: &str) -> bool {
    fs::read_to_string(LOADED_PROFILES_PATH)
        .is_ok_and(|all| all.lines().any(|line| without_mode(line) == name))
}

/// Strips the mode from a kernel AppArmor label such as `name (enforce)`.
fn without_mode(label: &str) -> &str {
    label.rsplit_once(" (").map_or(label, |(name, _)| name).trim_end()
}

fn load_default_profile() -> io::Result<()> {
    let parser = PARSER_PATHS.iter().find(|parser| Path::new(parser).exists());
    let mut command =
        Command::new(parser.ok_or_else(|| io::Error::other("apparmor_parser is not installed"))?);
    command
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let own_label =
        fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_else(|_| "unconfined".to_owned());
    let text =
        render_default_profile(without_mode(&own_label), Path::new("/etc/apparmor.d/abi/3.0").exists());
    let written = child.stdin.take().map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Renders the default profile for a kubelet that runs under `kubelet_profile`. The ABI is pinned to 3.0,
/// because the features that later ABIs add would be denied.
fn render_default_profile(kubelet_profile: &str, has_abi: bool) -> String {
    format!(
        "{}{}",
        if has_abi { "abi <abi/3.0>,\n" } else { "" },
        DEFAULT_PROFILE_TEMPLATE.replace("AGENT", &format!("{kubelet_profile:?}"))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apparmor_unavailable_rejects_only_localhost_profile() {
        let select =
            |apparmor| select_profile(&ContainerSecurity { apparmor, ..ContainerSecurity::default() }, false);
        assert_eq!(
            [SecurityProfile::RuntimeDefault, SecurityProfile::Unconfined].map(select),
            [Ok(None), Ok(None)]
        );
        assert!(select(SecurityProfile::Localhost("web".into())).is_err());
        let privileged = ContainerSecurity {
            apparmor: SecurityProfile::RuntimeDefault,
            privileged: true,
            ..ContainerSecurity::default()
        };
        assert_eq!(select_profile(&privileged, true), Ok(None));
    }

    #[test]
    fn apparmor_default_profile_allows_signals_from_kubelet() {
        let text = render_default_profile(without_mode("cluster (complain)\n"), true);
        assert!(text.starts_with("abi <") && text.contains("signal (receive) peer=\"cluster\","), "{text}");
        assert!(text.contains(&format!("profile {DEFAULT_PROFILE_NAME} ")));
        assert_eq!(without_mode("unconfined\n"), "unconfined");
    }
}
