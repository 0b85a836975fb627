//! The messages between the daemon and a helper. Both run the same program, so the format needs no compatibility.

use std::collections::BTreeSet;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use model::wire::codec;
use model::wire::volumes::{BaseRecord, VolumeRecord};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::folder::compare::VerifiedFiles;
use crate::folder::pack::PackPass;
use crate::folder::survey::FolderSurvey;

/// Maximum size of a message. A larger one ends the helper.
const HELPER_MESSAGE_BYTES_MAX: usize = 64 << 20;

#[derive(Serialize, Deserialize)]
pub enum HelperRequest {
    /// Deletes the content of the folder.
    Empty,
    Survey,
    /// The helper responds with any number of `Archived`, and then with `Done` or `Failed`.
    Archive {
        name: String,
    },
    Compare {
        #[serde(with = "serde_bytes")]
        archive: Vec<u8>,
        mount_points: BTreeSet<String>,
        verified: VerifiedFiles,
    },
    Base {
        records_max: u64,
        records: Vec<BaseRecord>,
    },
    /// The helper responds with any number of `Step` and `Record`, and then with `Done` or `Failed`.
    Pass {
        pass: PackPass,
        is_for_backup: bool,
    },
}

#[derive(Serialize, Deserialize)]
pub enum HelperResponse {
    Done,
    Failed {
        reason: String,
    },
    Survey(FolderSurvey),
    Compared {
        changed: Vec<String>,
        verified: VerifiedFiles,
    },
    /// The pass makes progress, although nothing may have changed.
    Step,
    Record(VolumeRecord),
    /// The next part of a tar archive.
    Archived(#[serde(with = "serde_bytes")] Vec<u8>),
}

pub struct HelperChannel {
    input: BufReader<UnixStream>,
    output: BufWriter<UnixStream>,
}

impl HelperChannel {
    pub fn new(socket: UnixStream) -> io::Result<Self> {
        Ok(Self { input: BufReader::new(socket.try_clone()?), output: BufWriter::new(socket) })
    }

    pub fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let bytes = codec::encode(message);
        self.output.write_all(&bytes.len().to_ne_bytes())?;
        self.output.write_all(&bytes)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }

    pub fn close(&self) {
        let _ = self.input.get_ref().shutdown(Shutdown::Both); // the other side may have closed it
    }

    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut length = [0; size_of::<usize>()];
        self.input.read_exact(&mut length)?;
        let length = Some(usize::from_ne_bytes(length)).filter(|length| *length <= HELPER_MESSAGE_BYTES_MAX);
        let mut bytes = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        self.input.read_exact(&mut bytes)?;
        codec::decode(&bytes).map_err(io::Error::other)
    }
}
