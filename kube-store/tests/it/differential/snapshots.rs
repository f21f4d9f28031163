//! Compares the whole databases of both servers, through snapshots and the `Hash` request.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;

use super::server_client::{NormalizedResponse, NormalizingEtcdClient, answer, header};
use kube_store::internal::wire::etcdserverpb as pb;

/// The entries of each snapshot bucket, as text.
type SnapshotContent = BTreeMap<String, Vec<String>>;

/// How long etcd may keep compacting after it has responded.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The membership buckets, which etcd's snapshots contain and ours do not.
const MEMBERSHIP_BUCKETS: [&str; 3] = ["cluster", "members", "members_removed"];

/// Compares the snapshots of both servers.
pub(super) async fn compare(
    ours: &mut NormalizingEtcdClient,
    theirs: &mut NormalizingEtcdClient,
    differences: &mut Vec<String>,
) {
    let actual = ours.snapshot().await;
    let deadline = Instant::now() + COMPACTION_TIMEOUT;
    let mut expected = theirs.snapshot().await;
    while expected != actual && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
        expected = theirs.snapshot().await;
    }
    let buckets: std::collections::BTreeSet<_> = actual.keys().chain(expected.keys()).collect();
    let none = Vec::new();
    for bucket in buckets {
        let [actual, expected] = [&actual, &expected].map(|content| content.get(bucket).unwrap_or(&none));
        let only = |these: &[String], those: &[String]| -> Vec<String> {
            these.iter().filter(|entry| !those.contains(entry)).cloned().collect()
        };
        if actual != expected {
            let (actual, expected) = (only(actual, expected), only(expected, actual));
            differences
                .push(format!("snapshot, {bucket}:\nours alone: {actual:?}\netcd alone: {expected:?}"));
        }
    }
}

impl NormalizingEtcdClient {
    /// Reports whether the `Hash` result is stable while the server is idle. Its value intentionally differs
    /// from etcd's.
    pub(super) async fn hash_all(&mut self) -> NormalizedResponse {
        let deadline = Instant::now() + COMPACTION_TIMEOUT;
        let mut before = None;
        loop {
            let hashed = self.maintenance.hash(pb::HashRequest {}).await;
            let hash = hashed.as_ref().ok().map(|hashed| hashed.get_ref().hash);
            if hash.is_none() || hash == before || Instant::now() > deadline {
                return answer(hashed, |m| {
                    m.hash = u32::from(hash == before);
                    header(&mut m.header)
                });
            }
            before = hash;
        }
    }

    async fn snapshot(&mut self) -> SnapshotContent {
        let mut stream = self.maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
        let mut file = tempfile::NamedTempFile::new_in(crate::real_etcd::scratch_root()).unwrap();
        let mut remaining = u64::MAX;
        while let Some(part) = stream.message().await.unwrap() {
            // The remaining byte count does not include the trailing checksum.
            assert!(part.remaining_bytes < remaining || part.remaining_bytes == 0, "{remaining}");
            remaining = part.remaining_bytes;
            file.write_all(&part.blob).unwrap();
        }
        assert_eq!(remaining, 0);
        content(kube_store::internal::snapshot_entries(file.path()).unwrap())
    }
}

fn content(buckets: kube_store::internal::SnapshotEntries) -> SnapshotContent {
    let mut content = SnapshotContent::new();
    let meta = &buckets[&b"meta"[..]];
    let compacted = meta.iter().find(|(key, _)| key == b"finishedCompactRev");
    // Newer etcd versions keep the tombstones of the compaction revision.
    let is_compacted_tombstone = |key: &[u8]| {
        compacted.is_some_and(|(_, revision)| key.get(..8) == revision.get(..8)) && key.ends_with(b"t")
    };
    for (bucket, entries) in &buckets {
        let bucket = String::from_utf8(bucket.clone()).unwrap();
        if MEMBERSHIP_BUCKETS.contains(&&*bucket) {
            continue;
        }
        let kept = entries.iter().filter(|(key, _)| bucket != "key" || !is_compacted_tombstone(key));
        let entries = kept.filter_map(|(key, value)| normalize_entry(&bucket, key, value));
        content.insert(bucket.clone(), entries.collect());
    }
    content
}

/// Formats an entry without its server-specific parts. Returns `None` for entries that only one server has.
fn normalize_entry(bucket: &str, key: &[u8], value: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(key);
    Some(match bucket {
        "key" => format!("{} {:?}", key.escape_ascii(), pb::KeyValue::decode(value).unwrap()),
        // Skip the applied index and similar Raft metadata.
        "meta" if !text.ends_with("CompactRev") => return None,
        // Only our server stores a token signing key, and the auth revisions advance differently.
        "auth" if ["tokenKey", "authRevision"].contains(&&*text) => return None,
        "authUsers" => {
            let mut user = pb::User::decode(value).unwrap();
            // Password hashes are salted, and etcd 3.4 stores one even for users without a password.
            let none = user.password.is_empty() || user.options.is_some_and(|options| options.no_password);
            user.password = if none { "" } else { "some" }.into();
            format!("{text} {user:?}")
        }
        "authRoles" => {
            let mut role = pb::Role::decode(value).unwrap();
            role.key_permission.sort_by(|a, b| (&a.key, &a.range_end).cmp(&(&b.key, &b.range_end)));
            format!("{text} {role:?}")
        }
        "lease" => {
            let lease = pb::LeaseRecord::decode(value).unwrap();
            format!("{key:?} {} {}", lease.id, lease.ttl)
        }
        _ => format!("{} {}", key.escape_ascii(), value.escape_ascii()),
    })
}
