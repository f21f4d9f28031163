//! Manifests.

use http::{Method, StatusCode};

use super::{Fault, Repository, answer::Answer, digest::Hasher, patience::persist, transport::Ask};
use crate::image::{
    document::{Document, MAX_DOCUMENT, architecture, decode},
    layer::digest_text,
};

/// What this client understands, the kinds with a choice of platforms first.
const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";
/// How many indexes one inside the other are looked through.
const MAX_DEPTH: usize = 4;

/// What an image's name stands for.
#[derive(Debug, Clone)]
pub(crate) struct Resolved {
    /// The image's digest: of an index, when there are several platforms.
    pub(crate) digest: String,
    /// The manifest or index itself, if the registry had to be asked for it.
    document: Option<Document>,
}

impl Repository<'_> {
    /// Finds out what the image's name stands for now. Registries count a manifest that is fetched as a pull, and only so many are free: they
    /// are asked for its digest (HEAD), and for itself only where they do not tell that.
    pub(super) async fn resolve(&self) -> Result<Resolved, Fault> {
        let (target, limits) = (self.reference.target(), &self.transport.limits);
        let promised = self.reference.names_digest().then_some(target);
        if let Some(digest) = persist(limits, || self.digest(target)).await? {
            return Ok(Resolved { digest: promised.map_or(digest, str::to_owned), document: None });
        }
        persist(limits, || self.fetch(target, promised)).await
    }

    /// The manifest for this machine.
    pub(super) async fn manifest(&self, resolved: Resolved) -> Result<Document, Fault> {
        let Resolved { mut digest, document: mut known } = resolved;
        for _ in 0..MAX_DEPTH {
            let document = match known.take() {
                Some(document) => document,
                None => self.part(&digest).await?,
            };
            if document.config.is_some() {
                return Ok(document);
            }
            let none = || {
                let ours = format!("linux/{}", architecture());
                Fault::Content(format!("no match for platform {ours} in manifest: not found"))
            };
            digest.clone_from(&document.for_this_machine().ok_or_else(none)?.digest);
        }
        Err(Fault::Content(format!("more than {MAX_DEPTH} nested indexes")))
    }

    async fn part(&self, digest: &str) -> Result<Document, Fault> {
        let limits = &self.transport.limits;
        match persist(limits, || self.fetch(digest, Some(digest))).await {
            // The image is there, only in pieces.
            Err(Fault::NotFound) => Err(Fault::Content(format!("content at {digest} not found"))),
            fetched => Ok(fetched?.document.unwrap_or_default()),
        }
    }

    /// The digest that a registry has for a name. `None` when it does not say, or refuses: what it answers to GET has the reason in words.
    async fn digest(&self, target: &str) -> Result<Option<String>, Fault> {
        let ask = Ask { method: Method::HEAD, uri: self.uri("manifests", target)?, accept: ACCEPT, from: 0 };
        let mut answer = self.ask(ask.clone()).await;
        let is_garbled = |answer: &Answer| answer.status() == StatusCode::BAD_REQUEST;
        if answer.as_ref().map_or_else(|fault| matches!(fault, Fault::Broken(_)), is_garbled)
            && self.switch_to_tls(&ask.uri).await
        {
            answer = self.ask(Ask { uri: self.uri("manifests", target)?, ..ask }).await;
        }
        let answer = match answer {
            Err(Fault::Broken(_)) => return Ok(None),
            answer => answer?,
        };
        match answer.status() {
            StatusCode::TOO_MANY_REQUESTS => Err(answer.refusal().await),
            status if status.is_success() => Ok(said(&answer)),
            _ => Ok(None),
        }
    }

    async fn fetch(&self, target: &str, promised: Option<&str>) -> Result<Resolved, Fault> {
        let uri = self.uri("manifests", target)?;
        let answer = self.ask(Ask { uri, accept: ACCEPT, ..Ask::default() }).await?;
        if !answer.status().is_success() {
            return Err(answer.refusal().await);
        }
        let expected = promised.map(str::to_owned).or_else(|| said(&answer));
        let body = answer.read(MAX_DOCUMENT).await?;
        if let Some(expected) = &expected {
            check("manifest", &body, expected)?;
        }
        let digest = expected.unwrap_or_else(|| digest_of(&body));
        let document: Document =
            decode(&body).map_err(|error| Fault::Content(format!("manifest {digest}: {error}")))?;
        match (document.schema_version, document.config.is_some(), document.manifests.is_empty()) {
            (1, ..) => Err(Fault::Content(format!("manifest {digest}: schema version 1 is not supported"))),
            // Two readers might each see the half they look for.
            (_, true, false) => {
                Err(Fault::Content(format!("manifest {digest}: both an index and a manifest")))
            }
            _ => Ok(Resolved { digest, document: Some(document) }),
        }
    }
}

/// The digest that an answer says its manifest has.
fn said(answer: &Answer) -> Option<String> {
    let digest = answer.headers().get("docker-content-digest")?.to_str().ok()?;
    Hasher::expecting(digest).is_some().then(|| digest.to_owned())
}

pub(super) fn check(what: &str, body: &[u8], expected: &str) -> Result<(), Fault> {
    let hasher = Hasher::expecting(expected);
    let mut hasher =
        hasher.ok_or_else(|| Fault::Content(format!("unsupported digest algorithm {expected:?}")))?;
    hasher.update(body);
    match hasher.matches() {
        true => Ok(()),
        false => Err(Fault::Content(format!("{what} {expected}: digest mismatch"))),
    }
}

fn digest_of(body: &[u8]) -> String {
    use sha2::Digest;
    digest_text(&sha2::Sha256::digest(body))
}
