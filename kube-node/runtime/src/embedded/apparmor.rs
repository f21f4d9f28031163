//! The runtime's default AppArmor profile, and profile selection for containers.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use kube_node_host::{kernel, user_namespace};
use kube_node_seam::{ContainerSecurity, SecurityProfile};

const DEFAULT_PROFILE_NAME: &str = "kube-default";
const DEFAULT_PROFILE_TEMPLATE: &str = include_str!("apparmor/default.profile");
const PARSER_PATHS: [&str; 3] =
    ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser", "/usr/bin/apparmor_parser"];
const LOADED_PROFILES_PATH: &str = "/sys/kernel/security/apparmor/profiles";
const OWN_LABEL_PATH: &str = "/proc/self/attr/apparmor/current";
const ABI_PATH: &str = "/etc/apparmor.d/abi/3.0";

/// The reason why a container cannot get the AppArmor profile that it asks for.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppArmorError {
    #[error("AppArmor profile {name:?}: AppArmor is not available on this node")]
    Unavailable { name: String },
    #[error("apparmor profile not found {name}")]
    NotLoaded { name: String },
    #[error("load AppArmor profile {DEFAULT_PROFILE_NAME}: {source}")]
    LoadDefault { source: LoadError },
}

/// The reason why the default profile could not be loaded into the kernel.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("apparmor_parser is not installed")]
    ParserMissing,
    #[error("{stderr}")]
    ParserFailed { stderr: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Loads the runtime's default AppArmor profile, and returns whether AppArmor is usable on this host. Does
/// blocking I/O.
pub(super) fn prepare() -> bool {
    if !kernel::has_apparmor() {
        return false;
    }
    let Err(error) = load_default_profile() else { return true };

    // A user namespace may load profiles only if it has an AppArmor namespace, so a failure is usual there.
    if user_namespace::is_nested() {
        tracing::debug!(%error, "cannot load AppArmor profiles in this user namespace, so containers run unconfined");
    } else {
        tracing::warn!(
            %error,
            "AppArmor is enabled but unusable: containers run unconfined, and those that request a profile are rejected"
        );
    }
    false
}

/// Returns the name of a container's AppArmor profile, if any. `usable` tells whether a profile can be
/// applied. Blocks.
pub(super) fn select_profile(
    security: &ContainerSecurity,
    usable: bool,
) -> Result<Option<String>, AppArmorError> {
    match &security.apparmor {
        SecurityProfile::Localhost(name) => {
            if !usable {
                return Err(AppArmorError::Unavailable { name: name.clone() });
            }
            if !is_loaded(name) {
                return Err(AppArmorError::NotLoaded { name: name.clone() });
            }
            Ok(Some(name.clone()))
        }
        SecurityProfile::RuntimeDefault if usable && !security.privileged => {
            // Reload the default AppArmor profile if `aa-remove-unknown` or `aa-teardown` has unloaded it.
            if !is_loaded(DEFAULT_PROFILE_NAME) {
                load_default_profile().map_err(|source| AppArmorError::LoadDefault { source })?;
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

/// Loads the default profile into the kernel with the host's `apparmor_parser`.
fn load_default_profile() -> Result<(), LoadError> {
    let Some(parser) = PARSER_PATHS.into_iter().find(|parser| Path::new(parser).exists()) else {
        return Err(LoadError::ParserMissing);
    };
    let own_label = fs::read_to_string(OWN_LABEL_PATH).unwrap_or_else(|_| "unconfined".to_owned());
    let has_abi = Path::new(ABI_PATH).exists();
    let profile = render_default_profile(without_mode(&own_label), has_abi);

    let mut child = Command::new(parser)
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let written = match child.stdin.take() {
        Some(mut input) => input.write_all(profile.as_bytes()),
        None => Ok(()),
    };

    // If the parser has failed, its message says more than the broken pipe that the write may have seen.
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(LoadError::ParserFailed { stderr });
    }
    written.map_err(LoadError::Io)
}

/// Renders the default profile for a kubelet that runs under `kubelet_profile`. The ABI is pinned to 3.0,
/// because the features that later ABIs add would be denied.
fn render_default_profile(kubelet_profile: &str, has_abi: bool) -> String {
    let abi = if has_abi { "abi <abi/3.0>,\n" } else { "" };
    let rules = DEFAULT_PROFILE_TEMPLATE.replace("AGENT", &format!("{kubelet_profile:?}"));
    format!("{abi}{rules}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apparmor_unavailable_rejects_only_localhost_profile() {
        let select =
            |apparmor| select_profile(&ContainerSecurity { apparmor, ..ContainerSecurity::default() }, false);
        assert_eq!(select(SecurityProfile::RuntimeDefault).unwrap(), None);
        assert_eq!(select(SecurityProfile::Unconfined).unwrap(), None);
        assert!(select(SecurityProfile::Localhost("web".into())).is_err());
        let privileged = ContainerSecurity {
            apparmor: SecurityProfile::RuntimeDefault,
            privileged: true,
            ..ContainerSecurity::default()
        };
        assert_eq!(select_profile(&privileged, true).unwrap(), None);
    }

    #[test]
    fn apparmor_default_profile_allows_signals_from_kubelet() {
        let text = render_default_profile(without_mode("cluster (complain)\n"), true);
        assert!(text.starts_with("abi <") && text.contains("signal (receive) peer=\"cluster\","), "{text}");
        assert!(text.contains(&format!("profile {DEFAULT_PROFILE_NAME} ")));
        assert_eq!(without_mode("unconfined\n"), "unconfined");
    }
}
