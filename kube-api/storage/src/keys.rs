//! Storage keys: `/registry/<group or core>/<plural>/[<namespace>/]<name>`. A kind's prefix ends in a slash
//! and no segment can contain one, so a name cannot escape into another kind or namespace.

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;

/// Returns the key prefix of a kind, or of one namespace of that kind.
pub fn prefix(kind: &Kind, namespace: &str) -> Bytes {
    key(kind, namespace, "")
}

/// Returns the storage key of an object.
pub fn key(kind: &Kind, namespace: &str, name: &str) -> Bytes {
    let group = if kind.storage.group.is_empty() { "core" } else { &kind.storage.group };
    let plural = &*kind.storage.plural;
    if namespace.is_empty() || !kind.is_namespaced() {
        ["/registry/", group, "/", plural, "/", name].concat().into()
    } else {
        ["/registry/", group, "/", plural, "/", namespace, "/", name].concat().into()
    }
}

/// Extracts the namespace and name from a storage key of this kind.
pub fn namespace_and_name(kind: &Kind, key: &[u8]) -> Option<(String, String)> {
    let rest = std::str::from_utf8(key.strip_prefix(prefix(kind, "").as_ref())?).ok()?;
    let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
    Some((namespace.to_owned(), name.to_owned()))
}

/// Returns the namespace in a storage key of any kind, or `None` if the object is cluster-scoped.
pub(crate) fn namespace(key: &[u8]) -> Option<&[u8]> {
    let mut segments = key.strip_prefix(b"/registry/")?.splitn(4, |byte| *byte == b'/');
    let namespace = segments.nth(2)?;
    // Without a further segment, this one is the object's name.
    segments.next()?;
    Some(namespace)
}
