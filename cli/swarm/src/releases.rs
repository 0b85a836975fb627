//! Downloads and verifies release files. The client sends them to the servers, which need no access to the internet.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use hyper::{Request, Uri, header};
use install::Version;
use install::release::{self, LIST_NAME, ReleaseList, SIGNATURE_NAME};
use model::engine_api::program::{RELEASE_FILE_BYTES_MAX, ReleaseProof};
use transport::outside_http::OutsideClient;

use crate::output::progress::ProgressMessage;

const LIST_BYTES_MAX: usize = 4 << 20;
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(10 * 60);
const REDIRECTS_MAX: usize = 5;

pub struct Releases {
    list: ReleaseList,
    proof: ReleaseProof,
    downloaded: BTreeMap<String, Bytes>,
}

impl Releases {
    pub async fn fetch() -> anyhow::Result<Self> {
        let text = |bytes: Bytes| String::from_utf8_lossy(&bytes).into_owned();
        let proof = ReleaseProof {
            version: String::new(),
            list: text(download(LIST_NAME, LIST_BYTES_MAX).await?),
            signature: text(download(SIGNATURE_NAME, LIST_BYTES_MAX).await?),
        };
        let list = ReleaseList::verify(&proof.list, &proof.signature)?;
        Ok(Self { list, proof, downloaded: BTreeMap::new() })
    }

    pub fn newest(&self) -> anyhow::Result<Version> {
        self.list.newest().context("the list of releases is empty")
    }

    /// Returns a verified file, and downloads it only once.
    pub async fn file(&mut self, version: &Version, suffix: &str) -> anyhow::Result<Bytes> {
        let name = release::file_name(version, suffix);
        if !self.downloaded.contains_key(&name) {
            // Check that the release list contains `name` before using it in a URL, because `suffix` is
            // untrusted input from a node.
            self.list.checksum(&name)?;
            let content = download(&name, RELEASE_FILE_BYTES_MAX).await?;
            self.list.check(&name, &content)?;
            self.downloaded.insert(name.clone(), content);
        }
        Ok(self.downloaded[&name].clone())
    }

    /// Returns a file together with what a node needs to verify it.
    pub async fn upload_body(&mut self, version: &Version, suffix: &str) -> anyhow::Result<Vec<u8>> {
        let proof = serde_json::to_vec(&ReleaseProof { version: version.to_string(), ..self.proof.clone() })?;
        Ok([&proof[..], b"\n", &self.file(version, suffix).await?].concat())
    }
}

async fn download(name: &str, bytes_max: usize) -> anyhow::Result<Bytes> {
    let url = format!("{}/{name}", release::download_url()?);
    let _progress = ProgressMessage::begin(&format!("downloading {name}"));
    let result = tokio::time::timeout(DOWNLOAD_TIME_MAX, get(&url, bytes_max)).await;
    result.unwrap_or_else(|_| Err(anyhow!("timed out"))).with_context(|| format!("cannot download {url}"))
}

async fn get(url: &str, bytes_max: usize) -> anyhow::Result<Bytes> {
    let mut url: Uri = url.parse()?;
    for _ in 0..=REDIRECTS_MAX {
        let client =
            OutsideClient::for_server(&url).await.ok().context("install the package ca-certificates")?;
        let request = Request::get(&url).header(header::USER_AGENT, "swarm").body(Bytes::new())?;
        let response = client.send(request, bytes_max).await?;
        let status = response.status();
        let Some(location) = response.headers().get(header::LOCATION).filter(|_| status.is_redirection())
        else {
            ensure!(status.is_success(), "the server has responded with {status}");
            return Ok(response.into_body());
        };
        let mut next = location.to_str()?.parse::<Uri>()?.into_parts();
        next.scheme = next.scheme.or_else(|| url.scheme().cloned());
        next.authority = next.authority.or_else(|| url.authority().cloned());
        url = Uri::from_parts(next)?;
    }
    bail!("too many redirects")
}
