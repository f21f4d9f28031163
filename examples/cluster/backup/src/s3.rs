//! Stores backups in an S3 bucket.

#[cfg(test)]
mod tests;
mod xml;

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Limited};
use kube::Client;
use kube::client::Body;
use md5::{Digest, Md5};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{BackupFileName, Error, Result, Schedule};
use xml::{error_message, with_s3_namespace};

/// The part size of a multipart upload, in bytes. Only one part is held in memory.
const PART_SIZE: u64 = 8 << 20;
/// The timeout of an S3 request, which is also the validity of its signature.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// A client for the backups under a key prefix in an S3 bucket.
///
/// Requires the `s3` feature.
#[derive(Clone)]
pub struct Bucket {
    http: Client,
    bucket: rusty_s3::Bucket,
    /// The object key prefix: empty, or ending with a slash.
    prefix: String,
    credentials: Credentials,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bucket").field("url", &self.bucket.base_url().as_str()).finish_non_exhaustive()
    }
}

/// Converts an error to an [`Error::Bucket`]. That variant has no source, so the root cause goes into its text.
fn bucket_error(error: impl std::error::Error) -> Error {
    let root_cause = std::iter::successors(error.source(), |cause| cause.source()).last();
    match root_cause {
        Some(cause) => Error::Bucket(format!("{error}: {cause}")),
        None => Error::Bucket(error.to_string()),
    }
}

/// Parses `http[s]://HOST/BUCKET[/PREFIX]` into the bucket and the key prefix, or returns `None` for another form.
fn parse_url(url: &str, region: &str) -> Option<(rusty_s3::Bucket, String)> {
    let uri: http::Uri = url.parse().ok()?;
    let endpoint = format!("{}://{}", uri.scheme()?, uri.authority()?);

    let mut segments = uri.path().split('/').filter(|segment| !segment.is_empty());
    let name = segments.next()?.to_owned();
    let prefix: String = segments.map(|segment| format!("{segment}/")).collect();

    let bucket =
        rusty_s3::Bucket::new(endpoint.parse().ok()?, UrlStyle::Path, name, region.to_owned()).ok()?;
    Some((bucket, prefix))
}

impl Bucket {
    /// Creates a client for `http[s]://HOST/BUCKET[/PREFIX]`. `connect` builds the HTTP client for
    /// `http[s]://HOST`, and thus controls CAs and proxies. `keys` holds the access key ID, the secret access
    /// key and an optional session token.
    ///
    /// # Errors
    /// Returns [`Error::Bucket`] if the URL does not have that form.
    pub fn new(
        url: &str,
        region: &str,
        keys: (String, String, Option<String>),
        connect: impl FnOnce(kube::Config) -> kube::Result<Client>,
    ) -> Result<Self> {
        let Some((bucket, prefix)) = parse_url(url, region) else {
            return Err(Error::Bucket(format!("{url}: expected https://HOST/BUCKET[/PREFIX]")));
        };

        // Connects to the URL origin exactly as the request signature covers it, which omits a default port.
        let origin = bucket.base_url().origin().ascii_serialization();
        let config = kube::Config::new(origin.parse().map_err(bucket_error)?);
        let http = connect(config).map_err(bucket_error)?;

        let credentials = match keys {
            (key, secret, Some(token)) => Credentials::new_with_token(key, secret, token),
            (key, secret, None) => Credentials::new(key, secret),
        };
        Ok(Self { http, bucket, prefix, credentials })
    }

    /// Uploads a backup file. The object appears atomically.
    ///
    /// # Errors
    /// Returns [`Error::Bucket`] if an S3 request fails, or [`Error::Io`] if the file cannot be read.
    pub async fn put(&self, name: &BackupFileName, file: &Path) -> Result<()> {
        let key = self.key(name);
        let credentials = Some(&self.credentials);
        let response = self
            .send_for_text(Method::POST, self.bucket.create_multipart_upload(credentials, &key), Vec::new())
            .await?;
        let response = with_s3_namespace(&response, "InitiateMultipartUploadResult");
        let upload = CreateMultipartUpload::parse_response(&response).map_err(bucket_error)?;

        let result = self.put_parts(&key, upload.upload_id(), file).await;
        if result.is_err() {
            // A failed abort is only logged, because the upload's error is more informative.
            let abort = self.bucket.abort_multipart_upload(credentials, &key, upload.upload_id());
            if let Err(error) = self.send(Method::DELETE, abort, Vec::new()).await {
                tracing::debug!(%name, %error, "failed to abort an S3 upload, so its parts may remain");
            }
        }
        result
    }

    /// Downloads a backup into an existing file.
    ///
    /// # Errors
    /// Returns [`Error::Bucket`] if the download fails, or [`Error::Io`] if the file cannot be written.
    pub async fn get(&self, name: &BackupFileName, file: &Path) -> Result<()> {
        let key = self.key(name);
        let write_error = Error::io_at(file);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        let mut body = self.send(Method::GET, action, Vec::new()).await?.into_body();

        let mut out =
            tokio::fs::File::options().write(true).truncate(true).open(file).await.map_err(write_error)?;
        // The timeout applies to each frame, so that it does not limit the size of a backup.
        while let Some(frame) = timeout(REQUEST_TIMEOUT, body.frame()).await.map_err(bucket_error)? {
            let data = frame.map_err(bucket_error)?.into_data().unwrap_or_default();
            out.write_all(&data).await.map_err(write_error)?;
        }
        out.flush().await.map_err(write_error)
    }

