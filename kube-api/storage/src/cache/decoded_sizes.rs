//! Estimates the memory that each namespace's objects take in the informers of controllers, schedulers and proxies.
//!
//! The store's quota counts bytes, which is not enough: `{"name":"a"}` has 12 of them, and takes hundreds as a struct.

use std::collections::HashMap;

use kube_api_kinds::kinds::Kind;
use parking_lot::Mutex;
use serde::de::IgnoredAny;

use super::entry::CacheEntry;
use crate::keys;

/// The estimate for a field, a map entry or a string in a list.
const FIELD_BYTES: usize = 64;
/// The number of fields that a JSON object counts as, together with its first field.
const OBJECT_WEIGHT: u8 = 3;
/// How many times an object counts if the proxy, DNS and the ingress have it too, besides the controllers.
const PROXY_COPIES: usize = 4;
/// The keys of the lists whose items are large structs however few fields they set, and the estimate for an item.
const LARGE_ITEM_BYTES: [(&[u8], usize); 5] = [
    (b"\"volumes", 3300),
    (b"\"containers", 2400),
    (b"\"initContainers", 2400),
    (b"\"ephemeralContainers", 2400),
    (b"\"volumeClaimTemplates", 1100),
];
/// The control plane needs to create objects here, whatever else the namespace holds.
const EXEMPT_NAMESPACES: [&[u8]; 2] = [b"kube-system", b"kube-node-lease"];

/// The decoded sizes of all namespaces, and the limit for each.
#[derive(Debug)]
pub struct DecodedSizes {
    limit: usize,
    by_namespace: Mutex<HashMap<Box<[u8]>, usize>>,
}

impl DecodedSizes {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, by_namespace: Mutex::default() }
    }

    /// Returns the bytes that one namespace's objects may take.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Whether the namespace has reached the limit.
    pub fn is_full(&self, namespace: &str) -> bool {
        self.by_namespace.lock().get(namespace.as_bytes()).is_some_and(|bytes| *bytes >= self.limit)
    }

    /// Returns the namespaces that have reached the limit, in alphabetical order.
    pub fn full_namespaces(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (name, bytes) in self.by_namespace.lock().iter() {
            if *bytes >= self.limit {
                names.push(String::from_utf8_lossy(name).into_owned());
            }
        }
        names.sort_unstable();
        names
    }

    /// Records that an object was created, changed or deleted.
    pub(super) fn replace(&self, before: Option<&CacheEntry>, after: Option<&CacheEntry>) {
        let removed = before.map_or(0, |entry| entry.decoded_size as usize);
        let added = after.map_or(0, |entry| entry.decoded_size as usize);
        let Some(namespace) = before.or(after).and_then(|entry| keys::namespace(&entry.key)) else { return };
        if removed == added || EXEMPT_NAMESPACES.contains(&namespace) {
            return;
        }

        let mut by_namespace = self.by_namespace.lock();
        if let Some(bytes) = by_namespace.get_mut(namespace) {
            *bytes = (*bytes + added).saturating_sub(removed);
            if *bytes == 0 {
                by_namespace.remove(namespace);
            }
        } else if added > 0 {
            by_namespace.insert(namespace.into(), added);
        }
    }
}

/// Estimates the bytes of an object's structs and maps, without the text in them, which the store's quota bounds.
///
/// Only built-in kinds, which are those with a strategic merge patch, are decoded whole. No informer caches Events.
pub fn decoded_size(kind: &Kind, json: &[u8]) -> u32 {
    let lifecycle = kind.rules.lifecycle();
    if !kind.is_namespaced() || !lifecycle.strategic_merge || lifecycle.expires {
        return 0;
    }

    let bytes = count_fields(json) * FIELD_BYTES + list_item_bytes(json);
    let copies = if lifecycle.is_cached_by_proxies { PROXY_COPIES } else { 1 };
    u32::try_from(bytes * copies).unwrap_or(u32::MAX)
}

