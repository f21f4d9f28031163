//! Builds the `Kind` descriptor with which a watch cache decodes objects and evaluates field selectors for
//! all API versions.

use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, SelectableField};

/// Returns a selectable field's version-independent name in the cache. API versions may name the same field
/// differently.
pub fn cache_field_name(field: &SelectableField) -> String {
    format!("{}:{}", field.pointer, field.absent)
}

/// Builds the `Kind` descriptor for a watch cache: the storage version, with the selectable fields of all API
/// versions.
pub fn kind_for_cache<'k>(stored: &Kind, versions: impl IntoIterator<Item = &'k Arc<Kind>>) -> Arc<Kind> {
    let mut fields: Vec<SelectableField> = Vec::new();
    for field in versions.into_iter().flat_map(|kind| &kind.fields) {
        let name = cache_field_name(field);
        if fields.iter().all(|existing| existing.name != name) {
            fields.push(SelectableField { name: name.into(), ..field.clone() });
        }
    }
    Arc::new(Kind { fields, ..stored.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_kinds::kinds::Kinds;

    #[test]
    fn api_versions_share_selectable_fields() {
        let kinds = Kinds::builtin();
        let [core, events] = ["", "events.k8s.io"].map(|group| kinds.find(group, "v1", "events").unwrap());
        let reader = kind_for_cache(core, [core, events]);
        assert_eq!(reader.fields.len(), core.fields.len());
        for field in &events.fields {
            assert!(
                reader.fields.iter().any(|f| f.name == cache_field_name(field) && f.pointer == field.pointer)
            );
        }
    }
}
