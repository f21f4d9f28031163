//! Validation of a kind's objects as values of a Rust type.

use std::fmt;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Kind, Strategy};

impl Kind {
    /// Adds a validation of the object as a `T`, in addition to the schema, the strategy and earlier calls. An object
    /// that is no `T` is refused with 422, and so is one for which `validate` returns errors. [`Kind::of`] has an
    /// example.
    ///
    /// The second argument is the stored object in an update. It is `None` on creation, and if the stored object is no
    /// `T`. The rules of [`Strategy::validate`] apply.
    #[must_use]
    pub fn with_validation<T: DeserializeOwned + 'static>(
        mut self,
        validate: impl Fn(&T, Option<&T>) -> Vec<FieldError> + Send + Sync + 'static,
    ) -> Self {
        self.validations.push(Arc::new(TypedValidation(Box::new(validate))));
        self
    }
}

type Validate<T> = dyn Fn(&T, Option<&T>) -> Vec<FieldError> + Send + Sync;

struct TypedValidation<T>(Box<Validate<T>>);

impl<T: DeserializeOwned> Strategy for TypedValidation<T> {
    fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let new = match T::deserialize(new) {
            Ok(new) => new,
            Err(error) => return vec![decode_error::<T>(new, &error)],
        };
        let old = old.and_then(|old| T::deserialize(old).ok());
        (self.0)(&new, old.as_ref())
    }
}

impl<T> fmt::Debug for TypedValidation<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TypedValidation").field(&std::any::type_name::<T>()).finish()
    }
}

fn decode_error<T: DeserializeOwned>(object: &Value, error: &serde_json::Error) -> FieldError {
    // Only an error in text has a position.
    let in_text = serde_json::from_str::<T>(&object.to_string()).err();
    let path = in_text.map(|error| path_at(object, error.column())).unwrap_or_default();
    let path = path.strip_prefix('.').unwrap_or("<root>");

    let mut invalid = FieldError::invalid(path, Value::Null, format!("cannot be decoded: {error}"));
    // The decoder's message names a wrong scalar, and the parent of a missing field may be large.
    invalid.value = None;
    invalid
}

/// Returns the path, such as `.spec.ports[1]`, of the innermost value at `offset` in the compact JSON of `value`.
fn path_at(value: &Value, offset: usize) -> String {
    // Each child with its step in the path, and the length of its key and colon.
    let children: Vec<(String, usize, &Value)> = match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, child)| (format!(".{key}"), Value::from(key.as_str()).to_string().len() + 1, child))
            .collect(),
        Value::Array(items) => {
            items.iter().enumerate().map(|(at, item)| (format!("[{at}]"), 0, item)).collect()
        }
        _ => Vec::new(),
    };

    let mut end = 0;
    for (step, key_length, child) in children {
        // A bracket or a comma comes first.
        let start = end + 1 + key_length;
        end = start + child.to_string().len();
        if (start..=end).contains(&offset) {
            return step + &path_at(child, offset - start);
        }
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn typed_validation_names_the_field_that_cannot_be_decoded() {
        let typed = TypedValidation::<BTreeMap<String, Vec<(u8, bool)>>>(Box::new(|_, _| Vec::new()));
        for (object, path) in [
            (json!({"a": [[1, true]], "b\"é": [[1, true], [300, true]]}), "b\"é[1][0]"),
            (json!({"a": [[1, "yes"]]}), "a[0][1]"),
            (json!({"a": [[1]]}), "a[0]"),
            (json!({"a": {"b": 1}}), "a"),
            (json!(1), "<root>"),
        ] {
            assert_eq!(typed.validate(&object, None)[0].path, path, "{object}");
        }
    }
}
