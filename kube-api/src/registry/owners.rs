//! Who owns the fields of what is written.

use kube_api_kinds::apply::{Changes, Compared, Operation, Owners, Scope, Writer, created, updated};
use kube_api_kinds::kinds::{Kind, Part};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::{Registry, Subject};

impl Registry {
    /// Who writes.
    pub(super) fn writer<'w>(
        &self,
        subject: &'w Subject,
        options: &'w WriteOptions,
        operation: Operation,
    ) -> Writer<'w> {
        Writer {
            manager: if options.manager.is_empty() { "unknown" } else { &options.manager },
            operation,
            api_version: subject.kind.api_version(),
            subresource: &subject.subresource,
            time: self.config.clock.rfc3339(),
        }
    }

    /// The owners of a new object: whoever creates it.
    pub(super) fn first_owner(&self, subject: &Subject, object: &Value, options: &WriteOptions) -> String {
        let writer = self.writer(subject, options, Operation::Update);
        created(object, &Scope::new(&subject.kind, Part::Whole), &writer)
    }

    /// The owners of an object that is changed. `given` is what the client says about them, which only counts for a whole object.
    pub(super) async fn next_owners(
        &self,
        subject: &Subject,
        part: Part,
        options: &WriteOptions,
        (owners, given): (String, Option<Owners>),
        change: (&Value, &Value),
    ) -> String {
        let owners = match given {
            Some(given) if subject.subresource.is_empty() => given.text(),
            _ => owners,
        };
        let writer = self.writer(subject, options, Operation::Update);
        let compared = Compared::default();
        loop {
            let elsewhere = |version: &str, old: &Value, new: &Value| {
                self.changes_elsewhere(&subject.kind, part, version, (old, new), &compared)
            };
            let next = updated(&owners, change, &Scope::new(&subject.kind, part), &writer, &elsewhere);
            // What nobody can compare stays with its owner: who writes here need not suffer.
            if !self.compare(&subject.kind, part, &compared).await.unwrap_or_default() {
                return next;
            }
        }
    }

    /// What differs between two objects as another version of their kind shows them; `None`: there is none.
    pub(super) fn changes_elsewhere(
        &self,
        kind: &Kind,
        part: Part,
        api_version: &str,
        (old, new): (&Value, &Value),
        compared: &Compared,
    ) -> Option<Changes> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let other = self.kind(group, version, &kind.plural).ok()?;
        if other.strategy.converter().is_some() {
            return Some(compared.changes(api_version, (old, new)));
        }
        let converted = |object: &Value| {
            let mut object = object.clone();
            kind.to_storage(&mut object);
            other.from_storage(&mut object);
            object
        };
        Some(Scope::new(other.as_ref(), part).changes(&converted(old), &converted(new)))
    }
}
