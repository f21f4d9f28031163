//! Finds out whose a request is, and notes what became of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use http::header::{AUTHORIZATION, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::access::{self, Guard, Refusal};
use crate::errand::Errand;
use crate::gateway::{Asked, Door, Rule, Tables};
use crate::head::host_of;
use crate::ownership::Candidate;
use crate::routes::{Target, host_name};
use crate::visitor::Visitor;
use crate::{Config, Routes};

/// What clients get: an endpoint's answer or a word of our own.
pub(crate) type Answer = Response<Either<Incoming, Full<Bytes>>>;
/// Copies of requests under way at a time; what is more is not copied.
const MIRRORED: usize = 1024;
const HTTPS: u16 = 443;

/// Forwards requests.
pub(crate) struct Forwarder {
    pub(crate) rules: RwLock<(Tables, Routes)>,
    pub(crate) mirrors: Arc<Semaphore>,
    pub(crate) config: Config,
    /// Where plain HTTP is redirected to.
    pub(crate) https_port: AtomicU16,
}

/// Who takes a request.
pub(crate) enum Taker {
    Gateway(Arc<Rule>),
    Ingress(Target, Vec<Arc<Guard>>),
}

impl Taker {
    /// At a Gateway's own address only its routes count; at the shared one, those of the host's owner come first.
    pub(crate) fn find(
        gateways: &Tables,
        ingresses: &Routes,
        door: &Door,
        asked: &Asked<'_>,
    ) -> Option<Self> {
        if let Some(gateway) = &door.gateway {
            return gateways.find(door, &gateway.namespace, asked).map(Self::Gateway);
        }
        ingresses.candidates(asked.host).find_map(|candidate| match candidate {
            Candidate::Gateways(namespace) => gateways.find(door, namespace, asked).map(Self::Gateway),
            Candidate::Ingresses(namespaces) => {
                let target = ingresses.target(namespaces, asked.host, asked.path)?;
                Some(Self::Ingress(target.clone(), ingresses.guards(asked.host, asked.path)))
            }
        })
    }
}

impl Forwarder {
    pub(crate) fn new(config: Config) -> Self {
        let mirrors = Arc::new(Semaphore::new(MIRRORED));
        Self { rules: RwLock::default(), mirrors, config, https_port: AtomicU16::new(HTTPS) }
    }

    fn taker<B>(&self, visitor: &Visitor, host: &str, request: &Request<B>) -> Option<Taker> {
        let (host, path, query) =
            (host_name(host), request.uri().path(), request.uri().query().unwrap_or_default());
        let asked = Asked { host: &host, path, query, method: request.method(), headers: request.headers() };
        let (gateways, ingresses) = &*self.rules.read();
        Taker::find(gateways, ingresses, &visitor.door, &asked)
    }

    /// Answers a request, whatever happens.
    pub(crate) async fn answer(&self, visitor: &Arc<Visitor>, request: Request<Incoming>) -> Answer {
        let (started, named) = (Instant::now(), host_of(&request));
        let host = named.to_str().unwrap_or_default();
        let logged = self.config.access_log.then(|| (request.method().clone(), request.uri().clone()));
        let (answer, backend) = match self.taker(visitor, host, &request) {
            // Boxed, or the requests of Ingresses would carry the room for it.
            Some(Taker::Gateway(rule)) => Box::pin(self.follow(visitor, &named, &rule, request)).await,
            Some(Taker::Ingress(Target { backend, tuning: None, .. }, guards)) if guards.is_empty() => {
                (self.errand(visitor, &named).run(&backend, request).await, Some(backend))
            }
            Some(Taker::Ingress(target, guards)) => (
                Box::pin(self.annotated(visitor, &named, (&target, &guards), request)).await,
                Some(target.backend),
            ),
            None => (say(StatusCode::NOT_FOUND, "no Ingress rule matches the request"), None),
        };
        let (status, took) = (answer.status().as_u16(), started.elapsed());
        visitor.counts.answered(status, took);
        if let Some((method, uri)) = logged {
            let (path, backend) = (uri.path(), backend.as_ref().map_or("", |backend| &backend.name));
            tracing::info!(target: "ingress::access", peer = %visitor.peer, %method, host, path, status, ?took, backend);
        }
        answer
    }

