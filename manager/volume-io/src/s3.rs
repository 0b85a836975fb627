//! The operations of S3 that backups need. The bucket is the first part of each path, which all S3 servers accept.
//!
//! Not here: signatures, limits and retries of single requests (`s3_request`).

#[cfg(test)]
mod tests;

use hyper::{Uri, header};
use model::object::backup_name::BackupName;
use model::object::backup_target::S3Location;
use model::wire::backups::BACKUPS_LISTED_MAX;
use rusty_s3::Method;

use crate::s3_request::{S3Error, S3Request, S3Server, elements};

/// Maximum number of pages in a listing, each with up to 1,000 objects. A longer listing fails.
const PAGES_MAX: usize = 200;
/// Maximum number of abandoned uploads that a new upload removes. The next upload removes further ones.
const ABORTS_MAX: usize = 10;
/// Maximum length of keys, IDs and tags in responses. Longer ones are ignored.
const VALUE_BYTES_MAX: usize = 2_048;

pub struct S3Client {
    pub server: S3Server,
    bucket: String,
    /// Start of all keys: empty, or a folder with a slash at its end.
    folder: String,
}

pub struct S3Upload<'a> {
    client: &'a S3Client,
    name: String,
    id: String,
    tags: Vec<String>,
}

impl S3Client {
    pub async fn new(location: &S3Location) -> Result<Self, S3Error> {
        let url: Uri = location.url.parse().map_err(|_| S3Error::InvalidUrl)?;
        let parts: Vec<&str> = url.path().trim_matches('/').split('/').collect();
        let is_plain = |part: &&str| {
            !part.trim_matches('.').is_empty()
                && part.chars().all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter))
        };
        if !matches!(url.scheme_str(), Some("http" | "https"))
            || location.url.contains(['@', '?', '#'])
            || !parts.iter().all(is_plain)
        {
            return Err(S3Error::InvalidUrl);
        }
        let bucket = parts[0].to_owned();
        let folder = parts[1..].iter().map(|part| format!("{part}/")).collect();
        Ok(Self { server: S3Server::new(location, &url).await?, bucket, folder })
    }

    /// Returns the names and sizes of the backups with this prefix.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, S3Error> {
        let mut files = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let mut query = vec![("list-type", "2".into()), ("prefix", format!("{}{prefix}", self.folder))];
            query.extend(token.map(|token| ("continuation-token", token)));
            let page = self.text(S3Request::new(Method::Get, format!("/{}", self.bucket), query)).await?;
            // The newest backups come last, so a restore would select an older backup from a truncated list.
            if !page.contains("</ListBucketResult>") {
                return Err(S3Error::InvalidList);
            }
            for object in page.split("<Contents>").skip(1) {
                if let Some(backup) = self.backup_of(object) {
                    let size = value(object, "Size").and_then(|size| size.parse::<u64>().ok());
                    files.push((backup.to_string(), size.ok_or(S3Error::InvalidList)?));
                }
            }
            token = value(&page, "NextContinuationToken");
            match value(&page, "IsTruncated").as_deref() {
                _ if files.len() > BACKUPS_LISTED_MAX => break,
                Some("false") => return Ok(files),
                Some("true") if token.is_some() => {}
                _ => return Err(S3Error::InvalidList),
            }
        }
        Err(S3Error::TooManyObjects)
    }

    pub async fn read(&self, name: &str, offset: u64, length: u64) -> Result<Vec<u8>, S3Error> {
        let range = Some((offset, (offset + length).saturating_sub(1)));
        let body = self
            .server
            .send(S3Request { range, ..self.object(Method::Get, name, Vec::new()) })
            .await?
            .into_body();
        if body.len() as u64 == length {
            Ok(body.into())
        } else {
            Err(S3Error::WrongLength { received: body.len(), length })
        }
    }

    pub async fn delete(&self, name: &str) -> Result<(), S3Error> {
        self.server.send(self.object(Method::Delete, name, Vec::new())).await.map(drop)
    }

    pub async fn upload(&self, name: &BackupName) -> Result<S3Upload<'_>, S3Error> {
        // Ignore errors, because a backup must also work with credentials that may not abort abandoned uploads.
        let _ = self.abort_abandoned(name).await;
        let name = name.to_string();
        let started = self.text(self.object(Method::Post, &name, vec![("uploads", String::new())])).await?;
        let id = value(&started, "UploadId").ok_or(S3Error::UploadNotStarted)?;
        Ok(S3Upload { client: self, name, id, tags: Vec::new() })
    }

    /// Removes the parts that failed backups of the same data have left. They are invisible, but use space.
    async fn abort_abandoned(&self, name: &BackupName) -> Result<(), S3Error> {
        let query =
            vec![("uploads", String::new()), ("prefix", format!("{}{}/", self.folder, name.folder()))];
        let page = self.text(S3Request::new(Method::Get, format!("/{}", self.bucket), query)).await?;
        let uploads = elements(&page, "Upload")
            .filter_map(|upload| Some((self.backup_of(upload)?, value(upload, "UploadId")?)));
        let own: Vec<_> =
            uploads.filter(|(other, _)| other.history == name.history).take(ABORTS_MAX).collect();
        for (other, id) in own {
            self.server.send(self.object(Method::Delete, &other.to_string(), vec![("uploadId", id)])).await?;
        }
        Ok(())
    }

    fn backup_of(&self, object: &str) -> Option<BackupName> {
        BackupName::parse(value(object, "Key")?.strip_prefix(&self.folder)?)
    }

    fn object(&self, method: Method, name: &str, query: Vec<(&'static str, String)>) -> S3Request {
        S3Request::new(method, format!("/{}/{}{name}", self.bucket, self.folder), query)
    }

    async fn text(&self, request: S3Request) -> Result<String, S3Error> {
        Ok(String::from_utf8_lossy(self.server.send(request).await?.body()).into_owned())
    }
}

impl S3Upload<'_> {
    pub async fn write(&mut self, part: Vec<u8>) -> Result<(), S3Error> {
        let query = vec![("partNumber", (self.tags.len() + 1).to_string()), ("uploadId", self.id.clone())];
        let request = S3Request { body: part.into(), ..self.client.object(Method::Put, &self.name, query) };
        let response = self.client.server.send(request).await?;
        let tag = response.headers().get(header::ETAG).and_then(|tag| tag.to_str().ok());
        self.tags
            .push(tag.filter(|tag| tag.len() <= VALUE_BYTES_MAX).ok_or(S3Error::PartNotConfirmed)?.into());
        Ok(())
    }

    pub async fn finish(self) -> Result<(), S3Error> {
        let parts = self.tags.iter().zip(1..);
        let parts: String = parts
            .map(|(tag, number)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"))
            .collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into();
        let request =
            S3Request { body, ..self.client.object(Method::Post, &self.name, vec![("uploadId", self.id)]) };
        self.client.server.send(request).await.map(drop)
    }
}

fn value(xml: &str, name: &str) -> Option<String> {
    elements(xml, name)
        .next()
        .filter(|text| text.len() <= VALUE_BYTES_MAX)
        .map(|text| text.replace("&amp;", "&"))
}
