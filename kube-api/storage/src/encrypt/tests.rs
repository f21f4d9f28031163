use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_store::{MemoryStore, PutRequest, StoreExt, Swap};

use super::*;

/// Keys of 32 bytes.
const A: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=";
const B: &str = "QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVoxMjM0NTY=";
const KEY: &str = "/registry/core/secrets/n/a";
const OTHER: &str = "/registry/core/secrets/n/b";
const OBJECT: &str = r#"{"data":"open sesame"}"#;
/// What a stock kube-apiserver v1.35 has stored with the key A.
const CBC: &str = "azhzOmVuYzphZXNjYmM6djE6a2V5MTq2P1cRlb6bMhD5dnx0Grpvk/ZSOo1t0PrxKIt9FZScm1RM6cZKBqj8t7ZG53wsA2K4dpR13+5I+Plfz9ZVxAenQFvKg5deoB9kWrXMq2peesecRFsGFP0CO3RcxlMOxJ7PzUOn9uRP9AF3xXLoEBdXnmYbVAOz+qLBDa/3lNn9zIjgHbRIoCO4H7e5/BRYLrkjLBbNc/+BAN6yQeUnT5KcY+Y87pEXSifCJCPBsuRtUAAPluhl37Llad4A7jMBTNE=";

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

async fn over(store: &Arc<MemoryStore>, providers: &[String]) -> EncryptedStore {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, configuration("[secrets]", providers)).unwrap();
    let encryption = Encryption::open(file.path()).await.unwrap();
    EncryptedStore::new(Arc::clone(store) as Arc<dyn kube_store::Store>, encryption)
}

async fn raw(store: &MemoryStore, key: &str) -> Vec<u8> {
    store.get(key.to_owned()).await.unwrap().unwrap().value.to_vec()
}

async fn failure(store: &EncryptedStore, key: &str) -> String {
    let read = store.get(key.to_owned()).await.map(|found| found.map(|kv| kv.value));
    Error::from(read.unwrap_err()).to_string()
}

const WORDS: [(&str, &str); 3] = [
    ("aesgcm", "cipher: message authentication failed"),
    ("aescbc", "invalid padding on input"),
    ("secretbox", "output array was not large enough for encryption"),
];

#[tokio::test]
async fn security_40_nothing_is_stored_plainly_and_nothing_wrong_is_read() {
    for (provider, words) in WORDS {
        let plain = Arc::new(MemoryStore::new());
        let store = over(&plain, &[keys(provider, &[("key1", A)])]).await;
        store.put(KEY, OBJECT).await.unwrap();
        assert_eq!(store.get(KEY).await.unwrap().unwrap().value, OBJECT);
        let stored = raw(&plain, KEY).await;
        assert!(stored.starts_with(format!("k8s:enc:{provider}:v1:key1:").as_bytes()));
        assert!(!stored.windows(6).any(|bytes| bytes == b"sesame"));
        if provider == "aescbc" {
            // Without a tag there is only the padding that can be wrong, and with one value of many it is not.
            plain.put(KEY, STANDARD.decode(CBC).unwrap()).await.unwrap();
        }
        // Another key of the same name.
        let wrong = over(&plain, &[keys(provider, &[("key1", B)])]).await;
        let found = failure(&wrong, KEY).await;
        let is_known = found.ends_with(words) || found.ends_with("invalid PKCS7 data (empty or not padded)");
        assert!(found.starts_with("Internal error occurred: ") && is_known, "{found}");
        let listed = Error::from(wrong.list("/registry/").await.unwrap_err()).to_string();
        assert!(listed.contains(&format!("unable to transform key {KEY:?}: ")), "{listed}");
        let unnamed = failure(&over(&plain, &[keys(provider, &[("key2", A)])]).await, KEY).await;
        assert!(unnamed.contains("no matching key was found for the provided"), "{unnamed}");
        if provider != "aescbc" {
            let mut flipped = stored.clone();
            *flipped.last_mut().unwrap() ^= 1;
            plain.put(KEY, flipped).await.unwrap();
            assert!(failure(&store, KEY).await.ends_with(words));
        }
        if provider == "aesgcm" {
            plain.put(OTHER, stored).await.unwrap();
            assert!(failure(&store, OTHER).await.ends_with(words), "it lies elsewhere");
        }
    }
}

#[tokio::test]
async fn the_first_key_writes_and_all_read() {
    let plain = Arc::new(MemoryStore::new());
    plain.put(KEY, OBJECT).await.unwrap();
    let identity = "identity: {}".to_owned();
    let gcm = |names: &[(&str, &str)]| keys("aesgcm", names);
    for (providers, prefix) in [
        (vec![gcm(&[("key1", A)]), identity.clone()], "k8s:enc:aesgcm:v1:key1:"),
        (vec![gcm(&[("key2", B), ("key1", A)])], "k8s:enc:aesgcm:v1:key2:"),
        (vec![keys("secretbox", &[("key2", A)]), gcm(&[("key2", B)])], "k8s:enc:secretbox:v1:key2:"),
        (vec![identity.clone(), keys("secretbox", &[("key2", A)])], "{"),
    ] {
        let store = over(&plain, &providers).await;
        let found = store.get(KEY).await.unwrap().unwrap();
        assert_eq!(found.value, OBJECT);
        assert!(store.is_stale(&KEY.into()).await.unwrap(), "{prefix}");
        let swap = store.put_if(PutRequest::new(KEY, OBJECT), found.mod_revision).await.unwrap();
        assert!(matches!(swap, Swap::Done(_)));
        assert!(!store.is_stale(&KEY.into()).await.unwrap());
        assert!(raw(&plain, KEY).await.starts_with(prefix.as_bytes()), "{prefix}");
    }
    over(&plain, &[gcm(&[("key1", A)])]).await.put(KEY, OBJECT).await.unwrap();
    assert!(failure(&over(&plain, &[identity]).await, KEY).await.ends_with("no matching prefix found"));
}

