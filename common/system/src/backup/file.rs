//! Reads and writes the encrypted pieces of a backup as a stream, so that only one piece is in memory at a time.
//!
//! ```text
//! header, then pieces: last u8, length u32, encrypted bytes
//! ```
//!
//! The first piece contains the description of the backup (`BackupMeta`), the others contain the cluster state. Each
//! piece is encrypted with AES-256-GCM and the file's own key. The nonce consists of the number of the piece and a flag
//! for the last piece. A modified, reordered, missing, truncated or foreign piece is therefore always detected.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use model::wire::codec::{self, DecodeError};
use zeroize::Zeroizing;

use super::header::{BackupHeader, FORMAT, HEADER_BYTES};
use super::key::BackupKey;
use super::meta::BackupMeta;

/// Amount of cluster data in one encrypted piece of a backup.
const BACKUP_PIECE_BYTES: usize = 256 << 10;

/// Length of the AES-GCM authentication tag at the end of each piece.
const TAG_BYTES: usize = 16;
/// Length of the unencrypted start of each piece: flag for the last piece, and length.
const HEAD_BYTES: usize = 5;

/// Why a backup could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("the file is not a cluster backup")]
    NotABackup,
    #[error("unsupported backup format {found}: this version of swarm reads format {FORMAT}")]
    Format { found: u8 },
    #[error("the backup is damaged: invalid header")]
    InvalidHeader,
    #[error("cannot decrypt the backup: the key or passphrase is wrong, or the start of the file is damaged")]
    WrongKey,
    #[error("the backup is damaged: piece {number} is modified or in the wrong place")]
    Damaged { number: u64 },
    #[error("the backup is incomplete: it ends in piece {number}")]
    Truncated { number: u64 },
    #[error("the backup is damaged: unexpected data after its end")]
    Trailing,
    #[error("cannot read the description of the backup")]
    Meta(#[source] DecodeError),
    #[error("cannot read the backup")]
    Io(#[source] io::Error),
}

/// Writer that receives the cluster state, and writes it encrypted to `out`.
pub struct BackupWriter<W> {
    out: W,
    key: LessSafeKey,
    number: u64,
    pending: Zeroizing<Vec<u8>>,
}

impl<W: Write> BackupWriter<W> {
    pub fn new(mut out: W, header: BackupHeader, key: &BackupKey, meta: &BackupMeta) -> io::Result<Self> {
        let header = header.to_bytes();
        out.write_all(&header)?;
        let mut writer = Self { out, key: file_cipher(key, &header), number: 0, pending: empty_piece() };
        writer.put(&codec::encode(meta), false)?;
        Ok(writer)
    }

    /// Writes the last piece. Returns the output to which the backup was written.
    pub fn finish(mut self) -> io::Result<W> {
        let last = std::mem::take(&mut self.pending);
        self.put(&last, true)?;
        self.out.flush()?;
        Ok(self.out)
    }

    /// Encrypts and writes one piece. `last` marks the end of the backup.
    fn put(&mut self, plain: &[u8], last: bool) -> io::Result<()> {
        let mut sealed = Zeroizing::new(plain.to_vec());
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(self.number, last), Aad::empty(), sealed.as_mut_slice())
            .map_err(|_| io::Error::other("cannot encrypt a piece of the backup"))?;
        let length = u32::try_from(sealed.len() + TAG_BYTES).map_err(io::Error::other)?;
        self.number += 1;
        self.out.write_all(&[last.into()])?;
        self.out.write_all(&length.to_be_bytes())?;
        self.out.write_all(&sealed)?;
        self.out.write_all(tag.as_ref())
    }
}

impl<W: Write> Write for BackupWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == BACKUP_PIECE_BYTES {
            let full = std::mem::replace(&mut self.pending, empty_piece());
            self.put(&full, false)?;
        }
        let taken = bytes.len().min(BACKUP_PIECE_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(()) // full pieces are written by `write`, the last piece by `finish`
    }
}

/// A backup whose header was read, but whose content is still encrypted.
pub struct EncryptedBackup<R> {
    input: R,
    header: BackupHeader,
}

impl<R: Read> EncryptedBackup<R> {
    /// Reads the header of a backup.
    pub fn read(mut input: R) -> Result<Self, BackupError> {
        let mut bytes = [0; HEADER_BYTES];
        let mut filled = 0;
        while filled < HEADER_BYTES {
            match input.read(&mut bytes[filled..]) {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(BackupError::Io(error)),
            }
        }
        match BackupHeader::from_bytes(&bytes) {
            Ok(_) | Err(BackupError::InvalidHeader) if filled < HEADER_BYTES => {
                Err(BackupError::Truncated { number: 0 })
            }
            header => Ok(Self { input, header: header? }),
        }
    }

    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Decrypts the description of the backup. The returned reader provides the description (`meta`) and the cluster
    /// state.
    pub fn open(self, key: &BackupKey) -> Result<BackupReader<R>, BackupError> {
        let mut reader = BackupReader {
            input: self.input,
            key: file_cipher(key, &self.header.to_bytes()),
            number: 0,
            ended: false,
            meta: BackupMeta::default(),
            current: Zeroizing::default(),
            taken: 0,
        };
        let first = match reader.next_piece() {
            Err(BackupError::Damaged { number: 0 }) => return Err(BackupError::WrongKey),
            Ok(None) => return Err(BackupError::Truncated { number: 0 }),
            first => first?.unwrap_or_default(),
        };
        reader.meta = codec::decode(&first).map_err(BackupError::Meta)?;
        Ok(reader)
    }
}

