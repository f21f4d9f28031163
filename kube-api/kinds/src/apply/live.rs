//! Stored objects, parted from who owns their fields.

use bytes::Bytes;
use kube_api_schema::error::Result;
use kube_api_schema::nesting;
use kube_api_schema::object;
use kube_store::Revision;
use serde_json::Value;

use super::compared::Compared;
use super::owners::Owners;

/// A stored object without its `managedFields`, and these as text: most writes never look into them, and reading them would cost as
/// much as reading the rest.
#[derive(Debug)]
pub struct Live {
    pub object: Value,
    /// Empty if there are none.
    pub owners: String,
    /// How changes of it look in versions that only a converter can show.
    pub elsewhere: Compared,
}

impl Live {
    pub fn read(stored: &Bytes, revision: Revision) -> Result<Self> {
        let elsewhere = Compared::default();
        if let Some((rest, owners)) = object::part(stored) {
            return Ok(Self {
                object: object::decode(&rest, revision)?,
                owners: owners.to_owned(),
                elsewhere,
            });
        }
        let mut object = object::decode(stored, revision)?;
        let owners =
            take(&mut object).filter(|owners| owners.as_array().is_some_and(|list| !list.is_empty()));
        let owners = owners.map(|owners| owners.to_string()).unwrap_or_default();
        Ok(Self { object, owners, elsewhere })
    }

    /// The object as clients know it.
    pub fn whole(&self) -> Value {
        with_owners(self.object.clone(), &self.owners)
    }
}

/// An object with its `managedFields`.
pub fn with_owners(mut object: Value, owners: &str) -> Value {
    if !owners.is_empty()
        && let Ok(owners) = nesting::parse(owners.as_bytes())
    {
        object::set_meta(&mut object, "managedFields", owners);
    }
    object
}

fn take(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields")
}

/// Takes what a client says about owners out of an object: all of it or, in the words of the documentation, an entry without content
/// says that there shall be none. What is malformed stays, for whoever looks at the types of an object; what nobody understands says
/// nothing, and neither does what is `known`, which most clients send back as they got it.
pub fn take_given(object: &mut Value, known: &str) -> Option<Owners> {
    let given = object.get("metadata")?.get("managedFields")?;
    if serde_json::to_string(given).is_ok_and(|given| given == known) {
        take(object);
        return None;
    }
    let entries = given.as_array()?;
    let is_reset = entries.iter().all(|entry| entry.as_object().is_some_and(serde_json::Map::is_empty));
    let owners = if is_reset && entries.len() <= 1 { Some(Owners::default()) } else { Owners::given(given) };
    if owners.is_some() {
        take(object);
    }
    owners
}

/// The owners after a configuration was applied. One that changes nothing but its own time changes nothing, so that nobody who watches
/// hears of it: amounts and defaults may have been written in other words.
pub fn settled(decided: String, before: String, (old, new): (&Value, &Value)) -> String {
    if decided != before && old == new && Owners::read(&decided).same_but_times(&Owners::read(&before)) {
        before
    } else {
        decided
    }
}