#[tokio::test]
async fn a_watch_shows_what_was_written_and_ends_with_what_cannot_be_read() {
    let plain = Arc::new(MemoryStore::new());
    let store = over(&plain, &[keys("aesgcm", &[("key1", A)])]).await;
    let mut stream =
        kube_store::Store::watch(&store, kube_store::WatchRequest::prefix("/registry/")).await.unwrap();
    store.put(KEY, OBJECT).await.unwrap();
    let event = futures::StreamExt::next(&mut stream).await.unwrap().unwrap();
    assert_eq!(event.events[0].kv.value, OBJECT);
    plain.put(KEY, "k8s:enc:aesgcm:v1:key1:x").await.unwrap();
    assert!(futures::StreamExt::next(&mut stream).await.unwrap().is_err());
    assert!(futures::StreamExt::next(&mut stream).await.is_none());
}

/// What a stock kube-apiserver v1.35 has stored with these keys.
#[tokio::test]
async fn what_upstream_has_encrypted_is_read() {
    for (provider, key, stored) in [
        ("aescbc", "/registry/configmaps/n/a", CBC),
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
        let rules = Rules::read(configuration("['*.*']", &[keys(provider, &[("key1", A)])]).as_bytes()).await;
        let rules = rules.unwrap();
        let chain = rules.of(KEY.as_bytes()).unwrap();
        let (plain, is_stale) =
            chain.open(&STANDARD.decode(stored).unwrap().into(), key.as_bytes()).await.unwrap();
        assert!(plain.starts_with(b"k8s\0\n") && !is_stale, "{plain:?}");
    }
}

#[tokio::test]
async fn the_narrowest_rule_counts() {
    let rule = |resources: &str, name: &str| {
        format!("- resources: [{resources}]\n  providers: [{{{}}}]\n", keys("secretbox", &[(name, A)]))
    };
    let head = configuration("[events]", &["identity: {}".to_owned()]);
    let text =
        [head, rule("secrets, pandas.example.com", "one"), rule("'*.apps'", "two"), rule("'*.*'", "all")];
    let rules = Rules::read(text.concat().as_bytes()).await.unwrap();
    for (key, name) in [
        ("/registry/core/events/n/a", "{"),
        ("/registry/core/secrets/n/a", "one"),
        ("/registry/example.com/pandas/a", "one"),
        ("/registry/apps/deployments/n/a", "two"),
        ("/registry/core/pods/n/a", "all"),
    ] {
        let sealed = rules.of(key.as_bytes()).unwrap().seal(&OBJECT.into(), key.as_bytes()).unwrap();
        let prefix = if name == "{" { name.to_owned() } else { format!("k8s:enc:secretbox:v1:{name}:") };
        assert!(sealed.starts_with(prefix.as_bytes()), "{key}");
    }
    assert!(rules.of(b"/else").is_none());
}

#[tokio::test]
async fn mistakes_are_named_and_keys_are_not() {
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
        let error = Rules::read(text.as_bytes()).await.unwrap_err();
        assert!(error.contains(expected) && !error.contains("c2hvcnQ"), "{error}");
    }
}

#[tokio::test]
async fn a_file_that_changes_takes_effect_if_it_makes_sense() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |providers: &[String]| std::fs::write(&file, configuration("[secrets]", providers)).unwrap();
    write(&[keys("aesgcm", &[("key1", A)])]);
    let encryption = Encryption::open(file.path()).await.unwrap();
    let plain = Arc::new(MemoryStore::new());
    let store = EncryptedStore::new(Arc::clone(&plain) as Arc<dyn kube_store::Store>, encryption.clone());
    assert!(!encryption.0.reload().await.unwrap());
    write(&[]);
    encryption.0.reload().await.unwrap_err();
    write(&[keys("aesgcm", &[("key2", B), ("key1", A)])]);
    assert!(encryption.0.reload().await.unwrap());
    store.put(KEY, OBJECT).await.unwrap();
    assert!(raw(&plain, KEY).await.starts_with(b"k8s:enc:aesgcm:v1:key2:"));
}

#[tokio::test]
async fn keys_are_listed_without_the_key_to_their_values() {
    let plain = Arc::new(MemoryStore::new());
    over(&plain, &[keys("aesgcm", &[("key1", A)])]).await.put(KEY, OBJECT).await.unwrap();
    let other = over(&plain, &[keys("aesgcm", &[("key1", B)])]).await;
    let request = kube_store::RangeRequest::key(KEY).keys_only();
    let found = kube_store::Store::range(&other, request).await.unwrap().kvs;
    assert_eq!(
        found.iter().map(|kv| (&kv.key[..], kv.value.len())).collect::<Vec<_>>(),
        [(KEY.as_bytes(), 0)]
    );
}