/// Decrypts a backup. Its `Read` implementation returns the cluster state. The `io::Error` of a damaged backup contains
/// a `BackupError`.
pub struct BackupReader<R> {
    input: R,
    key: LessSafeKey,
    number: u64,
    ended: bool,
    meta: BackupMeta,
    current: Zeroizing<Vec<u8>>,
    taken: usize,
}

impl<R: Read> BackupReader<R> {
    pub fn meta(&self) -> &BackupMeta {
        &self.meta
    }

    /// Reads the whole cluster state to verify that the backup is complete and unmodified. Returns the size of the
    /// cluster state in bytes.
    pub fn check(mut self) -> Result<u64, BackupError> {
        let mut bytes = 0;
        while let Some(piece) = self.next_piece()? {
            bytes += piece.len() as u64;
        }
        Ok(bytes)
    }

    /// Reads and decrypts the next piece. Returns `None` after the last piece.
    fn next_piece(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>, BackupError> {
        if self.ended {
            return Ok(None);
        }
        let number = self.number;
        let cut = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => BackupError::Truncated { number },
            _ => BackupError::Io(error),
        };
        let mut head = [0; HEAD_BYTES];
        self.input.read_exact(&mut head).map_err(cut)?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if !(TAG_BYTES..=BACKUP_PIECE_BYTES + TAG_BYTES).contains(&length) || head[0] > 1 {
            return Err(BackupError::Damaged { number });
        }
        let mut sealed = Zeroizing::new(vec![0; length]);
        self.input.read_exact(&mut sealed).map_err(cut)?;
        let last = head[0] == 1;
        let opened = self
            .key
            .open_in_place(nonce(number, last), Aad::empty(), &mut sealed)
            .map_err(|_| BackupError::Damaged { number })?
            .len();
        sealed.truncate(opened);
        self.number += 1;
        self.ended = last;
        if last && self.input.read(&mut [0]).map_err(BackupError::Io)? > 0 {
            return Err(BackupError::Trailing);
        }
        Ok(Some(sealed))
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.current.len() {
            match self.next_piece().map_err(io::Error::other)? {
                Some(piece) => (self.current, self.taken) = (piece, 0),
                None => return Ok(0),
            }
        }
        let length = out.len().min(self.current.len() - self.taken);
        out[..length].copy_from_slice(&self.current[self.taken..self.taken + length]);
        self.taken += length;
        Ok(length)
    }
}

/// Returns an empty buffer for the plaintext of one piece.
fn empty_piece() -> Zeroizing<Vec<u8>> {
    // The buffer has its full capacity from the start. If it grew, the old allocation would keep a copy of the
    // plaintext.
    Zeroizing::new(Vec::with_capacity(BACKUP_PIECE_BYTES))
}

/// Returns the cipher for the file with this header.
fn file_cipher(key: &BackupKey, header: &[u8]) -> LessSafeKey {
    let bytes = key.file_key(header);
    let key = UnboundKey::new(&AES_256_GCM, bytes.as_slice()).expect("AES-256 takes 32 bytes");
    LessSafeKey::new(key)
}

