//! Each API verb, on pods that no scheduler takes.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::STRATEGIC_MERGE;
use super::meter::{Meter, SAMPLES};
use crate::scale::client::SimulatedClient;
use crate::scale::encoding::Encoding;
use crate::scale::load;
use crate::{Failure, Measurement};

const PODS: &str = "/api/v1/namespaces/default/pods";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Create,
    Get,
    List(Encoding),
    Watch,
    Update,
    Patch,
    Apply,
    Delete,
    DeleteCollection,
}

/// Each verb works on the pods that the earlier ones leave.
const VERBS: [(&str, Verb); 10] = [
    ("create", Verb::Create),
    ("get", Verb::Get),
    ("list", Verb::List(Encoding::Json)),
    ("list-protobuf", Verb::List(Encoding::Protobuf)),
    ("watch", Verb::Watch),
    ("update", Verb::Update),
    ("patch", Verb::Patch),
    ("apply", Verb::Apply),
    ("delete", Verb::Delete),
    ("deletecollection", Verb::DeleteCollection),
];

pub(super) async fn measure(meter: &Meter) -> Result<Vec<Measurement>, Failure> {
    let mut pods = Pods { client: &meter.admin, created: Vec::new() };
    let mut figures = Vec::new();

    for (name, verb) in VERBS {
        if verb == Verb::DeleteCollection {
            for number in 0..SAMPLES {
                pods.send(Verb::Create, number).await?;
            }
        }

        let work = meter.sample(async |number| pods.send(verb, number).await);
        figures.extend(meter.measure(name, work).await?);
    }
    Ok(figures)
}

struct Pods<'a> {
    client: &'a SimulatedClient,
    created: Vec<Bytes>,
}

impl Pods<'_> {
    async fn send(&mut self, verb: Verb, number: usize) -> Result<(), Failure> {
        let client = self.client;
        let name = format!("pod{number}");
        let path = format!("{PODS}/{name}");

        match verb {
            Verb::Create => client.create(PODS, &pod(&name)).await.map(|pod| self.created.push(pod)),
            Verb::Get => client.get(&path).await.map(drop),
            Verb::List(encoding) => client.drain(PODS, encoding).await.map(drop),
            Verb::Watch => self.read_initial_events().await,
            Verb::Update => {
                let mut pod: Value = serde_json::from_slice(&self.created[number])?;
                pod["metadata"]["annotations"] = json!({"updated": "yes"});
                client.call(Method::PUT, &path, "json", pod.to_string()).await.map(drop)
            }
            Verb::Patch => {
                let patch = json!({"metadata": {"labels": {"patched": "yes"}}});
                client.call(Method::PATCH, &path, STRATEGIC_MERGE, patch.to_string()).await.map(drop)
            }
            Verb::Apply => {
                let metadata = json!({"name": name, "labels": {"applied": "yes"}});
                let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
                let path = format!("{path}?fieldManager=bench");
                client.call(Method::PATCH, &path, "apply-patch+yaml", pod.to_string()).await.map(drop)
            }
            Verb::Delete => client.delete(&path).await.map(drop),
            Verb::DeleteCollection => {
                client.delete(&format!("{PODS}?labelSelector=name%3D{name}")).await.map(drop)
            }
        }
    }

    async fn read_initial_events(&self) -> Result<(), Failure> {
        let path = format!("{PODS}?watch=1");
        let mut body = self.client.send(&Method::GET, &path, Encoding::Json, Bytes::new()).await?.into_body();

        let mut events = 0;
        while events < SAMPLES {
            let frame = body.frame().await.ok_or("the watch has ended")??;
            events += frame.data_ref().map_or(0, |data| memchr::memchr_iter(b'\n', data).count());
        }
        Ok(())
    }
}

fn pod(name: &str) -> Value {
    let mut pod = load::template(name, "first");
    pod["metadata"]["name"] = name.into();
    pod["spec"]["schedulerName"] = "none".into();
    pod
}
