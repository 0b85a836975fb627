//! Loads an image that an operator has built in another engine.
//!
//! The archive passes the same checks as an archive of another node. The image therefore gets no name, and its ID follows
//! from its content, so that it cannot replace the image of another stack.

use model::object::image::{ImageContent, ImageDigest, format_digest};
use tokio::io::AsyncRead;

use super::check::ArchiveCheck;
use super::known::known_layers;
use super::layers::chain_ids;
use super::load::load_archive;
use super::request::FetchError;
use super::{ImageExchange, ImagePurpose};

impl ImageExchange {
    /// Returns the number of an image's lowest layers that an upload can omit.
    pub async fn count_known_layers(&self, layers: &[ImageDigest]) -> usize {
        let known = known_layers(&self.engine, "").await.unwrap_or_default();
        chain_ids(layers).iter().take_while(|layer| known.contains(layer)).count()
    }

    /// Loads the image, and returns its ID. The cleanup removes it again unless a stack deploys it.
    pub async fn load_upload(
        &self,
        content: &ImageContent,
        archive: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<String, FetchError> {
        let is_new = self.find(&format_digest(&content.config), &[]).await?.is_none();
        let id = load_archive(
            &self.engine,
            archive,
            0,
            content,
            ArchiveCheck::of_upload(content),
            "the client",
            &|_| {},
        )
        .await?;
        self.records.add(&id, is_new, &[&id], ImagePurpose::LaterDeployment);
        Ok(id)
    }
}
