use std::sync::atomic::{AtomicUsize, Ordering};

use kube_api_kinds::kinds::Kinds;
use kube_api_schema::object::meta;
use kube_api_storage::cache::Entry;
use kube_api_storage::config::Config;
use kube_store::{MemoryStore, Store, StoreExt};

use super::*;

const MAPS: &[KindName] = &[("", "configmaps"), ("", "no-such-kind")];

fn registry(store: &Arc<dyn Store>) -> Reader {
    Reader::start(Arc::clone(store), Arc::clone(Kinds::builtin()), Config::default())
}

fn names(objects: &Objects) -> Vec<String> {
    objects.of("", "configmaps").map(|map| meta(map, "name").to_owned()).collect()
}

fn entry(name: &str) -> Arc<Entry> {
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let stored = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    let key = name.to_owned().into();
    Arc::new(Entry::new(kind, key, stored.to_string().into(), 1).unwrap())
}

#[tokio::test]
async fn a_view_shows_what_is_stored() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let (root, object) = ("/registry/core/configmaps/n/", |n| format!(r#"{{"metadata":{{"name":"{n}"}}}}"#));
    store.put(format!("{root}a"), object("a")).await.unwrap();
    let registry = registry(&store);
    let view = registry.view(MAPS, names);
    view.ready().await;
    assert_eq!(*view.get(), ["a"]);
    store.put(format!("{root}broken"), r#"{"metadata":{"name":"broken"},"data":{"a":tru}}"#).await.unwrap();
    store.put(format!("{root}b"), object("b")).await.unwrap();
    view.until(|names| names == &["a", "b"]).await;
    store.delete(format!("{root}a")).await.unwrap();
    view.until(|names| names == &["b"]).await;
    registry.stop.cancel();
    // It ends with the server, and shows what it showed last.
    view.until(|_| false).await;
    assert_eq!(*view.get(), ["b"]);
}

#[tokio::test]
async fn changes_in_a_row_are_compiled_once() {
    let kind = ("", "configmaps");
    let mut steps = vec![(kind, Step::All(vec![entry("old"), entry("gone")]))];
    steps.extend((10..60).map(|number| (kind, Step::Put(entry(&number.to_string())))));
    steps.push((kind, Step::Gone("gone".into())));
    let (sender, receiver) = watch::channel(Shown { value: Arc::new(Vec::new()), is_ready: false });
    let rounds = AtomicUsize::new(0);
    let compile = |objects: &Objects| {
        rounds.fetch_add(1, Ordering::Relaxed);
        names(objects)
    };
    let steps = stream::select_all([stream::iter(steps).boxed()]);
    compiling(steps, Objects::new(MAPS), vec![kind], compile, sender).await;
    let shown = View(receiver).get();
    assert_eq!((shown.len(), shown.last().map(String::as_str)), (51, Some("old")));
    assert_eq!(rounds.into_inner(), 1);
}

#[test]
fn what_makes_no_sense_is_skipped() {
    let mut objects = Objects::new(MAPS);
    objects.take(MAPS[0], Step::All(vec![entry("1"), entry("x"), entry("3")]));
    let numbers = |objects: &Objects| -> Vec<u32> {
        objects.read("", "configmaps", |map| meta(map, "name").parse::<u32>()).collect()
    };
    assert_eq!(numbers(&objects), [1, 3]);
    objects.take(MAPS[0], Step::All(vec![entry("3"), entry("4")]));
    assert_eq!(numbers(&objects), [3, 4]);
}

#[test]
fn what_was_given_up_is_decoded_again() {
    let mut objects = Objects::new(MAPS);
    // Only what is decoded from its text has a version.
    objects.add(MAPS[0], serde_json::json!({"metadata": {"name": "a"}}));
    let versions = |objects: &Objects| -> Vec<String> {
        objects.of("", "configmaps").map(|map| meta(map, "resourceVersion").to_owned()).collect()
    };
    assert_eq!(versions(&objects), [""]);
    objects.shrink();
    assert_eq!(versions(&objects), ["0"]);
}
