//! How the objects that several versions share are read and selected.

use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, SelectableField};

/// What a field is called in the row of a cache: versions call the same place by different names.
pub fn index(field: &SelectableField) -> String {
    format!("{}:{}", field.pointer, field.absent)
}

/// The row that a cache reads objects by: that of the stored version, with the selectable fields of all.
pub fn reader<'k>(stored: &Kind, versions: impl IntoIterator<Item = &'k Arc<Kind>>) -> Arc<Kind> {
    let mut fields: Vec<SelectableField> = Vec::new();
    for field in versions.into_iter().flat_map(|kind| &kind.fields) {
        let name = index(field);
        if fields.iter().all(|known| known.name != name) {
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
    fn versions_share_the_places_of_their_fields() {
        let kinds = Kinds::builtin();
        let [core, events] = ["", "events.k8s.io"].map(|group| kinds.find(group, "v1", "events").unwrap());
        let reader = reader(core, [core, events]);
        assert_eq!(reader.fields.len(), core.fields.len());
        for field in &events.fields {
            assert!(reader.fields.iter().any(|f| f.name == index(field) && f.pointer == field.pointer));
        }
    }
}