    /// Lists the backups under the prefix, oldest first.
    ///
    /// # Errors
    /// Returns [`Error::Bucket`] if an S3 request fails.
    pub async fn list(&self) -> Result<Vec<BackupFileName>> {
        let mut names = Vec::new();
        let mut next = None::<String>;
        loop {
            let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
            list.with_prefix(self.prefix.clone());
            if let Some(token) = next {
                list.with_continuation_token(token);
            }

            let response = self.send_for_text(Method::GET, list, Vec::new()).await?;
            let page = ListObjectsV2::parse_response(&with_s3_namespace(&response, "ListBucketResult"))
                .map_err(bucket_error)?;
            names.extend(page.contents.iter().filter_map(|object| self.name_at(&object.key)));

            next = page.next_continuation_token;
            if next.is_none() {
                names.sort();
                return Ok(names);
            }
        }
    }

    /// Deletes a backup, if it exists.
    ///
    /// # Errors
    /// Returns [`Error::Bucket`] if the S3 request fails.
    pub async fn delete(&self, name: &BackupFileName) -> Result<()> {
        let key = self.key(name);
        self.send(Method::DELETE, self.bucket.delete_object(Some(&self.credentials), &key), Vec::new())
            .await
            .map(drop)
    }

    /// Deletes the backups that exceed the retention now that `taken` is uploaded.
    ///
    /// # Errors
    /// Returns the first [`Error::Bucket`]. A backup that cannot be deleted, for example because it is locked,
    /// does not keep the others.
    pub async fn delete_expired(&self, schedule: &Schedule, taken: &BackupFileName) -> Result<()> {
        let mut result = Ok(());
        for expired in schedule.expired(&self.list().await?, taken) {
            let deleted = self.delete(&expired).await;
            if deleted.is_ok() {
                tracing::info!(name = %expired, "deleted an expired backup in S3");
            }
            result = result.and(deleted);
        }
        result
    }

    /// Returns the backup that an object key stands for, or `None` for another file or one below a longer prefix.
    fn name_at(&self, key: &str) -> Option<BackupFileName> {
        let name: BackupFileName = key.rsplit('/').next()?.parse().ok()?;
        (self.key(&name) == key).then_some(name)
    }

    fn key(&self, name: &BackupFileName) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn put_parts(&self, key: &str, upload: &str, path: &Path) -> Result<()> {
        let credentials = Some(&self.credentials);
        let mut etags = Vec::new();
        let mut file = tokio::fs::File::open(path).await.map_err(Error::io_at(path))?;
        for number in 1..=u16::MAX {
            let mut part = Vec::new();
            (&mut file).take(PART_SIZE).read_to_end(&mut part).await.map_err(Error::io_at(path))?;
            if part.is_empty() {
                break;
            }

            let mut action = self.bucket.upload_part(credentials, key, number, upload);
            // Buckets with Object Lock require a checksum. Every S3 implementation knows this one.
            action.headers_mut().insert("content-md5", BASE64_STANDARD.encode(Md5::digest(&part)));
            let response = self.send(Method::PUT, action, part).await?;
            let etag = response.headers().get(http::header::ETAG).and_then(|etag| etag.to_str().ok());
            let Some(etag) = etag else { return Err(Error::Bucket("the answer has no ETag".into())) };
            etags.push(etag.to_owned());
        }

        let complete =
            self.bucket.complete_multipart_upload(credentials, key, upload, etags.iter().map(String::as_str));
        let body = complete.clone().body().map_err(|error| Error::Bucket(error.to_string()))?;
        let response = self.send_for_text(Method::POST, complete, body.into_bytes()).await?;

        // CompleteMultipartUpload can report an error in the body of a 200 response.
        if response.contains("<Error>") {
            return Err(Error::Bucket(error_message(&response).to_owned()));
        }
        Ok(())
    }

    async fn send_for_text<'a>(
        &self,
        method: Method,
        action: impl S3Action<'a>,
        body: Vec<u8>,
    ) -> Result<String> {
        read_body(self.send(method, action, body).await?).await
    }

    async fn send<'a>(
        &self,
        method: Method,
        mut action: impl S3Action<'a>,
        body: Vec<u8>,
    ) -> Result<Response<Body>> {
        let url = action.sign(REQUEST_TIMEOUT);

        // The HTTP client adds the origin.
        let path_and_query = format!("{}?{}", url.path(), url.query().unwrap_or_default());
        let mut request = Request::builder().method(method).uri(path_and_query);
        for (name, value) in action.headers_mut().iter() {
            request = request.header(name, value);
        }
        let request = request
            .header(http::header::CONTENT_LENGTH, body.len())
            .body(body.into())
            .map_err(bucket_error)?;

        let sent = timeout(REQUEST_TIMEOUT, self.http.send(request)).await.map_err(bucket_error)?;
        let response = sent.map_err(bucket_error)?;
        let status = response.status();
        if !status.is_success() {
            let document = read_body(response).await?;
            return Err(Error::Bucket(format!("{status}: {}", error_message(&document))));
        }
        Ok(response)
    }
}

async fn read_body(response: Response<Body>) -> Result<String> {
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES);
    let collected = timeout(REQUEST_TIMEOUT, body.collect()).await.map_err(bucket_error)?;
    let bytes = collected.map_err(|error| bucket_error(&*error))?.to_bytes();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
