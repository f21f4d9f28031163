//! External authentication: another server is asked about every request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, HOST, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend, ServiceBackendPort};

use super::read::{invalid, value};
use crate::forward::{Answer, say};
use crate::head::{prepare, strip, translate};
use crate::problems::Problem;
use crate::routes::host_name;
use crate::tuning::{Template, Variables, redirect};
use crate::upstream::Sent;
use crate::visitor::Visitor;
use crate::{Backend, Found};

const PATIENCE: Duration = Duration::from_secs(60);

/// What `auth-url` and its companions say.
#[derive(Debug)]
pub(crate) struct External {
    url: Template,
    /// The endpoints, if the URL names a Service: the proxy's own resolver knows none.
    service: Option<Backend>,
    method: Method,
    sign_in: Option<Template>,
    /// The headers of a good answer that go to the backend.
    headers: Vec<HeaderName>,
}

impl External {
    pub(super) fn read(
        ingress: &Ingress,
        find: &dyn Fn(&str, &str) -> Found,
    ) -> Result<Option<Self>, Problem> {
        let Some(url) = value(ingress, "auth-url") else {
            let stray = ["auth-signin", "auth-response-headers"]
                .into_iter()
                .find(|name| value(ingress, name).is_some());
            return stray.map_or(Ok(None), |name| Err(invalid(name, "needs auth-url")));
        };
        let (url, example) = checked_url(url, ingress).map_err(|why| invalid("auth-url", why))?;
        let method = value(ingress, "auth-method").unwrap_or("GET").parse();
        let headers = value(ingress, "auth-response-headers").unwrap_or_default().split(',').map(str::trim);
        let headers: Result<_, _> = headers.filter(|name| !name.is_empty()).map(str::parse).collect();
        Ok(Some(Self {
            url,
            service: service(&example, find),
            method: method.map_err(|error| invalid("auth-method", error))?,
            sign_in: sign_in(ingress).transpose().map_err(|why| invalid("auth-signin", why))?,
            headers: headers.map_err(|error| invalid("auth-response-headers", error))?,
        }))
    }

    /// Removes what only the server may say, and with it the client's means to have that dropped as hop-by-hop.
    pub(crate) fn strip(&self, headers: &mut HeaderMap) {
        // Backends in the manner of CGI take an underscore for a hyphen.
        let plain = |name: &HeaderName| name.as_str().replace('_', "-");
        let is_reserved = |name: &&HeaderName| self.headers.iter().any(|own| plain(own) == plain(name));
        let forged: Vec<_> = headers.keys().filter(is_reserved).cloned().collect();
        forged.iter().for_each(|name| _ = headers.remove(name));
        let options = headers.get_all("connection").iter().filter_map(|line| line.to_str().ok());
        let is_upgrade =
            options.flat_map(|line| line.split(',')).any(|one| one.trim().eq_ignore_ascii_case("upgrade"));
        headers.remove("connection");
        headers.extend(is_upgrade.then(|| (http::header::CONNECTION, HeaderValue::from_static("upgrade"))));
    }

