//! Table tests. Each row is a merge patch on a healthy cluster, and the finding that it must cause.

mod certificates;
mod comparisons;
mod connections;
mod objects;
mod pods;
mod redaction;
mod requests;
mod routes;
mod volumes;
mod workloads;

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_values::json::{items, text};
use kube_api_values::selector::LabelSelector;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, date_time_ymd};
use serde_json::{Value, json};

use super::dispatch::diagnose;
use super::trace::first_broken_link;
use super::*;

/// The `data` of `Secret/tls`.
static TLS_DATA: LazyLock<Value> = LazyLock::new(|| tls_data(&["*.shop.example"], 2027));

/// Objects by `KIND/NAME`, by default in the namespace `shop`. A patch may add `forbidden`, a list of kinds that cannot
/// be read, `truncated`, a kind whose lists have more pages,
/// and `events`, a list of `[KIND/NAME, REASON, MESSAGE]`, oldest first. `log` is every container's
/// log, and `ports` maps `SCHEME PORT` to a status code or the proxy's error.
/// `replies` maps a URL to `[STATUS, LOCATION]`. The time is 2026-01-03T00:00:00Z.
const HEALTHY: &str = "
Node/n1: {status: {conditions: [{type: Ready, status: 'True'}]}}
Namespace/shop: {}
ConfigMap/settings: {data: {mode: fast}}
Secret/tls: {type: kubernetes.io/tls}
StorageClass/local: {provisioner: example.com/disk}
PersistentVolumeClaim/data: {spec: {storageClassName: local, volumeName: pv}, status: {phase: Bound}}
Pod/web:
  metadata: {labels: {app: web}, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-1, uid: u}]}
  spec:
    nodeName: n1
    restartPolicy: Always
    containers:
    - name: app
      image: web
      ports: [{name: http, containerPort: 8080}]
      readinessProbe: {httpGet: {port: http, path: /api/health}}
      resources: {limits: {memory: 64Mi}}
  status:
    phase: Running
    hostIP: 192.0.2.1
    podIPs: [{ip: 10.0.0.1}]
    conditions: [{type: Ready, status: 'True'}]
    containerStatuses: [{name: app, ready: true, state: {running: {}}}]
Pod/client:
  metadata: {labels: {app: client}}
  status: {phase: Running, hostIP: 192.0.2.1, podIPs: [{ip: 10.0.0.2}]}
Deployment/web:
  apiVersion: apps/v1
  spec: {replicas: 1, selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}}}
  status: {replicas: 1, readyReplicas: 1, updatedReplicas: 1}
ReplicaSet/web-1:
  apiVersion: apps/v1
  metadata: {labels: {app: web}, ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web}]}
Service/web: {spec: {selector: {app: web}, ports: [{name: web, port: 80, targetPort: http}]}}
EndpointSlice/web-1:
  metadata: {labels: {kubernetes.io/service-name: web}}
  ports: [{name: web, port: 8080}]
  endpoints: [{conditions: {ready: true}}]
