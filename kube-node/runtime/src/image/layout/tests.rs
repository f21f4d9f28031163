use serde_json::{Value, json};

use super::*;

/// Stores a blob, and returns its descriptor.
fn put(dir: &Path, json: &Value) -> Value {
    let digest = digest_of(json.to_string().as_bytes());
    fs::create_dir_all(dir.join("blobs/sha256")).unwrap();
    fs::write(dir.join("blobs").join(digest.replace(':', "/")), json.to_string()).unwrap();
    json!({"digest": digest})
}

/// Writes what `docker save` does on a machine of the first architecture, and returns the architectures found.
fn load(saved: &[&str], only_listed: &[&str]) -> Result<Vec<String>, String> {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let platform = |name: &str| json!({"os": "linux", "architecture": name, "rootfs": {}});
    let entry = |name: &&str| {
        let digest = &put(dir, &json!({"config": put(dir, &platform(name))}))["digest"];
        json!({"digest": digest, "platform": platform(name)})
    };
    let absent = only_listed.iter().map(|name| json!({"digest": "sha256:0", "platform": platform(name)}));
    let mut index = put(dir, &json!({"manifests": Vec::from_iter(saved.iter().map(entry).chain(absent))}));
    index["annotations"] = json!({"io.containerd.image.name": "example.com/app:1"});
    fs::write(dir.join("index.json"), json!({"manifests": [index]}).to_string()).unwrap();
    fs::write(dir.join("config"), platform(saved[0]).to_string()).unwrap();
    let manifest = json!([{"Config": "config", "RepoTags": ["example.com/app:1"]}]);
    fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    let architecture_of = |image: OciLayoutImage| {
        assert!(image.names.contains(&"example.com/app:1".to_owned()), "{:?}", image.names);
        decode::<Value>(&image.config).unwrap()["architecture"].as_str().unwrap().to_owned()
    };
    Ok(images(dir, "app.tar").map_err(|error| error.to_string())?.into_iter().map(architecture_of).collect())
}

#[test]
fn docker_save_archive_yields_only_the_host_platform() {
    let own = architecture();
    assert_eq!(load(&["mips", own], &[]).unwrap(), [own]);
    assert_eq!(load(&[own, "mips"], &[]).unwrap(), [own]);
    let expected = format!("it has no image for linux/{own}: example.com/app:1 is for linux/mips");
    assert_eq!(load(&["mips"], &[]), Err(expected.clone()));
    assert_eq!(load(&["mips"], &[own]), Err(expected));
}

#[test]
fn archive_with_invalid_image_name_is_refused() {
    let load = |tags: Value| {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("config"), r#"{"rootfs": {}}"#).unwrap();
        fs::write(
            dir.path().join("manifest.json"),
            json!([{"Config": "config", "RepoTags": tags}]).to_string(),
        )
        .unwrap();
        images(dir.path(), "My App.tar").map(drop).map_err(|error| error.to_string())
    };

    assert_eq!(load(json!(["app:1"])), Ok(()));
    assert_eq!(load(json!([])), Ok(()));
    let refusal = load(json!(["app\u{1b}[31m\nrow:1"])).unwrap_err();
    assert!(refusal.ends_with("is no valid image name") && !refusal.contains(char::is_control), "{refusal}");
}
