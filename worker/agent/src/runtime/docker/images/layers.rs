//! Computes the names under which the layers of an image are stored in its archive.
//!
//! Pure. A layer is identified by its *chain ID*: a digest of its content and of all layers below it. The engine can
//! reuse an existing layer only if all layers below this layer are the same, too.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use model::object::image::{ImageDigest, format_digest};

/// Configuration of a container without any settings, as engines before Docker 25 encode it. The names of layers in
/// their archives are digests that include this text.
const EMPTY_CONFIG: &str = concat!(
    r#"{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":false,"AttachStderr":false,"#,
    r#""Tty":false,"OpenStdin":false,"StdinOnce":false,"Env":null,"Cmd":null,"Image":"","Volumes":null,"#,
    r#""WorkingDir":"","Entrypoint":null,"OnBuild":null,"Labels":null}"#
);

/// Names of the files and folders that contain layers in an image archive (`docker save`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayerNames {
    /// Files in `blobs/sha256`, in archives of Docker 25 and later.
    pub blobs: BTreeSet<ImageDigest>,
    /// Folders with a file `layer.tar`, in archives of Docker versions before 25.
    pub folders: BTreeSet<ImageDigest>,
}

impl LayerNames {
    /// Returns the names of the layers that the receiver does not need. `layers` are the digests of the content of each
    /// layer (its *diff ID*), and `known` are the chain IDs of the receiver's layers.
    ///
    /// The result never contains the folder of the topmost layer, because its name depends on the whole configuration
    /// of the image.
    pub fn of_known_layers(layers: &[ImageDigest], known: &[ImageDigest]) -> Self {
        let chain = chain_ids(layers);
        let is_known: Vec<bool> = chain.iter().map(|id| known.contains(id)).collect();
        // If an image contains the same layer several times, its archive contains this layer only once. The receiver
        // needs the layer unless it has the layer at all of these positions.
        let needed: BTreeSet<&ImageDigest> = layers
            .iter()
            .zip(&is_known)
            .filter(|(_, is_known)| !**is_known)
            .map(|(layer, _)| layer)
            .collect();
        let mut names = Self::default();
        for (layer, folder) in layers.iter().zip(folder_names(&chain)) {
            if !needed.contains(layer) {
                names.blobs.insert(*layer);
                names.folders.extend(folder);
            }
        }
        names
    }
}

/// Returns the chain ID of each layer: a digest of the layer and of all layers below it.
pub fn chain_ids(layers: &[ImageDigest]) -> Vec<ImageDigest> {
    let mut below: Option<ImageDigest> = None;
    let chain = layers.iter().map(|layer| {
        let id = match below {
            None => *layer,
            Some(below) => sha256(&format!("{} {}", format_digest(&below), format_digest(layer))),
        };
        below = Some(id);
        id
    });
    chain.collect()
}

/// Returns the name of each layer's folder in the archives of Docker versions before 25. The name for the topmost layer
/// is `None`, because it depends on the whole configuration of the image.
fn folder_names(chain: &[ImageDigest]) -> Vec<Option<ImageDigest>> {
    let mut parent = String::new();
    let mut names = Vec::new();
    for id in chain {
        let name = sha256(&format!(
            r#"{{"container_config":{EMPTY_CONFIG},"created":"1970-01-01T00:00:00Z","layer_id":"{}"{parent}}}"#,
            format_digest(id)
        ));
        parent = format!(r#","parent":"{}""#, format_digest(&name));
        names.push(Some(name));
    }
    if let Some(top) = names.last_mut() {
        *top = None;
    }
    names
}

fn sha256(text: &str) -> ImageDigest {
    let digest = digest(&SHA256, text.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 returns 32 bytes")
}

#[cfg(test)]
mod tests {
    use model::object::image::parse_hex;

    use super::*;

    /// Diff IDs of the layers of an image that was saved with Docker 20.10.
    const LAYERS: [&str; 3] = [
        "c520a09995908a26202997afcc57666933b8f599cd06df968576f973bb4e810d",
        "b472beeb347839f5d8ce714acb0de5b7e07aa7a494ea33afeafaca19570391a0",
        "00235c413403af70f5580eea656f6e926ad00396142e286e20d7d23f7cb45f2f",
    ];
    /// Folders of the first two layers of `LAYERS` in the archive of their image.
    const FOLDERS: [&str; 2] = [
        "35702b454819de3ddd83cd4200804c49021520606551771520d563c42fac380a",
        "86f21a10391654f22bee9e8ac508c86d3672ec8e0e3cfe7ca3c2ca728908dd81",
    ];

    #[test]
    fn known_layers_are_found_under_their_names_in_real_archives() {
        let layers = LAYERS.map(|layer| parse_hex(layer).unwrap());
        let folders = FOLDERS.map(|folder| parse_hex(folder).unwrap());
        let chain = chain_ids(&layers);
        #[rustfmt::skip]
        let cases = [ // known chain IDs, dropped blobs, dropped folders
            (&chain[..0], &layers[..0], &folders[..0]),
            (&chain[..1], &layers[..1], &folders[..1]),
            (&chain[..2], &layers[..2], &folders[..2]),
            (&chain[..3], &layers[..3], &folders[..2]),
            (&layers[1..], &layers[..0], &folders[..0]), // the receiver has the layers, but on top of other layers
        ];
        for (known, blobs, folders) in cases {
            let expected = LayerNames {
                blobs: blobs.iter().copied().collect(),
                folders: folders.iter().copied().collect(),
            };
            assert_eq!(LayerNames::of_known_layers(&layers, known), expected, "{} layers", known.len());
        }
    }

    #[test]
    fn repeated_layer_is_sent_unless_both_are_known() {
        let layers = [[1; 32], [2; 32], [1; 32]];
        let chain = chain_ids(&layers);
        let names = |known: &[ImageDigest]| LayerNames::of_known_layers(&layers, known).blobs;
        assert_eq!(names(&chain[..2]), [[2; 32]].into());
        assert_eq!(names(&chain), [[1; 32], [2; 32]].into());
    }
}
