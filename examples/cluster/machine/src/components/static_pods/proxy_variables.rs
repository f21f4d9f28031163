//! Updates the proxy variables in the API server's manifest, unless they were edited. Does no I/O.

use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::Role;
use super::manifest_patch::parse_managed;
use super::manifests::ManifestParams;
use crate::state::keys::short_hash;

/// A digest of the generated variables. Their values are not repeated, because a proxy's URL may have a password.
const ANNOTATION: &str = "cluster.local/proxy-variables";
/// These change together, because an edit of one may rely on the other.
const NAMES: [&str; 2] = ["HTTPS_PROXY", "NO_PROXY"];

/// Replaces the pod's proxy variables, and records them.
pub(super) fn set(pod: &mut Value, params: &ManifestParams<'_>) {
    let desired = configured(params);
    pod["metadata"]["annotations"][ANNOTATION] = digest(&desired).into();

    let others = variables(pod).filter(|variable| !is_proxy(variable));
    let env = others.chain(desired).collect();
    pod["spec"]["containers"][0]["env"] = env;
}

/// Applies changed variables. Those of an earlier release have no record, and count as edited if they differ.
pub(super) fn update(text: String, role: Role, params: &ManifestParams<'_>) -> Result<String, Failure> {
    if role != Role::ApiServer {
        return Ok(text);
    }
    let Some(mut pod) = parse_managed(&text) else { return Ok(text) };

    let recorded = &pod["metadata"]["annotations"][ANNOTATION];
    let desired = configured(params);
    if *recorded == digest(&desired) {
        return Ok(text);
    }

    let current: Vec<Value> = variables(&pod).filter(is_proxy).collect();
    let is_edited = *recorded != digest(&current);
    if is_edited && current != desired {
        let file = params.data_dir.join(format!("manifests/{role}.yaml"));
        tracing::warn!(
            "{} has its own HTTPS_PROXY and NO_PROXY settings: change them there too",
            file.display()
        );
        return Ok(text);
    }

    set(&mut pod, params);
    Ok(serde_saphyr::to_string(&pod)?)
}

fn configured(params: &ManifestParams<'_>) -> Vec<Value> {
    params.proxy_variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}

fn variables(pod: &Value) -> impl Iterator<Item = Value> {
    pod["spec"]["containers"][0]["env"].as_array().into_iter().flatten().cloned()
}

fn is_proxy(variable: &Value) -> bool {
    let name = variable["name"].as_str().unwrap_or_default();
    NAMES.iter().any(|proxy| proxy.eq_ignore_ascii_case(name))
}

fn digest(variables: &[Value]) -> String {
    format!("sha256-{}", short_hash(json!(variables).to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::super::manifest_dir;
    use super::super::manifests::tests::plan;
    use super::*;

    const ROLE: Role = Role::ApiServer;

    fn with_proxy(host: &str, no_proxy: &str) -> ManifestParams<'static> {
        let proxy_variables =
            vec![("HTTPS_PROXY", format!("http://{host}")), ("NO_PROXY", no_proxy.to_owned())];
        ManifestParams { proxy_variables, ..plan("a") }
    }

    #[test]
    fn manifest_follows_proxy_variables_and_keeps_others() {
        let dir = tempfile::tempdir().unwrap();
        let edited = |params: &ManifestParams<'_>| params.manifest(ROLE).unwrap().replace("RUST_LOG", "MINE");
        manifest_dir::put(dir.path(), ROLE, &edited(&plan("a"))).unwrap();

        for params in
            [with_proxy("a", "lan"), with_proxy("b", "lan"), with_proxy("b", "10.0.0.0/8"), plan("a")]
        {
            manifest_dir::write(dir.path(), &params, &[ROLE]).unwrap();

            let text = std::fs::read_to_string(dir.path().join("kube-apiserver.yaml")).unwrap();
            assert_eq!(parse_managed(&text), parse_managed(&edited(&params)));
            assert_eq!(text.matches("_PROXY").count(), params.proxy_variables.len());
        }
    }

    #[test]
    fn edited_proxy_variables_are_kept() {
        let edited = with_proxy("a", "lan").manifest(ROLE).unwrap().replace("http://a", "http://mine");
        for params in [with_proxy("a", "lan"), with_proxy("b", "lan"), plan("a")] {
            assert_eq!(update(edited.clone(), ROLE, &params).unwrap(), edited);
        }
    }

    #[test]
    fn proxy_variables_of_earlier_release_follow_once_they_have_matched() {
        let start = |text: &str, host| update(text.to_owned(), ROLE, &with_proxy(host, "lan")).unwrap();
        let earlier = with_proxy("a", "lan").manifest(ROLE).unwrap().replace(ANNOTATION, "other");

        assert_eq!(start(&earlier, "b"), earlier);
        assert!(start(&start(&earlier, "a"), "b").contains("http://b"));
    }
}
