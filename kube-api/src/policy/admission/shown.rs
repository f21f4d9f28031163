//! How an object differs for webhooks and policies from what the server's own steps see.
//!
//! Its `managedFields` are kept apart as text, and only put in when somebody outside looks. A generated name is left out, since upstream
//! generates it after mutation: a webhook that names objects looks for an empty one.

use kube_api_kinds::apply::{take_given, with_owners};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{clear_meta, meta, set_meta};
use serde_json::Value;

use super::{Admission, Review};

#[derive(Debug, Default)]
pub(crate) struct Shown<'s> {
    /// The `managedFields` of the object, which mutation may change, and of the old one.
    pub(crate) managers: String,
    pub(crate) old_managers: &'s str,
    /// Whether the server made up the name, and nobody has chosen another since.
    pub(crate) is_name_generated: bool,
}

impl Shown<'_> {
    pub(super) async fn admit(
        &mut self,
        step: &dyn Admission,
        review: &Review<'_>,
        (object, old): (&mut Value, Option<&Value>),
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let (mut shown, old) = (with_owners(object.clone(), &self.managers), self.old(old));
        if self.is_name_generated {
            clear_meta(&mut shown, "name");
        }
        let is_new = old.is_none() && review.subresource.is_empty();
        let name = &if is_new { meta(&shown, "name") } else { review.name }.to_owned();
        step.admit(&Review { name, ..*review }, &mut shown, old.as_ref(), lookup).await?;
        self.is_name_generated &= meta(&shown, "name").is_empty();
        if self.is_name_generated {
            set_meta(&mut shown, "name", meta(object, "name").to_owned());
        }
        self.take_managers(&mut shown);
        *object = shown;
        Ok(())
    }

    pub(super) async fn validate(
        &self,
        step: &dyn Admission,
        review: &Review<'_>,
        (object, old): (Option<&Value>, Option<&Value>),
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let object = object.map(|object| with_owners(object.clone(), &self.managers));
        step.validate(review, object.as_ref(), self.old(old).as_ref(), lookup).await
    }

    fn old(&self, old: Option<&Value>) -> Option<Value> {
        old.map(|old| with_owners(old.clone(), self.old_managers))
    }

    /// Malformed entries change nothing.
    fn take_managers(&mut self, object: &mut Value) {
        if object["metadata"]["managedFields"].is_null() {
            self.managers.clear();
        } else if let Some(changed) = take_given(object, &self.managers) {
            self.managers = changed.text();
        }
        clear_meta(object, "managedFields");
    }
}
