use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_store::{MemoryStore, PutRequest, StoreExt, Swap};

use super::*;

/// Two base64-encoded test keys of 32 bytes.
const KEY_A: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=";
const KEY_B: &str = "QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVoxMjM0NTY=";
const STORAGE_KEY: &str = "/registry/core/secrets/n/a";
const OTHER_STORAGE_KEY: &str = "/registry/core/secrets/n/b";
const OBJECT: &str = r#"{"data":"open sesame"}"#;
/// A value that upstream kube-apiserver v1.35 encrypted with `aescbc` and `KEY_A`.
const UPSTREAM_CBC_VALUE: &str = "azhzOmVuYzphZXNjYmM6djE6a2V5MTq2P1cRlb6bMhD5dnx0Grpvk/ZSOo1t0PrxKIt9FZScm1RM6cZKBqj8t7ZG53wsA2K4dpR13+5I+Plfz9ZVxAenQFvKg5deoB9kWrXMq2peesecRFsGFP0CO3RcxlMOxJ7PzUOn9uRP9AF3xXLoEBdXnmYbVAOz+qLBDa/3lNn9zIjgHbRIoCO4H7e5/BRYLrkjLBbNc/+BAN6yQeUnT5KcY+Y87pEXSifCJCPBsuRtUAAPluhl37Llad4A7jMBTNE=";

fn keys(provider: &str, keys: &[(&str, &str)]) -> String {
    let keys: Vec<String> =
        keys.iter().map(|(name, key)| format!("{{name: {name}, secret: {key}}}")).collect();
    format!("{provider}: {{keys: [{}]}}", keys.join(", "))
}

fn configuration(resources: &str, providers: &[String]) -> String {
    let providers: Vec<String> = providers.iter().map(|provider| format!("  - {provider}\n")).collect();
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: {resources}\n  providers:\n{}",
        providers.concat()
    )
}

async fn encrypted_store(store: &Arc<MemoryStore>, providers: &[String]) -> EncryptedStore {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, configuration("[secrets]", providers)).unwrap();
    let encryption = Encryption::open(file.path()).await.unwrap();
    EncryptedStore::new(Arc::clone(store) as Arc<dyn kube_store::Store>, encryption)
}

async fn raw(store: &MemoryStore, key: &str) -> Vec<u8> {
    store.get(key.to_owned()).await.unwrap().unwrap().value.to_vec()
}

async fn read_error(store: &EncryptedStore, key: &str) -> String {
    let read = store.get(key.to_owned()).await.map(|found| found.map(|kv| kv.value));
    Error::from(read.unwrap_err()).to_string()
}

const WRONG_KEY_ERRORS: [(&str, &str); 3] = [
    ("aesgcm", "cipher: message authentication failed"),
    ("aescbc", "invalid padding on input"),
    ("secretbox", "output array was not large enough for encryption"),
];

