//! A named cluster's context in the user's kubeconfig.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_pki::pki::{KubeconfigContext, kubeconfig_yaml};
use kube_api_values::yaml;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, ErrorKind};
use kube_cluster_programs::kubeconfig;
use serde_json::Value;

/// Checks that a new cluster can have the context `name` in the kubeconfig `target`, which need not exist.
///
/// # Errors
/// Fails with the kind `Refused` if the name is taken. Fails if the file is not a kubeconfig.
pub fn check_context(target: &Path, name: &str) -> Result<(), Error> {
    let is_taken = KubeconfigContext::exists_in(&kubeconfig::read(target)?, name)
        .map_err(|error| Failure::from(format!("{}: {error}", target.display())))?;

    if is_taken {
        return Err(Error::new(
            ErrorKind::Refused,
            format!(
                "{} already has a context called {name}: choose another name, or run `kubectl config rename-context`",
                target.display()
            ),
        ));
    }
    Ok(())
}

/// The name of a cluster's context.
#[derive(Clone, Copy)]
pub(super) enum ContextName<'a> {
    /// The entries for the cluster and the user get a unique suffix.
    Default(&'a str),
    /// All three entries have this name.
    Exact(&'a str),
}

/// Adds the cluster of the kubeconfig `own` to `target`, as the current context.
pub(super) fn add(target: &Path, name: ContextName<'_>, own: &Path) -> Result<(), Failure> {
    kubeconfig::edit(target, |existing| added(existing, name, own).map(Some))
}

/// Like [`add`], but only if no context leads to the cluster, and without replacing a current context.
pub(super) fn restore(target: &Path, name: ContextName<'_>, own: &Path) -> Result<(), Failure> {
    kubeconfig::edit(target, |existing| {
        if !names_in(existing, own)?.is_empty() {
            return Ok(None);
        }

        let mut config: Value = yaml::from_str(&added(existing, name, own)?)?;
        if let Some(current) = current_context(existing) {
            config["current-context"] = current.into();
        }
        Ok(Some(kubeconfig_yaml(&config)?))
    })
}

/// Returns the text `existing` with the cluster of the kubeconfig `own` as its current context.
pub(super) fn added(existing: &str, name: ContextName<'_>, own: &Path) -> Result<String, Failure> {
    let (context, name) = match name {
        ContextName::Default(name) => (read_context(own)?, name),
        ContextName::Exact(name) => (read_context(own)?.with_exact_names(), name),
    };
    Ok(context.add_to(existing, name)?.ok_or_else(|| format!("the context {name} is another cluster's"))?)
}

/// Returns the contexts in the text `existing` that lead to the cluster of the kubeconfig `own`.
pub(super) fn names_in(existing: &str, own: &Path) -> Result<Vec<String>, Failure> {
    Ok(read_context(own)?.contexts_in(existing)?)
}

/// Returns the name of a context, by default the current one, and the text of the first file that defines it.
pub(super) fn find(files: &[PathBuf], name: Option<&str>) -> Option<(String, String)> {
    let texts: Vec<_> = files.iter().filter_map(|file| kubeconfig::read(file).ok()).collect();
    let name = name.map(str::to_owned).or_else(|| texts.iter().find_map(|text| current_context(text)))?;

    let text = texts.into_iter().find(|text| KubeconfigContext::exists_in(text, &name).unwrap_or(false))?;
    Some((name, text))
}

fn current_context(text: &str) -> Option<String> {
    let config: Value = yaml::from_str(text).ok()?;
    config["current-context"].as_str().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Removes the entries with the CA of the kubeconfig `own` from `target`, even if they were renamed.
pub(super) fn remove(target: &Path, own: &Path) -> Result<(), Failure> {
    // Without the CA, no entry is known to be this cluster's.
    if !own.try_exists()? {
        return Ok(());
    }

    let context = read_context(own)?;
    kubeconfig::edit(target, |existing| Ok(context.remove_from(existing)?))
}

/// Checks that [`remove`] can read both kubeconfigs.
pub(super) fn check_removal(target: &Path, own: &Path) -> Result<(), Failure> {
    if own.try_exists()? {
        let edited = read_context(own)?.remove_from(&kubeconfig::read(target)?);
        edited.map_err(|error| format!("{}: {error}", target.display()))?;
    }
    Ok(())
}

/// Copies the port, the CA and the credentials of `own` to the entries that [`remove`] would have removed when `own`
/// had the text `previous`. Adds no entry, and changes no context.
pub(super) fn refresh(target: &Path, previous: &str, own: &Path) -> Result<(), Failure> {
    let context = KubeconfigContext::parse(previous)?;
    let own: Value = yaml::from_str(&kubeconfig::read(own)?)?;

    kubeconfig::edit(target, |existing| {
        let Some(foreign) = context.remove_from(existing)? else { return Ok(None) };
        let foreign: Value = yaml::from_str(&foreign)?;
        let before: Value = yaml::from_str(existing)?;

        let mut config = before.clone();
        refresh_list(&mut config, &foreign, &own, "cluster");
        refresh_list(&mut config, &foreign, &own, "user");

        if config == before {
            return Ok(None);
        }
        Ok(Some(kubeconfig_yaml(&config)?))
    })
}

/// Refreshes the entries of one `kind` in `config` from the kubeconfig `own`, except those that `foreign` has too.
fn refresh_list(config: &mut Value, foreign: &Value, own: &Value, kind: &str) {
    let list = format!("{kind}s");
    let Some(entries) = config.get_mut(&list).and_then(Value::as_array_mut) else { return };
    let foreign_entries = foreign[&list].as_array().map(Vec::as_slice).unwrap_or_default();

    for entry in entries {
        let is_foreign = foreign_entries.iter().any(|other| other["name"] == entry["name"]);
        if !is_foreign && let Some(settings) = entry.get_mut(kind) {
            refresh_entry(settings, &own[&list][0][kind]);
        }
    }
}

/// Leaves the entries of other users alone, and those that reach the cluster at another host.
fn refresh_entry(settings: &mut Value, current: &Value) {
    if host_or_subject(settings) == host_or_subject(current)
        && let (Value::Object(settings), Value::Object(current)) = (settings, current)
    {
        settings.extend(current.clone());
    }
}

/// Returns a cluster entry's URL without its port, or the subject of a user entry's certificate.
fn host_or_subject(settings: &Value) -> Option<String> {
    if let Some(server) = settings["server"].as_str() {
        let (host, _port) = server.rsplit_once(':')?;
        return Some(host.to_owned());
    }

    let text = STANDARD.decode(settings["client-certificate-data"].as_str()?).ok()?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&text).ok()?;
    Some(pem.parse_x509().ok()?.subject().to_string())
}

fn read_context(own: &Path) -> Result<KubeconfigContext, Failure> {
    KubeconfigContext::parse(&kubeconfig::read(own)?)
        .map_err(|error| format!("{}: {error}", own.display()).into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kube_api::pki::{self, Pki, Subject};

    use super::*;

    const DEV: ContextName<'_> = ContextName::Default("dev");
    const WORK: &str = "apiVersion: v1\nkind: Config\ncurrent-context: ''\nunknown: [kept]\n\
        clusters: [{name: dev, cluster: {server: 'https://work.test'}}]\n\
        users: [{name: dev, user: {token: '0123'}}]\n\
        contexts: [{name: work, context: {cluster: dev, user: dev}}]\n";

    /// Writes the kubeconfig of a cluster with a new CA.
    fn new_cluster(dir: &Path) -> PathBuf {
        let pki = Pki::open(dir, jiff::Timestamp::now()).unwrap();
        let admin = pki.client("admin", &Subject::new("admin")).unwrap();
        let own = dir.join("kubeconfig");
        fs::write(&own, pki::kubeconfig("https://127.0.0.1:1", pki.ca_pem(), &admin, "admin")).unwrap();
        own
    }

    fn parse(text: &str) -> Value {
        kube_api_values::yaml::from_str(text).unwrap()
    }

    #[test]
    fn removing_renamed_context_restores_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        let own = new_cluster(&dir.path().join("own"));
        let target = dir.path().join("config");
        fs::write(&target, WORK).unwrap();

        add(&target, DEV, &own).unwrap();
        let added = fs::read_to_string(&target).unwrap();
        assert_eq!(parse(&added)["current-context"], "dev");
        assert!(added.contains("client-key-data: LS0t"), "values are on one line");

        add(&target, DEV, &own).unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), added);

        let mut renamed = parse(&added);
        renamed["contexts"][1]["name"] = "renamed".into();
        renamed["current-context"] = "renamed".into();
        fs::write(&target, renamed.to_string()).unwrap();

        remove(&target, &own).unwrap();
        assert_eq!(parse(&fs::read_to_string(&target).unwrap()), parse(WORK));
    }

    #[test]
    fn context_of_another_cluster_is_neither_replaced_nor_removed() {
        let dir = tempfile::tempdir().unwrap();
        let own = new_cluster(&dir.path().join("own"));
        let target = dir.path().join("config");
        add(&target, DEV, &new_cluster(&dir.path().join("other"))).unwrap();
        let before = fs::read(&target).unwrap();

        assert!(check_context(&target, "dev").is_err_and(|error| error.kind() == crate::ErrorKind::Refused));
        assert!(add(&target, DEV, &own).unwrap_err().to_string().contains("another cluster's"));
        remove(&target, &own).unwrap();
        assert_eq!(fs::read(&target).unwrap(), before);
    }

    #[test]
    fn lost_context_is_restored_without_becoming_current() {
        let dir = tempfile::tempdir().unwrap();
        let own = new_cluster(&dir.path().join("own"));
        let target = dir.path().join("config");
        fs::write(&target, WORK.replace("current-context: ''", "current-context: work")).unwrap();

        restore(&target, ContextName::Exact("kind-dev"), &own).unwrap();
        let restored = fs::read_to_string(&target).unwrap();
        assert_eq!(parse(&restored)["current-context"], "work");
        assert_eq!(parse(&restored)["contexts"][1]["context"]["cluster"], "kind-dev");

        restore(&target, DEV, &own).unwrap();
        assert_eq!(names_in(&fs::read_to_string(&target).unwrap(), &own).unwrap(), ["kind-dev"]);
    }

    #[test]
    fn context_follows_rotated_ca() {
        let dir = tempfile::tempdir().unwrap();
        let before = new_cluster(&dir.path().join("before"));
        let after = new_cluster(&dir.path().join("after"));
        let target = dir.path().join("config");
        fs::write(&target, WORK).unwrap();

        add(&target, DEV, &before).unwrap();
        refresh(&target, &fs::read_to_string(before).unwrap(), &after).unwrap();
        remove(&target, &after).unwrap();
        assert_eq!(parse(&fs::read_to_string(&target).unwrap()), parse(WORK));
    }

    #[test]
    fn context_is_written_through_dangling_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("config", &link).unwrap();

        add(&link, DEV, &new_cluster(&dir.path().join("own"))).unwrap();
        assert!(link.is_symlink() && dir.path().join("config").is_file());
    }
}
