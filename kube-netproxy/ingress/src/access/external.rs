//! External authentication: another server is asked about every request.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, HOST, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use k8s_openapi::api::networking::v1::Ingress;

use super::auth_server::AuthServer;
use super::read::{Lookups, invalid, value};
use crate::forward::{Answer, say};
use crate::head::{prepare, strip, translate};
use crate::problems::Problem;
use crate::tuning::{Template, Variables, redirect};
use crate::upstream::Sent;
use crate::visitor::Visitor;

const PATIENCE: Duration = Duration::from_secs(60);

/// What `auth-url` and its companions say.
#[derive(Debug)]
pub(crate) struct External {
    url: Template,
    server: AuthServer,
    method: Method,
    sign_in: Option<Template>,
    /// The headers of a good answer that go to the backend.
    headers: Vec<HeaderName>,
}

impl External {
    pub(super) fn read(
        ingress: &Ingress,
        lookups: &Lookups<'_>,
        problems: &mut Vec<Problem>,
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
            server: AuthServer::new(&example, ingress, lookups, problems),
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
        let backend = self.server.backend(&url).await?;
        translate(&mut head, backend.http2)?;
        let mut said = visitor.pool.send(&backend, Request::from_parts(head, Sent::default())).await?;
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
