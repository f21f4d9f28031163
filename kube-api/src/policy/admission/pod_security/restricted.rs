//! What a pod does that gives up all it does not need.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::Violation;
use super::baseline::{added, is_unconfined, unconfined, volumes};
use super::containers::{Pod, context, distinct, plural, quoted, several, uses};
use super::standard::Check;

/// In the order in which they are told.
pub(super) const CHECKS: &[Check] = &[
    Check { id: "allowPrivilegeEscalation", since: 8, instead_of: "", find: escalation },
    Check { id: "capabilities_restricted", since: 22, instead_of: "capabilities", find: capabilities },
    Check { id: "restrictedVolumes", since: 0, instead_of: "hostPathVolumes", find: volume_types },
    Check { id: "runAsNonRoot", since: 0, instead_of: "", find: non_root },
    Check { id: "runAsUser", since: 23, instead_of: "", find: user },
    Check { id: "seccompProfile_restricted", since: 19, instead_of: "seccompProfile", find: seccomp },
];

/// Since this minor version pods for Windows are not asked for what only Linux has.
const KNOWS_WINDOWS: u32 = 25;

fn is_spared(pod: &Pod<'_>, version: u32) -> bool {
    version >= KNOWS_WINDOWS && pod.is_windows()
}

fn escalation(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    let names = pod.which(|container| context(container)["allowPrivilegeEscalation"] != false);
    (!names.is_empty() && !is_spared(pod, version)).then(|| Violation {
        reason: "allowPrivilegeEscalation != false",
        detail: format!(
            "{} must set securityContext.allowPrivilegeEscalation=false",
            several("container", &names)
        ),
    })
}

fn capabilities(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    const KEPT: &str = "NET_BIND_SERVICE";
    let drops_all = |container: &Value| {
        let dropped = context(container).at("/capabilities/drop").and_then(Value::as_array);
        dropped.is_some_and(|dropped| dropped.iter().any(|name| name == "ALL"))
    };
    let keeping = pod.which(|container| !drops_all(container));
    let adding = pod.which(|container| added(container).any(|name| name != KEPT));
    let mut details = Vec::new();
    if !keeping.is_empty() {
        let who = several("container", &keeping);
        details.push(format!("{who} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }
    if !adding.is_empty() {
        let names = pod.containers.iter().flat_map(|container| added(container)).filter(|name| *name != KEPT);
        let (who, names) = (several("container", &adding), quoted(&distinct(names)));
        details.push(format!("{who} must not include {names} in securityContext.capabilities.add"));
    }
    (!details.is_empty() && !is_spared(pod, version))
        .then(|| Violation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

/// The types of volumes that hold nothing of the node.
const HARMLESS: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

fn volume_types(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let harmless = |volume: &Value| HARMLESS.iter().any(|ty| volume.get(*ty).is_some());
    let bad: Vec<_> = volumes(pod).filter(|(_, volume)| !harmless(volume)).collect();
    let names: Vec<&str> = bad.iter().map(|(name, _)| *name).collect();
    let types = distinct(bad.iter().map(|(_, volume)| {
        let fields = volume.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        fields.into_iter().find(|key| *key != "name").unwrap_or("unknown")
    }));
    (!names.is_empty()).then(|| Violation {
        reason: "restricted volume types",
        detail: format!(
            "{} {} {} {}",
            several("volume", &names),
            uses(names.len()),
            plural("restricted volume type", types.len()),
            quoted(&types)
        ),
    })
}

fn non_root(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    if let Some(setters) = pod.setters(|context| context["runAsNonRoot"] == false) {
        let detail = format!("{setters} must not set securityContext.runAsNonRoot=false");
        return Some(Violation { reason: REASON, detail });
    }
    if context(pod.spec)["runAsNonRoot"] == true {
        return None;
    }
    let silent = pod.which(|container| context(container)["runAsNonRoot"] != true);
    (!silent.is_empty()).then(|| Violation {
        reason: REASON,
        detail: format!(
            "pod or {} must set securityContext.runAsNonRoot=true",
            several("container", &silent)
        ),
    })
}

fn user(pod: &Pod<'_>, _: u32) -> Option<Violation> {
    let setters = pod.setters(|context| context["runAsUser"] == 0)?;
    Some(Violation { reason: "runAsUser=0", detail: format!("{setters} must not set runAsUser=0") })
}

fn seccomp(pod: &Pod<'_>, version: u32) -> Option<Violation> {
    if is_spared(pod, version) {
        return None;
    }
    let has = |context: &Value| context.get("seccompProfile").is_some() && !is_unconfined(context);
    let bad = unconfined(pod);
    if bad.is_some() || has(context(pod.spec)) {
        return bad;
    }
    let silent = pod.which(|container| !has(context(container)));
    (!silent.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
            several("container", &silent)
        ),
    })
}