/// Estimates the list items that their fields do not account for: large structs, and structs without any field. The
/// first item of a list is left out, since the estimate for the fields of a whole object covers one.
fn list_item_bytes(json: &[u8]) -> usize {
    let mut total = count_empty_items(json) * usize::from(OBJECT_WEIGHT) * FIELD_BYTES;
    let mut scanned = 0;
    for key_end in memchr::memmem::find_iter(json, b"\":[{") {
        // These lists do not nest in a pod template, and skipping the nested ones keeps the time linear.
        if key_end < scanned {
            continue;
        }
        let (before, rest) = json.split_at(key_end);
        let Some((_, item_bytes)) = LARGE_ITEM_BYTES.iter().find(|(key, _)| before.ends_with(key)) else {
            continue;
        };

        let list = &rest[b"\":".len()..];
        let mut lists = serde_json::Deserializer::from_slice(list).into_iter::<Vec<IgnoredAny>>();
        let Some(Ok(items)) = lists.next() else { break };
        total += items.len().saturating_sub(1) * item_bytes;
        scanned = key_end + lists.byte_offset();
    }
    total
}

/// Counts `,{}` outside strings.
fn count_empty_items(json: &[u8]) -> usize {
    const EMPTY_ITEM: &[u8] = b",{}";
    // Hardly any object has one, and needs the slow scan.
    if memchr::memmem::find(json, EMPTY_ITEM).is_none() {
        return 0;
    }

    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter().enumerate();
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'\\' => {
                // The escaped byte may be a quote.
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            b',' if !is_in_string && json[index..].starts_with(EMPTY_ITEM) => count += 1,
            _ => {}
        }
    }
    count
}

/// Counts `,"` once and `{"` three times. A quote inside a string is escaped, so a file in a ConfigMap adds nothing.
fn count_fields(json: &[u8]) -> usize {
    // A chunk's sum fits into a byte, which lets the compiler vectorize the loop.
    const CHUNK: usize = 128;

    let following = json.get(1..).unwrap_or_default();
    let mut total = 0;
    for (bytes, following) in json.chunks(CHUNK).zip(following.chunks(CHUNK)) {
        let mut sum = 0_u8;
        for (byte, next) in bytes.iter().zip(following) {
            // Arithmetic takes the place of branches, so that the loop can be vectorized.
            let weight = u8::from(*byte == b',') + OBJECT_WEIGHT * u8::from(*byte == b'{');
            sum += weight * u8::from(*next == b'"');
        }
        total += usize::from(sum);
    }
    total
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decoded_size_counts_structure_but_not_text() {
        assert_eq!(count_fields(b""), 0);
        assert_eq!(count_fields(br#"{"a":["x","y"],"b":{},"c":{"d":1}}"#), 9);
        assert_eq!(count_fields(r#"{""#.repeat(1000).as_bytes()), 3000);

        let file = json!({"a": [{"b": 1, "c": 2}]}).to_string();
        assert_eq!(count_fields(json!({"file": file}).to_string().as_bytes()), 3);
    }

    #[test]
    fn decoded_size_counts_the_proxies_copies() {
        let kinds = kube_api_kinds::kinds::Kinds::builtin();
        let bytes = |group, resource| decoded_size(kinds.find(group, "v1", resource).unwrap(), br#"{"a":1}"#);
        assert_eq!(bytes("", "pods"), 192);
        assert_eq!([bytes("", "services"), bytes("discovery.k8s.io", "endpointslices")], [768; 2]);
    }

    #[test]
    fn decoded_size_counts_large_and_empty_list_items() {
        let bytes = |object: serde_json::Value| list_item_bytes(object.to_string().as_bytes());
        let items = |count| vec![json!({"name": "a", "env": [{"name": "b"}, {"name": "c"}]}); count];

        assert_eq!(bytes(json!({"containers": items(1), "volumes": items(1), "ports": items(9)})), 0);
        assert_eq!(bytes(json!({"containers": items(3), "volumes": items(1001)})), 2 * 2400 + 1000 * 3300);
        assert_eq!(bytes(json!({"volumes": [{"volumes": items(9)}]})), 0);
        assert_eq!(bytes(json!({"rules": [{}, {}, {}]})), 6 * FIELD_BYTES);
        assert_eq!(bytes(json!({"file": r#"["\\",{},{}]"#, "rules": [{}, {}]})), 3 * FIELD_BYTES);
        assert_eq!(bytes(json!({"file": json!({"volumes": items(9)}).to_string()})), 0);
    }
}