    /// Forwards a request that all guards admit, as the annotations of its Ingress say.
    async fn annotated(
        &self,
        visitor: &Arc<Visitor>,
        named: &HeaderValue,
        (target, guards): (&Target, &[Arc<Guard>]),
        mut request: Request<Incoming>,
    ) -> Answer {
        let tuning = target.tuning.clone().unwrap_or_default();
        let mut added = tuning.cors_headers(&request);
        let is_preflight = tuning.is_preflight(&request);
        let mut answer = match self.admit(visitor, named, (guards, is_preflight), &mut request).await {
            Ok(cookies) => {
                added.extend(cookies);
                tuning.serve(self.errand(visitor, named), target, request).await
            }
            Err(refusal) => *refusal,
        };
        for (name, value) in &added {
            match name.as_str().starts_with("access-control-") {
                true => _ = answer.headers_mut().insert(name, value.clone()),
                false => _ = answer.headers_mut().append(name, value.clone()),
            }
        }
        answer
    }

    /// The cookies that external authentication sets. Browsers send no credentials with a CORS preflight, which no backend sees.
    async fn admit(
        &self,
        visitor: &Arc<Visitor>,
        named: &HeaderValue,
        (guards, is_preflight): (&[Arc<Guard>], bool),
        request: &mut Request<Incoming>,
    ) -> Result<HeaderMap, Box<Answer>> {
        let host = host_name(named.to_str().unwrap_or_default());
        let (client, is_encrypted) = (visitor.peer.ip(), visitor.door.is_encrypted);
        let (authorization, mut cookies) = (request.headers().get(AUTHORIZATION).cloned(), HeaderMap::new());
        let asked =
            access::Request { client, host: &host, is_encrypted, authorization: authorization.as_ref() };
        for guard in guards {
            match guard.admit(asked).await {
                Ok(()) | Err(Refusal::Unauthorized(_)) if is_preflight => continue,
                Err(refusal) => return Err(self.refuse(refusal, &host, request.uri()).into()),
                Ok(()) => {}
            }
            match &guard.external {
                Some(external) if guard.trusts(client) => external.strip(request.headers_mut()),
                Some(external) => cookies.extend(external.admit(visitor, named, request).await?),
                None => {}
            }
            if guard.takes_password() {
                request.headers_mut().remove(AUTHORIZATION);
            }
        }
        Ok(cookies)
    }

    fn refuse(&self, refusal: Refusal, host: &str, uri: &Uri) -> Answer {
        let (status, why, header) = match refusal {
            Refusal::Closed => {
                (StatusCode::SERVICE_UNAVAILABLE, "this Ingress is not served, see its events", None)
            }
            Refusal::Forbidden => (StatusCode::FORBIDDEN, "source address not allowed", None),
            Refusal::Unauthorized(challenge) => {
                (StatusCode::UNAUTHORIZED, "authentication required", Some((WWW_AUTHENTICATE, challenge)))
            }
            Refusal::PlainHttp => {
                let location = over_https(host, self.https_port.load(Ordering::Relaxed), uri);
                (StatusCode::PERMANENT_REDIRECT, "use HTTPS", location.map(|location| (LOCATION, location)))
            }
        };
        let mut answer = say(status, why);
        answer.headers_mut().extend(header);
        answer
    }

    /// One that changes nothing.
    pub(crate) fn errand<'a>(&self, visitor: &'a Arc<Visitor>, host: &'a HeaderValue) -> Errand<'a> {
        Errand {
            visitor,
            host,
            told: None,
            edits: &[],
            patience: self.config.response_timeout,
            copies: Vec::new(),
            limit: None,
            sticky: None,
        }
    }
}

fn over_https(host: &str, port: u16, uri: &Uri) -> Option<HeaderValue> {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = if port == HTTPS { String::new() } else { format!(":{port}") };
    format!("https://{host}{port}{}", uri.path_and_query().map_or("/", |rest| rest.as_str())).parse().ok()
}

pub(crate) fn say(status: StatusCode, why: &'static str) -> Answer {
    let mut response = Response::new(Either::Right(Full::from(format!("{status}: {why}\n"))));
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(http::header::CONTENT_TYPE, text);
    response
}