#[tokio::test]
async fn security_encryption_hides_plaintext_and_rejects_wrong_key_or_tampering() {
    for (provider, expected_error) in WRONG_KEY_ERRORS {
        let plain = Arc::new(MemoryStore::new());
        let store = encrypted_store(&plain, &[keys(provider, &[("key1", KEY_A)])]).await;
        store.put(STORAGE_KEY, OBJECT).await.unwrap();
        assert_eq!(store.get(STORAGE_KEY).await.unwrap().unwrap().value, OBJECT);
        let stored = raw(&plain, STORAGE_KEY).await;
        assert!(stored.starts_with(format!("k8s:enc:{provider}:v1:key1:").as_bytes()));
        assert!(!stored.windows(6).any(|bytes| bytes == b"sesame"));
        if provider == "aescbc" {
            // CBC has no tag, so only bad padding reveals a wrong key. A random value occasionally passes
            // that check, so use a fixed one.
            plain.put(STORAGE_KEY, STANDARD.decode(UPSTREAM_CBC_VALUE).unwrap()).await.unwrap();
        }
        // Use a different encryption key that has the same name.
        let wrong = encrypted_store(&plain, &[keys(provider, &[("key1", KEY_B)])]).await;
        let found = read_error(&wrong, STORAGE_KEY).await;
        let is_known =
            found.ends_with(expected_error) || found.ends_with("invalid PKCS7 data (empty or not padded)");
        assert!(found.starts_with("Internal error occurred: ") && is_known, "{found}");
        let listed = Error::from(wrong.list("/registry/").await.unwrap_err()).to_string();
        assert!(listed.contains(&format!("unable to transform key {STORAGE_KEY:?}: ")), "{listed}");
        let unnamed =
            read_error(&encrypted_store(&plain, &[keys(provider, &[("key2", KEY_A)])]).await, STORAGE_KEY)
                .await;
        assert!(unnamed.contains("no matching key was found for the provided"), "{unnamed}");
        if provider != "aescbc" {
            let mut flipped = stored.clone();
            *flipped.last_mut().unwrap() ^= 1;
            plain.put(STORAGE_KEY, flipped).await.unwrap();
            assert!(read_error(&store, STORAGE_KEY).await.ends_with(expected_error));
        }
        if provider == "aesgcm" {
            plain.put(OTHER_STORAGE_KEY, stored).await.unwrap();
            assert!(
                read_error(&store, OTHER_STORAGE_KEY).await.ends_with(expected_error),
                "it lies elsewhere"
            );
        }
    }
}

#[tokio::test]
async fn encryption_writes_with_first_key_and_reads_with_all() {
    let plain = Arc::new(MemoryStore::new());
    plain.put(STORAGE_KEY, OBJECT).await.unwrap();
    let identity = "identity: {}".to_owned();
    let gcm = |names: &[(&str, &str)]| keys("aesgcm", names);
    for (providers, prefix) in [
        (vec![gcm(&[("key1", KEY_A)]), identity.clone()], "k8s:enc:aesgcm:v1:key1:"),
        (vec![gcm(&[("key2", KEY_B), ("key1", KEY_A)])], "k8s:enc:aesgcm:v1:key2:"),
        (vec![keys("secretbox", &[("key2", KEY_A)]), gcm(&[("key2", KEY_B)])], "k8s:enc:secretbox:v1:key2:"),
        (vec![identity.clone(), keys("secretbox", &[("key2", KEY_A)])], "{"),
    ] {
        let store = encrypted_store(&plain, &providers).await;
        let found = store.get(STORAGE_KEY).await.unwrap().unwrap();
        assert_eq!(found.value, OBJECT);
        assert!(store.is_stale(&STORAGE_KEY.into()).await.unwrap(), "{prefix}");
        let swap = store.put_if(PutRequest::new(STORAGE_KEY, OBJECT), found.mod_revision).await.unwrap();
        assert!(matches!(swap, Swap::Done(_)));
        assert!(!store.is_stale(&STORAGE_KEY.into()).await.unwrap());
        assert!(raw(&plain, STORAGE_KEY).await.starts_with(prefix.as_bytes()), "{prefix}");
    }
    encrypted_store(&plain, &[gcm(&[("key1", KEY_A)])]).await.put(STORAGE_KEY, OBJECT).await.unwrap();
    assert!(
        read_error(&encrypted_store(&plain, &[identity]).await, STORAGE_KEY)
            .await
            .ends_with("no matching prefix found")
    );
}

#[tokio::test]
async fn encrypted_watch_decrypts_events_and_ends_on_failure() {
    let plain = Arc::new(MemoryStore::new());
    let store = encrypted_store(&plain, &[keys("aesgcm", &[("key1", KEY_A)])]).await;
    let mut stream =
        kube_store::Store::watch(&store, kube_store::WatchRequest::prefix("/registry/")).await.unwrap();
    store.put(STORAGE_KEY, OBJECT).await.unwrap();
    let event = futures::StreamExt::next(&mut stream).await.unwrap().unwrap();
    assert_eq!(event.events[0].kv.value, OBJECT);
    plain.put(STORAGE_KEY, "k8s:enc:aesgcm:v1:key1:x").await.unwrap();
    assert!(futures::StreamExt::next(&mut stream).await.unwrap().is_err());
    assert!(futures::StreamExt::next(&mut stream).await.is_none());
}

