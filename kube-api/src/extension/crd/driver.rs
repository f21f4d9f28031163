//! The task that follows definitions.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kube_api_kinds::apply::Live;
use kube_api_kinds::crd::definition::{is_in_condition, precedence};
use kube_api_kinds::crd::names::Claims;
use kube_api_kinds::crd::rows::{Rows, basis, rows};
use kube_api_kinds::crd::{GROUP, PLURAL, conditions};
use kube_api_kinds::kinds::{Kind, Part};
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting;
use kube_api_schema::object::{is_deleting, meta};
use kube_api_schema::pointer::Reach;
use kube_api_storage::cache::{Cache, Entry, Filter, Start, Watcher};
use kube_api_storage::request::{ListOptions, Query};
use kube_api_storage::user::User;
use serde_json::Value;

use super::cleanup;
use crate::registry::own_options;
use crate::registry::{Proposal, Registry, Subject};

/// How long to wait after something went wrong, and at most if it goes on like that.
const RETRY: Duration = Duration::from_millis(200);
const LAST_RETRY: Duration = Duration::from_secs(10);

/// Serves the definitions that there are, and follows them as long as the registry is there. It does nothing where they are no kind.
///
/// # Errors
/// When the definitions cannot be read.
pub(crate) async fn start(registry: &Arc<Registry>) -> Result<()> {
    let Ok(kind) = registry.kind(GROUP, "v1", PLURAL) else { return Ok(()) };
    let mut definitions = Definitions { kind, known: BTreeMap::new() };
    let (cache, filter) = definitions.source(registry)?;
    cache.wait_own().await?;
    let entries = cache.list(&filter, 0).1;
    if !entries.is_empty() {
        definitions.take(&entries).await;
        // The rest is written later: a webhook that is asked about it may run in this very cluster.
        definitions.serve(registry);
    }
    tokio::spawn(definitions.follow(Arc::downgrade(registry)));
    Ok(())
}

/// The definitions as they were seen last.
#[derive(Debug)]
struct Definitions {
    kind: Arc<Kind>,
    known: BTreeMap<Bytes, Known>,
}

/// A definition without the schemas, which are large, and what it serves.
#[derive(Debug)]
struct Known {
    /// What it was read from.
    entry: Weak<Entry>,
    outline: Value,
    basis: Value,
    rows: Arc<Rows>,
}

impl Definitions {
    fn source(&self, registry: &Registry) -> Result<(Cache, Filter)> {
        let everything = ListOptions::parse(&Query::default(), true)?;
        let filter = registry.filter(&self.kind, "", "", &everything)?;
        Ok((registry.cache(&self.kind)?, filter))
    }

    fn subject(&self, name: &str) -> Subject {
        Subject::new(&self.kind, "", name, User::server())
    }

    /// The status of a definition, which is all that the server itself writes: who is asked about definitions is not asked about that.
    fn status(&self, name: &str) -> Subject {
        Subject { subresource: "status".to_owned(), ..self.subject(name) }
    }

