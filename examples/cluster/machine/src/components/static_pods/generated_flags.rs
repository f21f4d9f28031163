//! Updates the flags that a static pod manifest got from the machine's configuration when it was generated. An
//! annotation records their values, which tells a changed configuration from a manual edit. Does no I/O.

use std::collections::BTreeMap;

use kube_cluster_compose::Failure;
use kube_cluster_programs::role_arguments;
use serde_json::{Value, json};

use super::Role;
use super::manifest_patch::{PROBES, parse_managed};
use super::manifests::ManifestParams;

const ANNOTATION: &str = "cluster.local/generated-flags";
const SECURE_PORT: &str = "secure-port";
const SERVICE_CIDR: &str = "service-cluster-ip-range";
const CLUSTER_CIDR: &str = "cluster-cidr";

/// Flag values by name.
type Flags = BTreeMap<String, String>;

/// Adds the annotation to a newly generated pod.
pub(super) fn record(pod: &mut Value, role: Role, params: &ManifestParams<'_>) {
    let flags = configured(role, params);
    if !flags.is_empty() {
        annotate(pod, &flags);
    }
}

/// Applies the flags whose configuration has changed. Fails if one of them was also edited to another value.
pub(super) fn update(text: String, role: Role, params: &ManifestParams<'_>) -> Result<String, Failure> {
    let Some(mut pod) = parse_managed(&text) else { return Ok(text) };

    // A manifest of an earlier release has no record. An invalid one counts as missing, and is written anew.
    let annotation = pod["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default();
    let mut recorded: Flags = serde_json::from_str(annotation).unwrap_or_default();

    // A flag that a patch has displaced is updated once it is back in the command.
    let mut changed = configured(role, params);
    changed.retain(|name, value| {
        let is_displaced = params.options.iter().any(|patch| patch.overrides(role, name));
        recorded.get(name) != Some(value) && !is_displaced
    });
    if changed.is_empty() {
        return Ok(text);
    }

    for (name, new) in &changed {
        let old = recorded.insert(name.clone(), new.clone());
        if set_unless_edited(&mut pod["spec"]["containers"][0], name, old.as_deref(), new) {
            continue;
        }

        let file = params.data_dir.join(format!("manifests/{role}.yaml"));
        let conflict = format!("{} has its own --{name}: to use {new}, set it there too", file.display());

        // A member restarts unattended when another machine changes a CIDR, and a refusal would stop its kubelet.
        let is_cluster_wide =
            params.membership.is_some() && [SERVICE_CIDR, CLUSTER_CIDR].contains(&name.as_str());
        // Earlier releases kept no record, so without `old` the configuration may not have changed at all.
        if old.is_some() && !is_cluster_wide {
            return Err(conflict.into());
        }
        tracing::warn!("{conflict}");
    }

    annotate(&mut pod, &recorded);
    Ok(serde_saphyr::to_string(&pod)?)
}

fn configured(role: Role, params: &ManifestParams<'_>) -> Flags {
    match role {
        Role::ApiServer => Flags::from([
            ("authorization-mode".to_owned(), params.authorization_mode.clone()),
            (SECURE_PORT.to_owned(), params.secure_port.to_string()),
            (SERVICE_CIDR.to_owned(), params.service_cidr.clone()),
        ]),
        Role::ControllerManager => Flags::from([(CLUSTER_CIDR.to_owned(), params.cluster_cidr.clone())]),
        Role::Etcd | Role::Scheduler => Flags::new(),
    }
}

fn annotate(pod: &mut Value, flags: &Flags) {
    pod["metadata"]["annotations"][ANNOTATION] = json!(flags).to_string().into();
}

/// Sets a flag to `new`. Returns false if it is missing or repeated, or has neither of the two values.
fn set_unless_edited(container: &mut Value, name: &str, old: Option<&str>, new: &str) -> bool {
    let Some(Value::Array(command)) = container.get_mut("command") else { return false };
    let mut matching =
        command.iter_mut().filter(|word| word.as_str().map(role_arguments::name) == Some(name));
    let Some(word) = matching.next() else { return false };
    if matching.next().is_some() {
        return false;
    }

    let old = old.unwrap_or(new);
    let old_argument = format!("--{name}={old}");
    let new_argument = format!("--{name}={new}");
    if *word != old_argument && *word != new_argument {
        return false;
    }
    *word = Value::String(new_argument);

    if name == SECURE_PORT
        && let Ok(old_port) = old.parse()
        && let Ok(new_port) = new.parse()
    {
        replace_probe_port(container, old_port, new_port);
    }
    true
}

/// Moves the probes that use the port `old` to `new`.
fn replace_probe_port(container: &mut Value, old: u16, new: u16) {
    for probe in PROBES {
        if let Some(port) = container.pointer_mut(&format!("/{probe}/httpGet/port"))
            && *port == old
        {
            *port = new.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::manifest_dir;
    use super::super::manifest_patch::manifest_patches;
    use super::super::manifests::tests::plan;
    use super::*;
    use crate::config::MachineConfig;
    use crate::resolve::specs::ControlPlaneArguments;
    use crate::state::membership::ControlPlaneMembership;

    const ROLE: Role = Role::ApiServer;

    fn with_mode(mode: &str) -> ManifestParams<'static> {
        ManifestParams { authorization_mode: mode.to_owned(), ..plan("a") }
    }

    fn edited() -> String {
        plan("a").manifest(ROLE).unwrap().replace("mode=Node,RBAC", "mode=RBAC")
    }

    #[test]
    fn manifests_follow_changed_flags_and_keep_other_edits() {
        let changed = ManifestParams {
            secure_port: 7443,
            cluster_cidr: "10.244.0.0/15".to_owned(),
            service_cidr: "10.96.0.0/11".to_owned(),
            ..with_mode("RBAC")
        };

        for role in [ROLE, Role::ControllerManager] {
            let edit = |params: &ManifestParams<'_>| params.manifest(role).unwrap().replace("100m", "200m");
            let updated = update(edit(&plan("a")), role, &changed).unwrap();
            assert_eq!(parse_managed(&updated), parse_managed(&edit(&changed)));
        }
    }

    #[test]
    fn edited_manifest_flag_is_kept_and_refuses_another_value() {
        assert_eq!(update(edited(), ROLE, &plan("a")).unwrap(), edited());
        update(edited(), ROLE, &with_mode("RBAC")).unwrap();

        let error = update(edited(), ROLE, &with_mode("AlwaysDeny")).unwrap_err().to_string();
        assert!(error.contains("kube-apiserver.yaml has its own --authorization-mode"), "{error}");
    }

    #[test]
    fn ha_member_starts_with_edited_cidr_in_manifest() {
        let edited = plan("a").manifest(ROLE).unwrap().replace("=10.96.0.0/12", "=10.96.0.0/13");
        let alone = ManifestParams { service_cidr: "10.96.0.0/11".to_owned(), ..plan("a") };
        update(edited.clone(), ROLE, &alone).unwrap_err();

        let membership = ControlPlaneMembership::example();
        let member = ManifestParams { membership: Some(&membership), ..alone };
        assert!(update(edited, ROLE, &member).unwrap().contains("=10.96.0.0/13"));
    }

    #[test]
    fn manifest_of_earlier_release_keeps_its_flags_and_gains_the_record() {
        let mut earlier = parse_managed(&edited()).unwrap();
        earlier["metadata"]["annotations"].as_object_mut().unwrap().remove(ANNOTATION).unwrap();

        let updated = update(earlier.to_string(), ROLE, &plan("a")).unwrap();
        assert_eq!(parse_managed(&updated), parse_managed(&edited()));
    }

    #[test]
    fn displaced_manifest_flag_returns_with_its_new_value() {
        let dir = tempfile::tempdir().unwrap();
        let start = |mode: &str, argument: &str| {
            let mut machine = MachineConfig::new(dir.path());
            machine.roles.kube_apiserver_arg = vec![argument.to_owned()];
            let options = manifest_patches(&ControlPlaneArguments::new(&machine));

            manifest_dir::write(dir.path(), &ManifestParams { options, ..with_mode(mode) }, &[ROLE]).unwrap();
            fs::read_to_string(dir.path().join("kube-apiserver.yaml")).unwrap()
        };

        let config = "--authorization-config=/etc/a.yaml";
        assert_eq!(start("AlwaysAllow", config), start("RBAC", config));
        assert!(start("RBAC", "--event-ttl=2h").contains("--authorization-mode=RBAC"));
    }
}