/// The fixtures were written by upstream kube-apiserver v1.35 with the same keys.
#[tokio::test]
async fn encryption_decrypts_values_written_by_upstream() {
    for (provider, key, stored) in [
        ("aescbc", "/registry/configmaps/n/a", UPSTREAM_CBC_VALUE),
        (
            "aesgcm",
            "/registry/secrets/n/a",
            "azhzOmVuYzphZXNnY206djE6a2V5MTp2DLHa3XJ7THA30PEnQe9rMjzDu/K/w4Nqu/vxscSxSSME+r33gP4CAy8E0JzyoLNLM95m9iJx/0GVXKUBlV1No9/sdFkVoItQ9IPb27mjjwWJTYgBQ9YZ+JtyMmnZT19VnIz26SGCTzqzrPIfOHT6LnrX3Gib96XxtUBtyHQiXTDrpRwukkx3yqo9A1FHyZv1MK1kB2XlT+KrSaUkFOpYPOgY2ytmJzruy9vNiVvaHHsoBOlGRXOorXGJ2g3ACOgDTOR9fF8ig3DNKuKy9+pnWceHea+zwYyyvg==",
        ),
        (
            "secretbox",
            "/registry/serviceaccounts/n/a",
            "azhzOmVuYzpzZWNyZXRib3g6djE6a2V5MTrMlilcZrAO4p4TiwUJ5DRqCbHxM+v6lDCYzdC0A0MyBNFoMWd5LZs8AH1VOeR9b13uNZBULtZHUzn9q05Cqklv3VHcl8uzldFXVVG/6BXoumpSzRRZPX7t8fXAhkoo1BH7p6dEjUiPWAj772KQUESKnEzY7/YcC5eqygXhwLmttq8AySch8WTG",
        ),
    ] {
        let rules = EncryptionRules::from_config(
            configuration("['*.*']", &[keys(provider, &[("key1", KEY_A)])]).as_bytes(),
            &EncryptionTasks::default(),
        )
        .await;
        let rules = rules.unwrap();
        let chain = rules.chain_for_key(STORAGE_KEY.as_bytes()).unwrap();
        let chain::DecryptedValue { plain, is_stale } =
            chain.decrypt(&STANDARD.decode(stored).unwrap().into(), key.as_bytes()).await.unwrap();
        assert!(plain.starts_with(b"k8s\0\n") && !is_stale, "{plain:?}");
    }
}

#[tokio::test]
async fn encryption_uses_most_specific_resource_rule() {
    let rule = |resources: &str, name: &str| {
        format!("- resources: [{resources}]\n  providers: [{{{}}}]\n", keys("secretbox", &[(name, KEY_A)]))
    };
    let head = configuration("[events]", &["identity: {}".to_owned()]);
    let text =
        [head, rule("secrets, pandas.example.com", "one"), rule("'*.apps'", "two"), rule("'*.*'", "all")];
    let rules =
        EncryptionRules::from_config(text.concat().as_bytes(), &EncryptionTasks::default()).await.unwrap();
    for (key, name) in [
        ("/registry/core/events/n/a", "{"),
        ("/registry/core/secrets/n/a", "one"),
        ("/registry/example.com/pandas/a", "one"),
        ("/registry/apps/deployments/n/a", "two"),
        ("/registry/core/pods/n/a", "all"),
    ] {
        let sealed =
            rules.chain_for_key(key.as_bytes()).unwrap().encrypt(&OBJECT.into(), key.as_bytes()).unwrap();
        let prefix = if name == "{" { name.to_owned() } else { format!("k8s:enc:secretbox:v1:{name}:") };
        assert!(sealed.starts_with(prefix.as_bytes()), "{key}");
    }
    assert!(rules.chain_for_key(b"/else").is_none());
}

