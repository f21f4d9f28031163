use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use kube_api_kinds::kinds::{KindRules, Kinds};
use kube_api_kinds::lookup::Lookup;
use kube_store::{MemoryStore, Store, StoreExt};
use serde_json::json;

use super::*;

/// A fake converter that labels objects with the target version, or fails on demand.
#[derive(Debug, Default)]
struct LabelingConverter {
    fails: AtomicBool,
    converted: AtomicUsize,
}

#[async_trait]
impl Converter for LabelingConverter {
    async fn convert(&self, mut objects: Vec<Value>, version: &str, _: &dyn Lookup) -> Result<Vec<Value>> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(Error::Conversion("not now".to_owned()));
        }
        self.converted.fetch_add(objects.len(), Ordering::Relaxed);
        for object in &mut objects {
            object["metadata"]["labels"] = json!({"in": version});
        }
        Ok(objects)
    }
}

#[derive(Debug)]
struct RulesWithConverter(Arc<LabelingConverter>);

impl KindRules for RulesWithConverter {
    fn reading(&self) -> u64 {
        1
    }

    fn converter(&self, _: Option<Arc<dyn Converter>>) -> Option<Arc<dyn Converter>> {
        Some(Arc::clone(&self.0) as Arc<dyn Converter>)
    }
}

#[tokio::test]
async fn converted_cache_recovers_from_failure_without_blocking_source() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let maps = Kinds::builtin().find("", "v1", "configmaps").expect("it is built in");
    let labels = Arc::new(LabelingConverter::default());
    let rules: Arc<dyn KindRules> = Arc::new(RulesWithConverter(Arc::clone(&labels)));
    let kind = Kind { rules, version: "v2".into(), ..Kind::clone(maps) };
    let config = Config::default();
    let stop = CancellationToken::new();
    let stored = Arc::new(Kind { version: "v1".into(), ..kind.clone() });
    let first = WatchCache::start(
        stored,
        "/x/".into(),
        Arc::clone(&store),
        &config,
        &Default::default(),
        stop.clone(),
    );
    let converter = Arc::clone(&labels) as Arc<dyn Converter>;
    let services = Arc::new(StoreLookup::new(Arc::clone(&store), &Config::default()));
    let cache = first.start_converted(&kind, converter, services, &config, stop.clone());
    let put = async |name: &str| {
        let object = format!(r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"{name}"}}}}"#);
        store.put(format!("/x/{name}"), object).await.expect("written")
    };
    cache.wait_for(put("a").await).await.expect("it is converted");
    let selector = LabelSelector::parse("in=v2").expect("it is one");
    let filter = ObjectFilter {
        kind: Arc::clone(cache.kind()),
        prefix: "/x/".into(),
        labels: selector,
        fields: Default::default(),
    };
    assert_eq!(cache.list(&filter, 0).entries.len(), 1);
    let mut watcher = cache.watch(filter.clone(), WatchStart::Now, false).expect("it begins");
    cache.wait_for(put("b").await).await.expect("it is converted");
    assert!(
        matches!(watcher.next().await, Some(WatchMessage::Change(event)) if event.kind == WatchEventType::Added)
    );
    labels.fails.store(true, Ordering::Relaxed);
    let revision = put("c").await;
    first.wait_for(revision).await.expect("it waits for no converter");
    let failed = cache.wait_for(revision).await;
    assert!(matches!(&failed, Err(Error::Conversion(reason)) if reason == "not now"), "{failed:?}");
    labels.fails.store(false, Ordering::Relaxed);
    cache.wait_for(revision).await.expect("it goes on");
    assert_eq!(cache.list(&filter, 0).entries.len(), 3);
    assert_eq!(labels.converted.load(Ordering::Relaxed), 3, "each is converted once");
    stop.cancel();
}