    /// Asks the server; the cookies that it sets, or the answer for a client that it turns away.
    pub(crate) async fn admit(
        &self,
        visitor: &Visitor,
        named: &HeaderValue,
        request: &mut Request<Incoming>,
    ) -> Result<HeaderMap, Box<Answer>> {
        self.strip(request.headers_mut());
        let (uri, seen) = (request.uri().clone(), (request.method().clone(), request.headers().clone()));
        let variables = Variables::of(visitor, named, &uri);
        let said = tokio::time::timeout(PATIENCE, self.ask(visitor, named, &variables, seen)).await;
        let failed = || say(StatusCode::INTERNAL_SERVER_ERROR, "external authentication failed");
        let (said, _) = said.ok().flatten().ok_or_else(failed)?.into_parts();
        let only = |names: &[HeaderName]| -> HeaderMap {
            let named = said.headers.iter().filter(|(name, _)| names.contains(name));
            named.map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let mut refusal = match (said.status, &self.sign_in) {
            (status, _) if status.is_success() => {
                request.headers_mut().extend(only(&self.headers));
                return Ok(only(&[SET_COOKIE]));
            }
            (StatusCode::UNAUTHORIZED, Some(sign_in)) => {
                redirect(StatusCode::FOUND, &sign_in.expand(&variables))
            }
            (StatusCode::UNAUTHORIZED, None) => say(said.status, "authentication required"),
            (StatusCode::FORBIDDEN, _) => say(said.status, "access denied"),
            _ => return Err(failed().into()),
        };
        refusal.headers_mut().extend(only(&[SET_COOKIE, WWW_AUTHENTICATE]));
        Err(refusal.into())
    }

    async fn ask(
        &self,
        visitor: &Visitor,
        named: &HeaderValue,
        variables: &Variables<'_>,
        (method, headers): (Method, HeaderMap),
    ) -> Option<Response<Incoming>> {
        let url: Uri = self.url.expand(variables).parse().ok()?;
        let (mut head, ()) = Request::new(()).into_parts();
        (head.method, head.uri, head.headers) = (self.method.clone(), url.clone(), headers);
        prepare(&mut head.headers, visitor, named);
        [CONTENT_LENGTH, EXPECT].iter().for_each(|name| _ = head.headers.remove(name));
        head.headers.insert(HOST, url.authority()?.as_str().parse().ok()?);
        head.headers.insert("x-original-url", variables.url().parse().ok()?);
        head.headers.insert("x-original-method", method.as_str().parse().ok()?);
        head.headers.insert("x-auth-request-redirect", variables.request_uri.parse().ok()?);
        let resolved = if self.service.is_none() { resolve(&url).await } else { None };
        let backend = self.service.as_ref().or(resolved.as_ref())?;
        translate(&mut head, backend.http2)?;
        let mut said = visitor.pool.send(backend, Request::from_parts(head, Sent::default())).await?;
        strip(said.headers_mut());
        Some(said)
    }
}

/// The URL, and an example of it. Whoever could choose the server's name would be authenticated by their own.
fn checked_url(text: &str, ingress: &Ingress) -> Result<(Template, Uri), String> {
    let url = Template::parse(text)?;
    let example = |host: &str, request_uri| {
        let variables = Variables { scheme: "http", http_host: host, request_uri, captures: &[] };
        url.expand(&variables)
            .parse::<Uri>()
            .ok()
            .filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
    };
    let one = example("a", "/a").ok_or("expected an http or https URL")?;
    let varies = |host, request_uri| {
        example(host, request_uri).is_none_or(|other| other.authority() != one.authority())
    };
    let rules = ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default();
    let is_exact = |host: &str| !host.is_empty() && !host.starts_with('*');
    let has_fixed_hosts =
        !rules.is_empty() && rules.iter().all(|rule| rule.host.as_deref().is_some_and(is_exact));
    match varies("a:1", "/b") || (varies("b", "/a") && !has_fixed_hosts) {
        true => {
            Err("the server's name may vary only by $host, and only if every rule has an exact host"
                .to_owned())
        }
        false => Ok((url, one)),
    }
}

/// With the page to come back to, unless it names one.
fn sign_in(ingress: &Ingress) -> Option<Result<Template, String>> {
    let (url, parameter) =
        (value(ingress, "auth-signin")?, value(ingress, "auth-signin-redirect-param").unwrap_or("rd"));
    Some(match url.split_once('?') {
        Some((_, query)) if query.split('&').any(|pair| pair.split('=').next() == Some(parameter)) => {
            Template::parse(url)
        }
        query => {
            let joint = if query.is_some() { '&' } else { '?' };
            Template::parse(&format!("{url}{joint}{parameter}=$scheme://$http_host$escaped_request_uri"))
        }
    })
}

/// The host, the port, and the server name for TLS.
fn server(url: &Uri) -> Option<(String, u16, Option<Arc<str>>)> {
    let (host, is_tls) = (host_name(url.authority()?.as_str()), url.scheme_str() == Some("https"));
    let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    Some((host.to_string(), port, is_tls.then(|| host.as_ref().into())))
}

/// `NAME.NAMESPACE.svc` with or without the cluster's domain, or `NAME.NAMESPACE` if there is such a Service.
fn service(url: &Uri, find: &dyn Fn(&str, &str) -> Found) -> Option<Backend> {
    let (host, port, tls) = server(url)?;
    let short = host.strip_suffix(".svc.cluster.local").or(host.strip_suffix(".svc"));
    let (name, namespace) = short.unwrap_or(&host).split_once('.')?;
    let (service, slices) = find(namespace, name);
    let port = Some(ServiceBackendPort { number: Some(port.into()), name: None });
    let mut backend = Backend::of(
        namespace,
        &IngressServiceBackend { name: name.to_owned(), port },
        service.as_deref(),
        &slices,
    );
    backend.tls = tls;
    (short.is_some() || service.is_some()).then_some(backend)
}

/// The proxy has the node's network, whose loopback and link-local addresses are not for the authors of Ingresses.
async fn resolve(url: &Uri) -> Option<Backend> {
    let (host, port, tls) = server(url)?;
    let is_link_local = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let is_remote = |ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified() && !is_link_local(ip);
    let found = tokio::net::lookup_host((host, port)).await.ok()?;
    Some(Backend::at(found.filter(|address| is_remote(address.ip().to_canonical())).collect(), tls))
}