#[tokio::test]
async fn encryption_config_errors_are_reported_without_secrets() {
    let one = |provider: &str| configuration("[secrets]", &[provider.to_owned()]);
    for (text, expected) in [
        ("kind: x".to_owned(), "missing field `apiVersion`"),
        ("apiVersion: v1\nkind: List".to_owned(), "no kind \"List\" is registered for version \"v1\""),
        (
            one("aescbc: {keys: [{name: k, secret: c2hvcnQ=}]}"),
            "resources[0].providers[0].aescbc.keys[0].secret: Invalid value: \"REDACTED\": secret is not of the expected length, got 5, expected one of [16 24 32]",
        ),
        (one("aescbc: {keys: [{name: k, secret: '%'}]}"), "secrets must be base64 encoded"),
        (
            one("aescbc: {keys: []}"),
            "resources[0].providers[0].aescbc.keys: Required value: at least one keys is required",
        ),
        (one("{}"), "provider does not contain any of the expected providers"),
        (one("{identity: {}, aescbc: {keys: []}}"), "more than one provider specified in a single element"),
        (one("other: {}"), "unknown field `other`"),
        (one("kms: {name: a, endpoint: 'unix:///a'}"), "KMSv1 is deprecated"),
        (
            one("kms: {apiVersion: v2, name: a, endpoint: 'tcp://a'}"),
            "unsupported scheme \"tcp\" for KMS provider",
        ),
        (configuration("[secrets, '*.']", &["identity: {}".to_owned()]), "using overlapping resources"),
        (
            configuration("['*']", &["identity: {}".to_owned()]),
            "use '*.' to encrypt all the resources from core",
        ),
        (
            format!(
                "{}- resources: [pods]\n  providers: [{{identity: {{}}}}]\n",
                configuration("['*.']", &["identity: {}".to_owned()])
            ),
            "resource \"pods\" is masked by earlier rule \"*.\"",
        ),
    ] {
        let error = EncryptionRules::from_config(text.as_bytes(), &EncryptionTasks::default())
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected) && !error.contains("c2hvcnQ"), "{error}");
    }
}

#[tokio::test]
async fn encryption_config_reloads_only_when_valid() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |providers: &[String]| std::fs::write(&file, configuration("[secrets]", providers)).unwrap();
    write(&[keys("aesgcm", &[("key1", KEY_A)])]);
    let encryption = Encryption::open(file.path()).await.unwrap();
    let plain = Arc::new(MemoryStore::new());
    let store = EncryptedStore::new(Arc::clone(&plain) as Arc<dyn kube_store::Store>, encryption.clone());
    assert!(!encryption.state.reload().await.unwrap());
    write(&[]);
    encryption.state.reload().await.unwrap_err();
    write(&[keys("aesgcm", &[("key2", KEY_B), ("key1", KEY_A)])]);
    assert!(encryption.state.reload().await.unwrap());
    store.put(STORAGE_KEY, OBJECT).await.unwrap();
    assert!(raw(&plain, STORAGE_KEY).await.starts_with(b"k8s:enc:aesgcm:v1:key2:"));
}

#[tokio::test]
async fn encrypted_store_lists_keys_without_decrypting() {
    let plain = Arc::new(MemoryStore::new());
    encrypted_store(&plain, &[keys("aesgcm", &[("key1", KEY_A)])])
        .await
        .put(STORAGE_KEY, OBJECT)
        .await
        .unwrap();
    let other = encrypted_store(&plain, &[keys("aesgcm", &[("key1", KEY_B)])]).await;
    let request = kube_store::RangeRequest::key(STORAGE_KEY).keys_only();
    let found = kube_store::Store::range(&other, request).await.unwrap().kvs;
    assert_eq!(
        found.iter().map(|kv| (&kv.key[..], kv.value.len())).collect::<Vec<_>>(),
        [(STORAGE_KEY.as_bytes(), 0)]
    );
}