IngressClass/main: {spec: {controller: example.com/ingress}}
Ingress/web:
  apiVersion: networking.k8s.io/v1
  spec:
    ingressClassName: main
    tls: [{secretName: tls}]
    rules: [{host: '*.shop.example', http: {paths: [{path: /api, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  status: {loadBalancer: {ingress: [{ip: 192.0.2.9}]}}
";

/// Returns the `data` of a TLS Secret, whose certificate is valid from 2025 until the start of `end_year`.
fn tls_data(names: &[&str], end_year: i32) -> Value {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.not_before = date_time_ymd(2025, 1, 1);
    params.not_after = date_time_ymd(end_year, 1, 1);

    let certificate = params.self_signed(&key).unwrap();
    json!({"tls.crt": STANDARD.encode(certificate.pem()), "tls.key": STANDARD.encode(key.serialize_pem())})
}

/// Runs `compute` on the object `target` of the patched cluster, answering its queries as the driver does.
fn evaluate<T>(target: &str, patch: &str, compute: impl Fn(&Object, &Observed) -> T) -> T {
    let mut cluster: Value = serde_saphyr::from_str(HEALTHY).unwrap();
    cluster["Secret/tls"]["data"] = TLS_DATA.clone();
    json_patch::merge(&mut cluster, &serde_saphyr::from_str::<Value>(&format!("{{{patch}}}")).expect(patch));
    for (key, object) in cluster.as_object_mut().unwrap() {
        let Some((kind, name)) = key.split_once('/') else { continue };
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or("shop").to_owned();
        json_patch::merge(object, &json!({"kind": kind, "metadata": {"name": name, "namespace": namespace}}));
    }
    let target = Object::decode(&cluster[target]).expect(patch);
    let mut observed = Observed::at("2026-01-03T00:00:00Z".parse().unwrap());
    loop {
        let result = compute(&target, &observed);
        let objects = observed.objects.take_unanswered();
        let probes = observed.probes.take_unanswered();
        let logs = observed.logs.take_unanswered();
        let requests = observed.requests.take_unanswered();
        if objects.is_empty() && probes.is_empty() && logs.is_empty() {
            if requests.is_empty() {
                // A fixture that is skipped by mistake could let a row pass for the wrong reason.
                let notes = observed.omissions().concat();
                assert!(patch.contains(UNDECODABLE) || !notes.contains("cannot be decoded"), "{notes}");
                return result;
            }
            observed.requests.extend(requests.into_iter().map(|it| (it.clone(), Ok(reply(&cluster, &it)))));
        }

        observed.add_objects(objects.into_iter().map(|it| (it.clone(), page(&cluster, &it))).collect());
        observed.probes.extend(probes.into_iter().map(|it| (it.clone(), answer_probe(&cluster, &it))));
        observed.logs.extend(logs.into_iter().map(|it| (it, cluster["log"].as_str().map(Into::into))));
    }
}

fn answer_probe(cluster: &Value, query: &ProbeQuery) -> probe::Outcome {
    let answer = cluster["ports"].get(format!("{} {}", query.scheme, query.port)).expect("an expected probe");
    let status =
        json!({"kind": "Status", "message": format!("error trying to reach service: {}", text(answer))});

    match answer.as_u64() {
        Some(code) => probe::Outcome::of_response(code as u16, b""),
        None => probe::Outcome::of_response(503, status.to_string().as_bytes()),
    }
}

fn reply(cluster: &Value, query: &request::RequestQuery) -> request::Reply {
    assert_eq!(query.address, "192.0.2.9");
    let url = format!("{}://{}:{}{}", query.scheme, query.host, query.port, query.path).to_lowercase();
    let reply = cluster["replies"].get(&url).expect(&url);
    request::Reply {
        status: reply[0].as_u64().unwrap() as u16,
        location: reply[1].as_str().map(str::to_owned),
        certificate: None,
    }
}

fn page(cluster: &Value, query: &Query) -> Option<Page> {
    Some(Page { objects: answer(cluster, query)?, is_truncated: cluster["truncated"] == query.kind.name })
}

fn answer(cluster: &Value, query: &Query) -> Option<Vec<Value>> {
    if items(&cluster["forbidden"]).contains(&query.kind.name.into()) {
        return None;
    }
    if query.fields.starts_with("involvedObject") {
        let about = query.fields.replace("involvedObject.kind=", "").replace(",involvedObject.name=", "/");
        let event = |(at, it): (usize, &Value)| {
            json!({"type": "Warning", "reason": it[1], "message": it[2], "lastTimestamp": format!("2026-01-01T00:00:0{at}Z"),
                "involvedObject": {"fieldPath": "spec.containers{app}"}})
        };
        return Some(
            items(&cluster["events"]).iter().filter(|it| it[0] == about).enumerate().map(event).collect(),
        );
    }
    let selector = LabelSelector::parse(&query.labels).unwrap();
    let matches = |it: &&Value| {
        let has_name = match &query.extent {
            super::Extent::Named(name) => it["metadata"]["name"] == name.as_str(),
            super::Extent::FirstPage | super::Extent::FirstObject => true,
        };
        it["kind"] == query.kind.name && has_name && selector.matches_object(&it["metadata"]["labels"])
    };
    Some(cluster.as_object().unwrap().values().filter(matches).cloned().collect())
}

/// Checks that the finding, written as `SEVERITY: TEXT`, starts with `expected`.
#[track_caller]
fn check(target: &str, patch: &str, expected: &str) -> Finding {
    let finding =
        evaluate(target, patch, |object, observed| explain(object, &[], observed)).expect("a finding");
    assert_starts_with(&finding, expected, patch);
    finding
}

#[track_caller]
fn assert_starts_with(finding: &Finding, expected: &str, patch: &str) {
    let actual = format!("{:?}: {}", finding.severity, finding.text);
    assert!(actual.starts_with(expected), "{patch}\n  actual: {actual}\nexpected: {expected}");
}

/// Returns a patch that makes the pod unready, with these fields in its spec and status.
fn unready(spec: &str, status: &str) -> String {
    format!("Pod/web: {{spec: {{{spec}}}, status: {{conditions: [], {status}}}}}")
}

/// Returns a patch that gives the unready pod's container these status fields.
fn with_status(fields: &str) -> String {
    unready("", &format!("containerStatuses: [{{name: app, {fields}}}]"))
}

/// Returns the status fields of a container that waits for its fourth start.
fn crashed(exit: &str) -> String {
    format!(
        "restartCount: 3, state: {{waiting: {{reason: CrashLoopBackOff}}}}, lastState: {{terminated: {{{exit}}}}}"
    )
}

/// The field with which a workload or Job selects `Pod/web`.
const SELECTOR: &str = "selector: {matchLabels: {app: web}}";
/// A field with which no object can be decoded.
const UNDECODABLE: &str = "metadata: {generation: never}";
const READY: &str = "Ok: 1 of 1 pod ready";
const BUT: &str = "Warning: 1 of 1 pod ready, but";
const GUESS: &str = "Info: 1 of 1 pod ready, but";
const UNVERIFIED: &str = "Info: no link is known to be broken, but";
const HOLDS: &str = "Ok: every link";

#[track_caller]
fn check_trace(target: &str, patch: &str, options: &TraceOptions, expected: &str) {
    let finding =
        evaluate(target, patch, |object, observed| first_broken_link(&trace(object, options, observed)));
    assert_starts_with(&finding.unwrap(), expected, patch);
}

fn policy(spec: &str) -> String {
    format!("NetworkPolicy/p: {{apiVersion: networking.k8s.io/v1, spec: {{{spec}}}}}")
}
