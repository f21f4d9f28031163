//! Tests for `WatchedMap`, which caches one derived value per watched object.

use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::WatchedMap;

#[tokio::test(start_paused = true)]
async fn watched_map_batches_changes_and_keeps_undecodable_values() {
    let (source, _) = source(vec![
        list("5", "", &[pod("a", "1"), pod("b", "2")]),
        watch(&[("MODIFIED", pod("a", "6")), ("DELETED", pod("b", "7"))]),
        watch(&[("ERROR", json!({"code": 410}))]),
        list("9", "", &[malformed_pod("a", "8"), pod("c", "9")]),
    ]);
    let mut versions = WatchedMap::of(source, |pod: &Pod| pod.metadata.resource_version.clone());
    let expected = [r#"{"ns/a": "1", "ns/b": "2"}"#, r#"{"ns/a": "6"}"#, r#"{"ns/a": "6", "ns/c": "9"}"#];
    for expected in expected {
        assert_eq!(format!("{:?}", versions.changed(None).await), expected);
    }
    let began = Instant::now();
    let wait = Duration::from_secs(10);
    assert_eq!((versions.changed(Some(wait)).await.len(), began.elapsed()), (2, wait));
}
