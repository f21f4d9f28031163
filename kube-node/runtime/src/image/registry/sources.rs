//! The places that may have an image: its mirrors, then its registry.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Download, Fault, Repository, Resolved};
use crate::image::document::Document;

/// Each thing is asked of one place after the other, beginning with the one that knew the image's name.
#[derive(Debug)]
pub(crate) struct Sources<'a> {
    repositories: Vec<Repository<'a>>,
    first: AtomicUsize,
}

/// What the places so far have said.
#[derive(Default)]
struct Faults(Vec<(String, Fault)>);

impl<'a> Sources<'a> {
    pub(super) fn new(repositories: Vec<Repository<'a>>) -> Self {
        Self { repositories, first: AtomicUsize::new(0) }
    }

    /// What the image's name stands for now.
    pub(crate) async fn resolve(&self) -> Result<Resolved, Fault> {
        let mut faults = Faults::default();
        for (number, repository) in self.repositories.iter().enumerate() {
            if let Some(resolved) = faults.note(repository, repository.resolve().await)? {
                self.first.store(number, Ordering::Relaxed);
                return Ok(resolved);
            }
        }
        Err(faults.all())
    }

    /// The manifest for this machine, and the image's configuration.
    pub(crate) async fn describe(&self, resolved: Resolved) -> Result<(Document, Vec<u8>), Fault> {
        let mut faults = Faults::default();
        for repository in self.remaining() {
            let described = async {
                let manifest = repository.manifest(resolved.clone()).await?;
                let config = repository.config(&manifest.config.clone().unwrap_or_default()).await?;
                Ok((manifest, config))
            };
            if let Some(described) = faults.note(repository, described.await)? {
                return Ok(described);
            }
        }
        Err(faults.all())
    }

    /// Completes a download.
    pub(crate) async fn blob(&self, download: &mut Download) -> Result<(), Fault> {
        let mut faults = Faults::default();
        for repository in self.remaining() {
            if faults.note(repository, repository.blob(download).await)?.is_some() {
                return Ok(());
            }
        }
        Err(faults.all())
    }

    fn remaining(&self) -> &[Repository<'a>] {
        self.repositories.get(self.first.load(Ordering::Relaxed)..).unwrap_or_default()
    }
}

impl Faults {
    /// `None` when the next place is to be asked.
    fn note<T>(&mut self, repository: &Repository<'_>, result: Result<T, Fault>) -> Result<Option<T>, Fault> {
        match result {
            Ok(value) => {
                for (endpoint, fault) in &self.0 {
                    tracing::info!(endpoint, ?fault, "registry endpoint failed, using the next one");
                }
                Ok(Some(value))
            }
            Err(fault @ Fault::Local(_)) => Err(fault),
            Err(fault) => {
                self.0.push((repository.endpoint.authority.clone(), fault));
                Ok(None)
            }
        }
    }

    fn all(mut self) -> Fault {
        match self.0.len() {
            1 => self.0.remove(0).1,
            _ => Fault::Content(
                Vec::from_iter(self.0.iter().map(|(at, fault)| format!("{at}: {}", fault.reason())))
                    .join("; "),
            ),
        }
    }
}
