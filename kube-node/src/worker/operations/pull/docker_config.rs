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

    // Without a configuration the pull goes ahead, since it may not need these credentials.
    let files = search_path(&config.root_dir, config.credential_providers.home_dirs());
    let found = blocking(move || Ok(files.iter().find_map(|file| read_entries(file)))).await;
    let Ok(Some(entries)) = found else { return Vec::new() };

    keyring::matching_auths(entries, image).into_iter().map(PullCredential::from_docker_config).collect()
}

/// Returns the files to try, in upstream's order. Only the first valid one counts.
fn search_path(root_dir: &Path, homes: &[PathBuf]) -> Vec<PathBuf> {
    let mut files = vec![root_dir.join("config.json")];
    files.extend(homes.iter().map(|home| home.join(".docker/config.json")));
    files.push(root_dir.join(".dockercfg"));
    files.extend(homes.iter().map(|home| home.join(".dockercfg")));
    files
}

/// Returns a file's entries by registry, or `None` if the file is missing or invalid.
fn read_entries(file: &Path) -> Option<Map<String, Value>> {
    // Most of the files do not exist, which is no reason for a warning.
    let metadata = file.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return None;
    }

    let json = match read_json(file) {
        Ok(json) => json,
        Err(error) => {
            tracing::warn!(file = %file.display(), %error, "skipped a Docker configuration that cannot be read");
            return None;
        }
    };

    // The legacy `.dockercfg` has its entries at the top level.
    let entries = if file.ends_with("config.json") { &json["auths"] } else { &json };
    Some(entries.as_object().cloned().unwrap_or_default())
}

fn read_json(file: &Path) -> std::io::Result<Value> {
    let text = kube_shared_base::text::read(file)?;
    Ok(serde_json::from_str(&text)?)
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