    async fn follow(mut self, registry: Weak<Registry>) {
        loop {
            let Some(source) = registry.upgrade().map(|registry| self.source(&registry)) else { return };
            // Without a source the definitions are served no more.
            let Ok((cache, filter)) = source else { return };
            if cache.wait_ready().await.is_ok()
                && let Ok(watcher) = cache.watch(filter, Start::Current, false)
            {
                drop(cache);
                self.read(&registry, watcher).await;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Looks at the definitions whenever one of them changes, until changes may have been missed.
    async fn read(&mut self, registry: &Weak<Registry>, mut watcher: Watcher) {
        while watcher.next().await.is_some() {
            let mut pause = RETRY;
            loop {
                // Many changes in a row are looked at once.
                while let Some(Some(_)) = watcher.next().now_or_never() {}
                let Some(registry) = registry.upgrade() else { return };
                let Err(error) = self.round(&registry).await else { break };
                drop(registry);
                tracing::warn!(%error, "CRD sync failed, retrying");
                // Whatever changes meanwhile need not wait.
                if let Ok(None) = tokio::time::timeout(pause, watcher.next()).await {
                    return;
                }
                pause = (pause * 2).min(LAST_RETRY);
            }
        }
    }

    /// Looks at all definitions: gives names, serves those that are established, and cleans up after those that go.
    async fn round(&mut self, registry: &Arc<Registry>) -> Result<()> {
        let (cache, filter) = self.source(registry)?;
        let (revision, entries, _) = cache.list(&filter, 0);
        self.take(&entries).await;
        self.serve(registry);
        let (mut has_written, mut outcome) = (false, Ok(()));
        for settled in self.changes(&registry.config.clock.rfc3339()) {
            match self.write(registry, &settled).await {
                Ok(()) => has_written = true,
                // One that cannot be written keeps none of the others.
                Err(error) => outcome = Err(error),
            }
        }
        for known in self.known.values().filter(|known| is_deleting(&known.outline)) {
            cleanup::begin(registry, self.status(meta(&known.outline, "name")), &known.outline, &known.rows);
        }
        // What was written comes back and is looked at then.
        if !has_written {
            registry.defined.send_if_modified(|settled| std::mem::replace(settled, revision) != revision);
        }
        outcome
    }

    async fn take(&mut self, entries: &[Arc<Entry>]) {
        let mut before = std::mem::take(&mut self.known);
        for entry in entries {
            let known = before.remove(&entry.key);
            let is_same = known.as_ref().is_some_and(|known| known.entry.as_ptr() == Arc::as_ptr(entry));
            let next = match known {
                Some(known) if is_same => known,
                known => match Known::read(self.kind.level(), entry, known) {
                    Ok(next) => next,
                    Err(error) => {
                        tracing::error!(key = ?entry.key, %error, "skipping malformed CRD");
                        continue;
                    }
                },
            };
            self.known.insert(entry.key.clone(), next);
            if !is_same {
                // Reading one takes long, and others have something to do too.
                tokio::task::yield_now().await;
            }
        }
    }

    fn serve(&self, registry: &Registry) {
        let rows = || self.known.values().map(|known| &known.rows);
        let mut served: Vec<Arc<Kind>> = rows().flat_map(|rows| &rows.served).cloned().collect();
        served.sort_by_cached_key(|row| (row.group.clone(), precedence(&row.version), row.plural.clone()));
        registry.served.define(served, rows().filter_map(|rows| rows.stored.clone()).collect());
    }

    /// The definitions whose status is not as it should be, with the right one.
    fn changes(&self, now: &str) -> Vec<Value> {
        let mut settled: BTreeMap<&Bytes, Value> = BTreeMap::new();
        for (key, known) in self.known.iter().filter(|(_, known)| conditions::is_open(&known.outline)) {
            let group = known.outline.at("/spec/group");
            // With those that were settled just now, so that two that come at once do not get the same name.
            let all = self.known.iter().map(|(key, known)| settled.get(key).unwrap_or(&known.outline));
            let claims = Claims::of(all.filter(|other| other.at("/spec/group") == group));
            let mut definition = known.outline.clone();
            conditions::settle(&mut definition, &claims, now);
            if definition["status"] != known.outline["status"] {
                settled.insert(key, definition);
            }
        }
        settled.into_values().collect()
    }

    /// Writes a status, unless the definition has changed meanwhile, and will be looked at again.
    async fn write(&self, registry: &Registry, settled: &Value) -> Result<()> {
        let seen = meta(settled, "resourceVersion");
        let subject = self.status(meta(settled, "name"));
        let make = |live: &Live| -> Result<Proposal> {
            let current = &live.object;
            if meta(current, "resourceVersion") != seen {
                return Err(Error::modified(subject.target()));
            }
            let mut object = current.clone();
            object["status"] = settled["status"].clone();
            Ok(object.into())
        };
        let options = own_options()?;
        match registry.change(&subject, Part::Status, &options, make).await {
            Ok(_) | Err(Error::Conflict { .. } | Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Known {
    /// Reads a definition; rows that would be the same stay.
    fn read(level: Level, entry: &Arc<Entry>, before: Option<Self>) -> Result<Self> {
        let mut definition = nesting::parse(&entry.bytes()).map_err(Error::internal)?;
        let basis = basis(&definition);
        let rows = match before {
            Some(before) if before.basis == basis => before.rows,
            _ if is_in_condition(&definition, "Established") => {
                Arc::new(rows(level, &definition, super::conversion::webhook))
            }
            _ => Arc::default(),
        };
        if let Some(spec) = definition.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("versions");
        }
        Ok(Self { entry: Arc::downgrade(entry), outline: definition, basis, rows })
    }
}

#[cfg(test)]
mod tests {
    use kube_api_kinds::kinds::Kinds;

    use super::*;

    #[tokio::test]
    async fn an_unchanged_crd_is_not_parsed_again() {
        let kind = Kinds::builtin().find(GROUP, "v1", PLURAL).unwrap().clone();
        let stored = Bytes::from(r#"{"metadata":{"name":"as.example.com"}}"#);
        let at = |revision| [Arc::new(Entry::new(&kind, "/a".into(), stored.clone(), revision).unwrap())];
        let (mut definitions, first) = (Definitions { kind: kind.clone(), known: BTreeMap::new() }, at(2));
        // It yields after each that it has parsed.
        let mut parses = |entries: &[_]| definitions.take(entries).now_or_never().is_none();
        assert_eq!([parses(&first), parses(&first), parses(&at(3))], [true, false, true]);
    }
}
