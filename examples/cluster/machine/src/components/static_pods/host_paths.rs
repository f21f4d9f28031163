//! Keeps a manifest's volumes in its own data directory when that is moved or copied. Does no I/O.

use std::path::Path;

use kube_cluster_compose::Failure;
use serde_json::Value;

use super::manifest_patch::{VOLUME_PREFIX, parse_managed};

/// The data directory of the last start. Without it, a path that leads elsewhere may hold the current data, and stays.
const ANNOTATION: &str = "cluster.local/data-dir";

pub(super) fn record(pod: &mut Value, data_dir: &Path) {
    pod["metadata"]["annotations"][ANNOTATION] = data_dir.display().to_string().into();
}

/// Moves the host paths below the recorded directory to `data_dir`.
pub(super) fn update(text: String, data_dir: &Path) -> Result<String, Failure> {
    let Some(mut pod) = parse_managed(&text) else { return Ok(text) };
    let recorded = pod["metadata"]["annotations"][ANNOTATION].clone();

    match recorded.as_str().map(Path::new) {
        Some(old) if old == data_dir => return Ok(text),
        Some(old) => relocate(&mut pod, old, data_dir),
        None => {}
    }

    record(&mut pod, data_dir);
    Ok(serde_saphyr::to_string(&pod)?)
}

fn relocate(pod: &mut Value, old: &Path, new: &Path) {
    for volume in pod["spec"]["volumes"].as_array_mut().into_iter().flatten() {
        let follows_flag = volume["name"].as_str().is_some_and(|name| name.starts_with(VOLUME_PREFIX));
        let path = Path::new(volume["hostPath"]["path"].as_str().unwrap_or_default());

        if !follows_flag && let Ok(relative) = path.strip_prefix(old) {
            volume["hostPath"]["path"] = new.join(relative).display().to_string().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::manifests::ManifestParams;
    use super::super::manifests::tests::plan;
    use super::super::{ROLES, Role};
    use super::*;

    #[test]
    fn manifests_follow_moved_data_dir() {
        let moved = ManifestParams { data_dir: Path::new("/data/moved"), ..plan("a") };
        for role in ROLES {
            let updated = update(plan("a").manifest(role).unwrap(), moved.data_dir).unwrap();
            assert_eq!(updated, moved.manifest(role).unwrap());
        }
    }

    #[test]
    fn store_path_stays_if_edited_or_not_recorded() {
        let generated = plan("a").manifest(Role::Etcd).unwrap();
        let moved = |text| update(text, Path::new("/moved")).unwrap();

        assert!(moved(generated.replace("/data/store", "/data2/store")).contains("path: /data2/store"));
        assert!(moved(generated.replace(ANNOTATION, "other")).contains("path: /data/store"));
    }
}
