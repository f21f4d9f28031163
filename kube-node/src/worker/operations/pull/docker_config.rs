//! Credentials from the node's Docker configuration, as `docker login` writes it.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use super::{credential::PullCredential, keyring};
use crate::{
    config::{Config, PodFilesMode},
    host::blocking::blocking,
};

/// The maximum size of a configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 10 << 20;

/// Returns the node's credentials for an image. The file is read for each pull.
pub(super) async fn credentials(config: &Config, image: &str) -> Vec<PullCredential> {
    if config.files == PodFilesMode::Skip {
        return Vec::new();
    }
    let files = search_path(&config.root_dir, config.credential_providers.home_dirs());
    let entries = blocking(move || Ok(files.iter().find_map(|file| read_entries(file)))).await;
    let entries = entries.ok().flatten().unwrap_or_default().into_iter().map(|entry| (entry, ()));
    keyring::select(entries, image, |auth, ()| PullCredential::from_docker_config(auth))
}

/// Returns the files to try, in upstream's order. Only the first valid one counts.
fn search_path(root_dir: &Path, homes: &[PathBuf]) -> Vec<PathBuf> {
    let current = homes.iter().map(|home| home.join(".docker/config.json"));
    let legacy = homes.iter().map(|home| home.join(".dockercfg"));
    [root_dir.join("config.json")]
        .into_iter()
        .chain(current)
        .chain([root_dir.join(".dockercfg")])
        .chain(legacy)
        .collect()
}

fn read_entries(file: &Path) -> Option<Map<String, Value>> {
    file.metadata().ok().filter(|meta| meta.is_file() && meta.len() <= MAX_FILE_BYTES)?;
    let parsed =
        kube_shared_base::text::read(file).and_then(|text| Ok(serde_json::from_str::<Value>(&text)?));
    let warn = |error: &std::io::Error| tracing::warn!(file = %file.display(), %error, "skipped a Docker configuration");
    let json = parsed.inspect_err(warn).ok()?;
    let entries = if file.ends_with("config.json") { &json["auths"] } else { &json };
    Some(entries.as_object().cloned().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;
    use crate::host::credential_provider::CredentialProviders;

    #[tokio::test]
    async fn first_valid_docker_config_supplies_node_credentials() {
        let dir = tempfile::tempdir().unwrap();
        let root_dir = dir.path().to_owned();
        let home = dir.path().join("home");
        fs::create_dir_all(home.join(".docker")).unwrap();
        let credential_providers = CredentialProviders::default().with_docker_config_in([home.clone()]);
        let config = Config { root_dir: root_dir.clone(), credential_providers, ..Config::default() };
        let login = |user: &str| json!({"example.com": {"username": user, "password": "secret"}});
        for (file, text, expected) in [
            (home.join(".dockercfg"), login("legacy").to_string(), "legacy"),
            (home.join(".docker/config.json"), json!({"auths": login("home")}).to_string(), "home"),
            (root_dir.join("config.json"), "{".to_owned(), "home"),
            (root_dir.join("config.json"), json!({"auths": login("root")}).to_string(), "root"),
        ] {
            fs::write(file, text).unwrap();
            let found = credentials(&config, "example.com/app").await;
            assert_eq!((found.len(), found[0].auth.username.as_str()), (1, expected));
        }
        assert!(credentials(&config, "other.example/app").await.is_empty());
    }
}
