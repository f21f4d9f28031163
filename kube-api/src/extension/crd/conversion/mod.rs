//! Versions that a webhook rewrites (`conversion.strategy: Webhook`).
//!
//! An object is read by the schema of the version that it is in, whose defaults it gets. If it is wanted in another one, the webhook is asked,
//! about many objects at once; what comes back keeps its metadata but labels and annotations, and loses what the schema of its version does
//! not know. A webhook that says something else than upstream allows has failed, in upstream's words.

mod accept;
mod review;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_kinds::convert::Converter;
use kube_api_kinds::crd::definition::items;
use kube_api_kinds::crd::node::Node;
use kube_api_kinds::crd::rows::Schemas;
use kube_api_kinds::crd::shape;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use crate::net::outbound::{Client, Target};

/// How long a webhook may take for one answer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How many objects it gets at once, and about how many bytes: its answer has to be short enough to be read.
const TOGETHER: usize = 500;
const BYTES: usize = 1024 * 1024;

/// See the module.
#[derive(Debug)]
pub(super) struct Webhook {
    schemas: Schemas,
    /// The version of reviews that it gets: `v1` or `v1beta1`.
    review: Option<&'static str>,
    client: Result<Client, String>,
}

/// The converter of a CRD, if it has a conversion webhook.
pub(super) fn webhook(definition: &Value, schemas: &Schemas) -> Option<Arc<dyn Converter>> {
    Some(Arc::new(Webhook::new(definition, schemas)?))
}

impl Webhook {
    /// What a definition says about converting, if a webhook does it.
    pub(super) fn new(definition: &Value, schemas: &Schemas) -> Option<Self> {
        let conversion = definition.at("/spec/conversion")?;
        if text(conversion, "/strategy") != "Webhook" {
            return None;
        }
        let mut versions = items(conversion, "/webhook/conversionReviewVersions").iter();
        let known = |version: &Value| ["v1", "v1beta1"].into_iter().find(|known| version == known);
        let config = conversion.at("/webhook/clientConfig").unwrap_or(&Value::Null);
        Some(Self {
            schemas: schemas.clone(),
            review: versions.find_map(known),
            client: Target::new(&trimmed(config)).map(Client::new),
        })
    }

    fn schema(&self, version: &str, way: &str) -> Result<&Node> {
        let unknown = || format!("request to convert CR {way} an invalid group/version: {version}");
        self.schemas.get(version).map(Arc::as_ref).ok_or_else(|| Error::Conversion(unknown()))
    }

    /// Asks about objects that are all in another version.
    async fn ask(&self, objects: &[&Value], version: &str, lookup: &dyn Lookup) -> Result<Vec<Value>> {
        let kind = objects.first().map_or_else(String::new, |object| {
            format!("{}, Kind={}", text(object, "/apiVersion"), text(object, "/kind"))
        });
        let failed = |reason| Error::Conversion(format!("conversion webhook for {kind} failed: {reason}"));
        let answer = self.exchange(objects, version, lookup).await.map_err(failed)?;
        let returned = |what| Error::Conversion(format!("conversion webhook for {kind} returned {what}"));
        if answer.len() != objects.len() {
            return Err(returned(format!("{} objects, expected {}", answer.len(), objects.len())));
        }
        let pairs = objects.iter().zip(answer).enumerate();
        let accepted = pairs.map(|(at, (object, converted))| {
            let accepted = accept::accept(object, converted, version);
            accepted.map_err(|fault| returned(fault.words(at, objects.len())))
        });
        accepted.collect()
    }

    async fn exchange(
        &self,
        objects: &[&Value],
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>, String> {
        let review = self.review.ok_or("no supported conversion review versions")?;
        let client = self.client.as_ref().map_err(Clone::clone)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let question = review::question(review, &uid, version, objects);
        let reply = client.post(lookup, question.into(), TIMEOUT).await?;
        review::refusal(reply.status).map_or(Ok(()), Err)?;
        review::answer(review, &uid, &reply.body)
    }
}

/// A bundle that holds nothing but space counts as none.
fn trimmed(config: &Value) -> Value {
    use base64::Engine;
    let mut config = config.clone();
    let bundle = base64::engine::general_purpose::STANDARD.decode(text(&config, "/caBundle"));
    if bundle.is_ok_and(|bundle| bundle.trim_ascii().is_empty())
        && let Some(config) = config.as_object_mut()
    {
        config.remove("caBundle");
    }
    config
}

/// How many of the next objects go together.
fn together(objects: &[&Value]) -> usize {
    let mut bytes = 0;
    let fits = |object: &&&Value| {
        bytes += object.to_string().len();
        bytes <= BYTES
    };
    objects.iter().take(TOGETHER).take_while(fits).count().max(1)
}

#[async_trait]
impl Converter for Webhook {
    async fn convert(
        &self,
        mut objects: Vec<Value>,
        version: &str,
        lookup: &dyn Lookup,
    ) -> Result<Vec<Value>> {
        let wanted = self.schema(version, "to")?;
        for object in &mut objects {
            let own = self.schema(text(object, "/apiVersion"), "from")?;
            shape::prune(own, object);
            shape::default(own, object);
        }
        let is_foreign = |object: &&Value| text(object, "/apiVersion") != version;
        let foreign: Vec<&Value> = objects.iter().filter(is_foreign).collect();
        let (mut rest, mut converted) = (foreign.as_slice(), Vec::with_capacity(foreign.len()));
        while !rest.is_empty() {
            let (now, later) = rest.split_at(together(rest));
            converted.extend(self.ask(now, version, lookup).await?);
            rest = later;
        }
        let mut converted = converted.into_iter();
        for object in objects.iter_mut().filter(|object| is_foreign(&&**object)) {
            *object = converted.next().unwrap_or_default();
            shape::prune(wanted, object);
        }
        Ok(objects)
    }
}
