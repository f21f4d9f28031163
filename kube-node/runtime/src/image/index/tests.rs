use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use super::*;

/// Creates a store in the first release's format, with one image of two layers.
fn legacy_store() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let layer = |digit: &str| format!("sha256:{}", digit.repeat(64));
    for digit in ["a", "b"] {
        fs::create_dir_all(dir.path().join("layers").join(digit.repeat(24))).unwrap();
    }
    let config = json!({"User": "", "Env": ["A=1"], "Entrypoint": [], "Cmd": ["run"], "WorkingDir": "/srv", "StopSignal": "", "ExposedPorts": {}});
    let image = json!({
        "id": format!("sha256:{}", "1".repeat(64)),
        "tags": ["docker.io/library/web:1"],
        "digests": [format!("docker.io/library/web@sha256:{}", "d".repeat(64))],
        "layers": [layer("a"), layer("b")],
        "size": 30,
        "config": config,
        "imported": false,
    });
    let list = json!({"images": [image], "sources": {"/images/x.tar": "1 2.3"}, "layers": {layer("a"): 10, layer("b"): 20}});
    fs::write(dir.path().join("images.json"), list.to_string()).unwrap();
    dir
}

#[test]
fn legacy_index_loads_unchanged_and_recovers_from_corruption() {
    let dir = legacy_store();
    let list = dir.path().join("images.json");
    let text = fs::read(&list).unwrap();
    let index = ImageIndex::load(dir.path()).unwrap();
    assert_eq!((index.images.len(), index.sources.len(), index.layers.len()), (1, 1, 2));
    assert_eq!(index.images[0].config.working_dir, "/srv");
    assert_eq!(fs::read(&list).unwrap(), text);
    fs::write(&list, &text[..100]).unwrap();
    let again = ImageIndex::load(dir.path()).unwrap();
    assert_eq!((&again.images, &again.layers), (&index.images, &index.layers));
    assert_eq!(fs::read(dir.path().join("images.json.damaged")).unwrap(), text[..100]);
    assert_eq!(ImageIndex::load(dir.path()).unwrap(), again, "it was written too");
}

#[test]
fn image_with_missing_layer_is_dropped_from_index() {
    let dir = legacy_store();
    fs::remove_dir(dir.path().join("layers").join("b".repeat(24))).unwrap();
    let index = ImageIndex::load(dir.path()).unwrap();
    assert_eq!((index.images.len(), index.sources.len(), index.layers.len()), (0, 0, 1));
}

#[test]
fn rebuilt_image_index_reflects_tag_changes() {
    let dir = tempfile::tempdir().unwrap();
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
    let image = |id: &str, tags: &[&str]| Image { id: id.repeat(64), tags: names(tags), ..Image::default() };
    let mut index = ImageIndex::default();
    let change = |index: &mut ImageIndex, change: &dyn Fn(&mut ImageIndex)| {
        let before = index.clone();
        change(index);
        index.save(dir.path(), &before).unwrap();
        fs::remove_file(dir.path().join("images.json")).unwrap();
        let mut found = ImageIndex::load(dir.path()).unwrap();
        found.images.sort_by_key(|image| image.id.clone());
        assert_eq!(found.images, index.images);
    };
    change(&mut index, &|index| index.add(image("1", &["a", "b"])));
    change(&mut index, &|index| index.add(image("2", &["b"])));
    assert_eq!(index.images, [image("1", &["a"]), image("2", &["b"])]);
    change(&mut index, &|index| index.add(image("1", &["c"])));
    change(&mut index, &|index| index.add(image("2", &["a", "c"])));
    assert_eq!(index.images, [image("2", &["a", "b", "c"])], "nothing leads to the other one any more");
    assert_eq!(fs::read_dir(dir.path().join("records")).unwrap().count(), 1);
}
