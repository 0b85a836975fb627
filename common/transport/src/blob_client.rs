//! Sends requests about blobs to managers.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use model::object::project_blobs::{BLOB_BYTES_MAX, BlobDigest, sha256};
use model::wire::blobs::{BLOB_MESSAGE_BYTES_MAX, BLOB_REQUEST_TIME_MAX, BlobRequest, BlobResponse};
use system::frame::{expect_message, read_frame, write_frame, write_message};

use crate::TransportStream;

/// Reads and verifies a blob from the first manager that has it. Moves managers that fail to the end of the list, so that
/// they do not delay the following blobs. The error contains the reason of each manager.
pub async fn fetch_blob<M: Copy, F: Future<Output = anyhow::Result<TransportStream>>>(
    managers: &mut [M],
    open: impl Fn(M) -> F,
    digest: BlobDigest,
) -> anyhow::Result<Vec<u8>> {
    let mut reasons = BTreeSet::new();
    for _ in 0..managers.len() {
        let reason = match exchange(open(managers[0]), &BlobRequest::Read { digest }, None).await {
            Ok((_, Some(blob))) if sha256(&blob) == digest => return Ok(blob),
            Ok(_) => "a manager has sent other data".into(),
            Err(error) => format!("{error:#}"),
        };
        reasons.insert(reason);
        managers.rotate_left(1);
    }
    if reasons.is_empty() {
        bail!("no manager is available");
    }
    Err(anyhow!(Vec::from_iter(reasons).join("; ")))
}

/// Sends a `Store` request with its blob, or a `Keep` request. Returns the blobs of the request that the manager stores.
pub async fn request_blobs(
    open: impl Future<Output = anyhow::Result<TransportStream>>,
    request: &BlobRequest,
    blob: Option<&[u8]>,
) -> anyhow::Result<BTreeSet<BlobDigest>> {
    match exchange(open, request, blob).await? {
        (BlobResponse::Stored { digests }, _) => Ok(digests),
        (BlobResponse::Found | BlobResponse::Failed { .. }, _) => Err(anyhow!("unexpected response type")),
    }
}

async fn exchange(
    open: impl Future<Output = anyhow::Result<TransportStream>>,
    request: &BlobRequest,
    blob: Option<&[u8]>,
) -> anyhow::Result<(BlobResponse, Option<Vec<u8>>)> {
    let exchange = async {
        let mut stream = open.await?;
        write_message(&mut stream.send, request).await?;
        if let Some(blob) = blob {
            write_frame(&mut stream.send, blob).await?;
        }
        match expect_message(&mut stream.recv, BLOB_MESSAGE_BYTES_MAX).await? {
            BlobResponse::Failed { reason } => Err(anyhow!(reason)),
            stored @ BlobResponse::Stored { .. } => Ok((stored, None)),
            BlobResponse::Found => {
                Ok((BlobResponse::Found, read_frame(&mut stream.recv, BLOB_BYTES_MAX).await?))
            }
        }
    };
    let late = |_| Err(anyhow!("a manager did not respond within {} s", BLOB_REQUEST_TIME_MAX.as_secs()));
    tokio::time::timeout(BLOB_REQUEST_TIME_MAX, exchange).await.unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn managers_that_fail_hang_or_send_other_data_are_skipped() {
        let open = |manager: &'static str| async move {
            match manager {
                "down" => bail!("unreachable"),
                "hangs" => std::future::pending().await,
                _ => {}
            }
            let mut response = Vec::new();
            write_message(&mut response, &BlobResponse::Found).await.unwrap();
            write_frame(&mut response, manager.as_bytes()).await.unwrap();
            Ok(TransportStream { send: Box::new(tokio::io::sink()), recv: Box::new(Cursor::new(response)) })
        };
        let mut managers = ["down", "hangs", "other", "blob"];
        assert_eq!(fetch_blob(&mut managers, open, sha256(b"blob")).await.unwrap(), b"blob");
        assert_eq!(managers[0], "blob");
        let reasons = fetch_blob(&mut managers, open, sha256(b"lost")).await.unwrap_err().to_string();
        assert_eq!(reasons.split("; ").count(), 3, "{reasons}");
    }
}
