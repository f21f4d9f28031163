//! The differences between the object that webhooks and policies see and the one that built-in plugins see.
//!
//! `managedFields` is stored separately as text, and is inserted only for webhooks and policies. A generated
//! name, the UID and the creation time of a new object are hidden from mutating ones, because upstream sets them
//! after mutation, and webhooks take their absence to mean that the object is new.

use kube_api_kinds::apply::{take_client_managed_fields, with_managed_fields};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{clear_meta, meta, set_meta};
use serde_json::Value;

use super::{Admission, Review};

const SET_AFTER_MUTATION: [&str; 2] = ["uid", "creationTimestamp"];

/// The metadata of a write that is needed to show its objects to webhooks and policies.
#[derive(Debug, Default)]
pub(crate) struct WebhookVisibleMetadata<'s> {
    /// The `managedFields` of the new object, which mutation may change, and of the old object.
    pub(crate) managed_fields: String,
    pub(crate) old_managed_fields: &'s str,
    /// Whether the name came from `generateName`, and no webhook or policy has set another.
    pub(crate) is_name_generated: bool,
}

impl WebhookVisibleMetadata<'_> {
    /// Runs a mutating plugin on the object as webhooks see it, and takes over its changes.
    pub(super) async fn admit(
        &mut self,
        plugin: &dyn Admission,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let mut visible = with_managed_fields(object.clone(), &self.managed_fields);
        let old = self.old_object(old);

        // Hide the fields that upstream sets only after mutation.
        if self.is_name_generated {
            clear_meta(&mut visible, "name");
        }
        let is_new = old.is_none() && review.subresource.is_empty();
        let hidden: &[&str] = if is_new { &SET_AFTER_MUTATION } else { &[] };
        for key in hidden {
            clear_meta(&mut visible, key);
        }

        // The request's attributes must not reveal a generated name either.
        let name = if is_new { meta(&visible, "name").to_owned() } else { review.name.to_owned() };
        plugin.admit(&Review { name: &name, ..*review }, &mut visible, old.as_ref(), lookup).await?;

        // A name that the plugin has set replaces the generated one. The other hidden fields are restored.
        if !meta(&visible, "name").is_empty() {
            self.is_name_generated = false;
        }
        if self.is_name_generated {
            set_meta(&mut visible, "name", meta(object, "name").to_owned());
        }
        for key in hidden {
            set_meta(&mut visible, key, meta(object, key).to_owned());
        }

        self.take_managed_fields(&mut visible);
        *object = visible;
        Ok(())
    }

    /// Runs a validating plugin on the object as webhooks see it.
    pub(super) async fn validate(
        &self,
        plugin: &dyn Admission,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let object = object.map(|object| with_managed_fields(object.clone(), &self.managed_fields));
        plugin.validate(review, object.as_ref(), self.old_object(old).as_ref(), lookup).await
    }

    fn old_object(&self, old: Option<&Value>) -> Option<Value> {
        old.map(|old| with_managed_fields(old.clone(), self.old_managed_fields))
    }

    /// Moves `managedFields` out of a mutated object. Malformed entries leave the recorded value unchanged.
    fn take_managed_fields(&mut self, object: &mut Value) {
        if object["metadata"]["managedFields"].is_null() {
            self.managed_fields.clear();
        } else if let Some(changed) = take_client_managed_fields(object, &self.managed_fields) {
            self.managed_fields = changed.into_json();
        }
        clear_meta(object, "managedFields");
    }
}
