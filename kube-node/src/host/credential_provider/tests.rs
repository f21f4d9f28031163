use std::fs;

use super::*;

const CONFIG: &str = "\
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: sh
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  matchImages: ['*.test']
  defaultCacheDuration: 1h30m
  args: [-c, 'cat >> $DIR/asked; cat $DIR/answer']
  env: [{name: DIR, value: FOLDER}]
";
const TOKENS: &str = "  tokenAttributes: {serviceAccountTokenAudience: a, cacheType: ServiceAccount, requireServiceAccount: true}\n";

/// Creates a plugin that logs its requests and responds with these JSON fields.
fn plugin(config: &str, answer: &str) -> (Result<CredentialProviderPlugin>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.yaml"), config.replace("FOLDER", dir.path().to_str().unwrap())).unwrap();
    let head =
        r#""apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse""#;
    let auth = r#""auth": {"*.test": {"username": "me", "password": "secret"}}"#;
    fs::write(dir.path().join("answer"), format!("{{{head}, {auth}, {answer}}}")).unwrap();
    (
        CredentialProviders::load(dir.path(), Path::new("/bin"))
            .map(|providers| std::sync::Arc::into_inner(providers.plugins).unwrap().remove(0)),
        dir,
    )
}

fn received_requests(dir: &tempfile::TempDir) -> Vec<serde_json::Value> {
    fs::read_to_string(dir.path().join("asked")).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

#[tokio::test]
async fn credential_provider_cache_follows_key_type_and_duration() {
    for (answer, runs) in [
        (r#""cacheKeyType": "Image""#, 3),
        (r#""cacheKeyType": "Registry""#, 2),
        (r#""cacheKeyType": "Global", "cacheDuration": "5m0s""#, 1),
        (r#""cacheKeyType": "Global", "cacheDuration": "0s""#, 4),
    ] {
        let (plugin, dir) = plugin(CONFIG, answer);
        for image in ["a.test/x", "a.test/x", "a.test/y", "b.test/x"] {
            assert_eq!(
                plugin.as_ref().unwrap().provide(image, None).await.unwrap()["*.test"]["username"],
                "me"
            );
        }
        assert_eq!(
            (received_requests(&dir).len(), received_requests(&dir)[0]["image"].as_str()),
            (runs, Some("a.test/x")),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn credential_provider_cache_is_per_service_account() {
    let (plugin, dir) = plugin(&format!("{CONFIG}{TOKENS}"), r#""cacheKeyType": "Global""#);
    let plugin = plugin.unwrap();
    let account = |uid: &str, token: &str| ServiceAccountInfo {
        uid: uid.into(),
        token: token.into(),
        annotations: Default::default(),
    };
    for (uid, token) in [("1", "a"), ("1", "b"), ("2", "c")] {
        plugin.provide("a.test/x", Some(&account(uid, token))).await.unwrap();
    }
    assert_eq!(
        Vec::from_iter(received_requests(&dir).iter().map(|request| &request["serviceAccountToken"])),
        ["a", "c"]
    );
    assert!(
        plugin
            .provide("a.test/x", Some(&account("3", "secret")))
            .await
            .unwrap_err()
            .to_string()
            .contains("cacheType Token")
    );
}

#[tokio::test]
async fn credential_provider_errors_name_their_cause() {
    for (from, to, expected) in [
        ("name: sh", "name: missing", "/bin/missing"),
        ("name: sh", "name: ../sh", "must be a file name"),
        ("['*.test']", "[]", "matchImages"),
        ("1h30m", "-1s", "invalid duration"),
        ("  args", "  arguments", "unknown field `arguments`"),
        ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "apiVersion"),
    ] {
        let error = plugin(&CONFIG.replace(from, to), "").0.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let (failing, _dir) = plugin(&CONFIG.replace("cat $DIR/answer", "echo no role >&2; exit 3"), "");
    assert_eq!(
        failing.unwrap().provide("a.test/x", None).await.unwrap_err().to_string(),
        "exit status: 3: no role"
    );
    let (garbled, _dir) = plugin(CONFIG, r#""cacheKeyType": "secret""#);
    assert!(!garbled.unwrap().provide("a.test/x", None).await.unwrap_err().to_string().contains("secret"));
}

#[tokio::test]
async fn hanging_credential_provider_does_not_delay_other_images() {
    let config = CONFIG.replace("cat >> $DIR/asked", "grep -q hangs && exec sleep 100");
    let (plugin, _dir) = plugin(&config, r#""cacheKeyType": "Image""#);
    let plugin = plugin.unwrap();

    tokio::select! {
        biased;
        _ = plugin.provide("a.test/hangs", None) => panic!("the other image has waited"),
        other = plugin.provide("a.test/x", None) => assert_eq!(other.unwrap()["*.test"]["username"], "me"),
    }
}
