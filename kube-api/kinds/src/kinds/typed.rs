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
        let new = match serde_path_to_error::deserialize(new) {
            Ok(new) => new,
            Err(error) => return vec![decode_error(&error)],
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

fn decode_error(error: &serde_path_to_error::Error<serde_json::Error>) -> FieldError {
    let is_root = error.path().iter().next().is_none();
    let path = if is_root { "<root>".to_owned() } else { error.path().to_string() };

    let mut invalid =
        FieldError::invalid(&path, Value::Null, format!("cannot be decoded: {}", error.inner()));
    // The decoder's message names a wrong scalar, and the parent of a missing field may be large.
    invalid.value = None;
    invalid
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
