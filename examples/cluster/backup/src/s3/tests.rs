use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use super::*;

const NAMESPACES: [&str; 3] = [
    r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#,
    " xmlns='http://doc.s3.amazonaws.com/2006-03-01'",
    "",
];

fn name(day: u8) -> BackupFileName {
    format!("scheduled-n-202601{day:02}T000000Z.tar.gz").parse().unwrap()
}

/// Answers like a bucket with Object Lock that holds the backups of days 1 to 3, and refuses to delete the second.
fn respond(request: &Request<Body>, namespace: &str) -> (u16, String) {
    let query = request.uri().query().unwrap();
    let error = |message| format!("<Error><Message>{message}</Message></Error>");
    match *request.method() {
        Method::GET => {
            let keys =
                [1, 2, 3].map(|day| format!("<Contents><Key>prod/{}</Key></Contents>", name(day))).concat();
            let root = "ListBucketResult";
            (
                200,
                format!(
                    "<?xml version='1.0' encoding='UTF-8'?><{root}{namespace}><Name>b</Name>{keys}</{root}>"
                ),
            )
        }
        Method::POST if query.contains("uploads") => {
            let root = "InitiateMultipartUploadResult";
            (200, format!("<{root}{namespace}><UploadId>u</UploadId></{root}>"))
        }
        // The MD5 of `abc`.
        Method::PUT
            if request.headers().get("content-md5").is_none_or(|sum| sum != "kAFQmDzST7DWlj99KOF/cg==") =>
        {
            (400, error("Content-MD5 is required"))
        }
        Method::DELETE if request.uri().path().ends_with(&name(2).to_string()) => (403, error("locked")),
        _ => (200, String::new()),
    }
}

/// Returns a client of the fake bucket, and the paths that it tries to delete.
fn fake_bucket(namespace: &'static str) -> (Bucket, Arc<Mutex<Vec<String>>>) {
    let deleted = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&deleted);
    let service = tower::service_fn(move |request: Request<Body>| {
        if request.method() == Method::DELETE {
            recorded.lock().unwrap().push(request.uri().path().to_owned());
        }
        let (status, text) = respond(&request, namespace);
        let response =
            Response::builder().status(status).header("etag", "e").body(Body::from(text.into_bytes()));
        std::future::ready(Ok::<_, Infallible>(response.unwrap()))
    });
    let keys = ("key".to_owned(), "secret".to_owned(), None);
    let bucket = Bucket::new("http://s3.test/b/prod", "auto", keys, |_| Ok(Client::new(service, "")));
    (bucket.unwrap(), deleted)
}

/// Callers spawn these futures, but are compiled only with the feature `s3`.
fn require_send<F: Future + Send>(future: F) -> F {
    future
}

#[tokio::test]
async fn s3_upload_sends_checksums_and_responses_may_have_any_xml_namespace() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "abc").unwrap();
    for namespace in NAMESPACES {
        let (bucket, _) = fake_bucket(namespace);
        require_send(bucket.put(&name(3), file.path())).await.unwrap();
        assert_eq!(bucket.list().await.unwrap(), [1, 2, 3].map(name), "{namespace}");
    }
}

#[tokio::test]
async fn s3_expiry_continues_after_locked_backup() {
    let (bucket, deleted) = fake_bucket("");
    let schedule = Schedule { retention: 1, ..Schedule::default() };
    let error = require_send(bucket.delete_expired(&schedule, &name(3))).await.unwrap_err();
    assert_eq!(error.to_string(), "S3: 403 Forbidden: locked");
    assert_eq!(*deleted.lock().unwrap(), [2, 1].map(|day| format!("/b/prod/{}", name(day))));
}