/// Returns the nonce of a piece. Nonces are unique, because each file has its own key and each piece its own number.
fn nonce(number: u64, last: bool) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    bytes[NONCE_LEN - 1] = last.into();
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::super::header::KeySource;
    use super::*;
    use model::object::ClusterId;
    use model::random::{SeededRandom, SystemRandom};
    use proptest::prelude::*;

    fn key() -> BackupKey {
        BackupKey::generate(&mut SeededRandom::new(3, "backup"))
    }

    fn meta() -> BackupMeta {
        BackupMeta { cluster: ClusterId(7), term: 3, program: "0.1.0".into(), ..BackupMeta::default() }
    }

    fn backup(state: &[u8]) -> Vec<u8> {
        let header = BackupHeader::new(KeySource::Generated, &mut SystemRandom);
        let mut writer = BackupWriter::new(Vec::new(), header, &key(), &meta()).unwrap();
        writer.write_all(state).unwrap();
        writer.finish().unwrap()
    }

    fn opened(bytes: &[u8]) -> Result<Vec<u8>, BackupError> {
        let mut reader = EncryptedBackup::read(bytes)?.open(&key())?;
        assert_eq!(*reader.meta(), meta());
        let mut state = Vec::new();
        reader.read_to_end(&mut state).map_err(|error| match error.downcast::<BackupError>() {
            Ok(error) => error,
            Err(error) => BackupError::Io(error),
        })?;
        Ok(state)
    }

    #[test]
    fn written_state_is_read_back() {
        for length in [0, 1, BACKUP_PIECE_BYTES, BACKUP_PIECE_BYTES + 1, 3 * BACKUP_PIECE_BYTES] {
            let state: Vec<u8> = (0..length).map(|number| number as u8).collect();
            let bytes = backup(&state);
            assert!(opened(&bytes).unwrap() == state, "{length}");
            let checked = EncryptedBackup::read(&bytes[..]).unwrap().open(&key()).unwrap().check().unwrap();
            assert_eq!(checked, length as u64);
        }
        let state = b"a secret of more than eight bytes";
        assert!(!backup(state).windows(8).any(|window| state.windows(8).any(|secret| secret == window)));
    }

    #[test]
    fn truncated_and_modified_backups_are_rejected() {
        let bytes = backup(&vec![5; BACKUP_PIECE_BYTES + 100]);
        // Positions at which the backup is modified or truncated. Testing all positions would take too long. The middle
        // of the file is repetitive, so a sample is sufficient.
        let places = (0..400).chain((400..bytes.len()).step_by(4001)).chain(bytes.len() - 150..bytes.len());
        for at in places {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(opened(&changed).is_err(), "byte {at}");
            let cut = opened(&bytes[..at]).unwrap_err();
            let named = matches!(
                cut,
                BackupError::Truncated { .. } | BackupError::NotABackup | BackupError::Format { .. }
            );
            assert!(named, "cut at {at}: {cut}");
        }
        assert!(matches!(opened(&[&bytes[..], b"x"].concat()), Err(BackupError::Trailing)));
    }

    #[test]
    fn reordered_missing_and_foreign_pieces_are_rejected() {
        let (first, second) =
            (backup(&vec![5; 3 * BACKUP_PIECE_BYTES]), backup(&vec![5; 3 * BACKUP_PIECE_BYTES]));
        let start = HEADER_BYTES + HEAD_BYTES + codec::encode(&meta()).len() + TAG_BYTES;
        let piece = HEAD_BYTES + BACKUP_PIECE_BYTES + TAG_BYTES;
        assert_eq!(first[start + 1..start + 5], ((BACKUP_PIECE_BYTES + TAG_BYTES) as u32).to_be_bytes());
        let mut swapped = first.clone();
        swapped[start..start + 2 * piece].rotate_left(piece);
        assert!(matches!(opened(&swapped), Err(BackupError::Damaged { number: 1 })));
        let left_out = [&first[..start], &first[start + piece..]].concat();
        assert!(matches!(opened(&left_out), Err(BackupError::Damaged { number: 1 })));
        let foreign = [&first[..start], &second[start..start + piece], &first[start + piece..]].concat();
        assert!(matches!(opened(&foreign), Err(BackupError::Damaged { number: 1 })));
    }

    #[test]
    fn wrong_key_and_foreign_file_have_separate_errors() {
        let bytes = backup(b"state");
        let other = BackupKey::generate(&mut SystemRandom);
        let error = EncryptedBackup::read(&bytes[..]).unwrap().open(&other).err().unwrap();
        assert!(matches!(error, BackupError::WrongKey), "{error}");
        assert!(matches!(EncryptedBackup::read(&b"PK\x03\x04"[..]).err(), Some(BackupError::NotABackup)));
        assert!(matches!(EncryptedBackup::read(&b""[..]).err(), Some(BackupError::NotABackup)));
        let mut newer = bytes.clone();
        newer[8] = 9;
        assert!(matches!(EncryptedBackup::read(&newer[..]).err(), Some(BackupError::Format { found: 9 })));
    }

    #[test]
    fn rounds_in_header_are_limited() {
        let header = |rounds| {
            let source = KeySource::Passphrase { salt: [3; 16], rounds: NonZeroU32::new(rounds).unwrap() };
            BackupHeader::new(source, &mut SystemRandom)
        };
        let good = header(model::limits::BACKUP_ROUNDS);
        assert_eq!(BackupHeader::from_bytes(&good.to_bytes()).unwrap(), good);
        for rounds in [1, u32::MAX] {
            assert!(matches!(
                BackupHeader::from_bytes(&header(rounds).to_bytes()),
                Err(BackupError::InvalidHeader)
            ));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let header = BackupHeader::new(KeySource::Generated, &mut SystemRandom).to_bytes();
            let _ = EncryptedBackup::read(&bytes[..]);
            let all = [&header[..], &bytes].concat();
            prop_assert!(EncryptedBackup::read(&all[..]).unwrap().open(&key()).is_err());
        }
    }
}
