//! The features that a rootless node lacks on this host, each with its remedy.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_node_host::cgroup::{LIMIT_CONTROLLERS, has_v2_controller};
use kube_node_host::user_namespace::UserNamespace;

use super::holder::{Holder, StartingHolder};
use super::{cgroup, id_map, pasta};

/// A feature that the node lacks, and what the user can do to get it.
#[derive(Debug)]
pub(crate) struct Limitation {
    pub(crate) message: String,
    pub(crate) remedy: String,
}

impl Limitation {
    pub(super) fn new(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { message: message.into(), remedy: remedy.into() }
    }

    /// Describes the limits that a node in a user namespace cannot enforce.
    pub(crate) fn cgroups(has_controller: impl Fn(&str) -> bool) -> Option<Self> {
        let missing: Vec<_> = LIMIT_CONTROLLERS.into_iter().filter(|name| !has_controller(name)).collect();
        if missing.is_empty() {
            return None;
        }

        let remedy = format!(
            "they need cgroup v2 and a login session with `Delegate={}` in user@.service, or a container that \
             has these controllers",
            missing.join(" ")
        );
        Some(Self::new(format!("{} limits are not enforced", missing.join(", ")), remedy))
    }
}

/// Returns the limitations of the running node, or of a trial one with its files in the existing directory `dir`.
/// Fails if no node can run.
pub(crate) fn survey(data_dir: &Path, dir: &Path) -> Result<Vec<Limitation>, Failure> {
    let (holder, _trial) = match Holder::find(data_dir)? {
        Some(holder) => (holder, None),
        None => StartingHolder::start(dir).map(|(holder, trial)| (holder, Some(trial)))?,
    };

    let limitations = [
        ids(UserNamespace::read(&holder.process.proc_dir()).as_ref()),
        pasta::find().err(),
        cgroup_limitation(&holder),
    ];
    Ok(limitations.into_iter().flatten().collect())
}

pub(crate) fn cgroup_limitation(holder: &Holder) -> Option<Limitation> {
    let delegated = holder.cgroup.as_ref().and_then(|group| cgroup::directory(group.as_ref()));
    Limitation::cgroups(|name| delegated.as_ref().is_some_and(|dir| has_v2_controller(dir, name)))
}

pub(crate) fn ids(namespace: Option<&UserNamespace>) -> Option<Limitation> {
    ids_with_remedy(namespace, "run `cluster --clean`, and start again")
}

/// Like [`ids`], for a node that gets a new user namespace in the way that `restart` describes.
pub(crate) fn ids_with_remedy(namespace: Option<&UserNamespace>, restart: &str) -> Option<Limitation> {
    let namespace = namespace?;
    let maps_only_root = namespace.uids.last() == 0 || namespace.gids.last() == 0;
    if !maps_only_root {
        return None;
    }

    let first = if id_map::has_helpers() {
        "give your user a range in /etc/subuid and /etc/subgid"
    } else {
        "install newuidmap (package uidmap or shadow-utils)"
    };
    Some(Limitation::new(
        "containers have no user but root, which most databases and web servers need",
        format!("{first}, {restart}"),
    ))
}

/// Explains a failure to create the namespaces.
pub(super) fn namespaces_denied(error: Failure) -> Failure {
    let program = std::env::current_exe().unwrap_or_default();
    let remedy =
        namespaces_remedy(&program, |name| std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok());
    format!("this user cannot create namespaces ({error}): {remedy}").into()
}

fn namespaces_remedy(program: &Path, sysctl: impl Fn(&str) -> Option<String>) -> String {
    let is_set = |name: &str, value: &str| sysctl(name).is_some_and(|set| set.trim() == value);

    if is_set("user/max_user_namespaces", "0") {
        "run `sudo sysctl user.max_user_namespaces=15000`".to_owned()
    } else if is_set("kernel/unprivileged_userns_clone", "0") {
        "run `sudo sysctl kernel.unprivileged_userns_clone=1`".to_owned()
    } else if is_set("kernel/apparmor_restrict_unprivileged_userns", "1") {
        apparmor_remedy(program)
    } else {
        "run as root, or outside the container or sandbox that forbids them".to_owned()
    }
}

/// The profile is named after the path, so that it does not replace that of another copy of the program.
fn apparmor_remedy(program: &Path) -> String {
    let path = program.to_string_lossy();
    let name = path.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let file = format!("/etc/apparmor.d/userns{name}");

    // The path becomes a quoted AppArmor pattern, inside the shell's single quotes.
    let mut pattern = String::new();
    for letter in path.chars() {
        match letter {
            '\\' | '"' | '*' | '?' | '[' | ']' | '{' | '}' | '^' => pattern.extend(['\\', letter]),
            '\'' => pattern.push_str(r"'\''"),
            _ => pattern.push(letter),
        }
    }
    let profile =
        format!("abi <abi/4.0>, profile userns{name} \"{pattern}\" flags=(unconfined) {{ userns, }}");

    format!(
        "AppArmor allows them only to programs with a profile. Add one with:\n  \
         echo '{profile}' | sudo tee {file} && sudo apparmor_parser -r {file}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_user_namespace_names_the_restriction() {
        let remedy = |set: &str, value: &str| {
            namespaces_remedy("/my bin/cluster".as_ref(), |name| {
                name.ends_with(set).then(|| format!("{value}\n"))
            })
        };
        assert!(
            remedy("apparmor_restrict_unprivileged_userns", "1")
                .contains(r#"-my-bin-cluster "/my bin/cluster" flags"#)
        );
        assert!(remedy("max_user_namespaces", "0").contains("user.max_user_namespaces"));
        assert!(remedy("apparmor_restrict_unprivileged_userns", "0").starts_with("run as root"));
    }

    #[test]
    fn missing_controllers_are_named_with_their_delegation() {
        let Limitation { message, remedy } = Limitation::cgroups(|name| name == "pids").unwrap();
        assert_eq!(message, "cpu, memory limits are not enforced");
        assert!(remedy.contains("`Delegate=cpu memory`"));
        assert!(Limitation::cgroups(|_| true).is_none());
    }
}
