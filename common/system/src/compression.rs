//! Compresses data of the cluster with zstd.
//!
//! Never compress a secret together with text that another user can choose. The size of the result would show whether
//! this user has guessed a part of the secret, also after encryption.

use std::io::{self, Read, Write};

/// The fastest level. Higher ones gain little, because random IDs are most of the result.
const LEVEL: i32 = 1;
/// First bytes of all compressed data.
const MAGIC: [u8; 4] = zstd::zstd_safe::MAGICNUMBER.to_le_bytes();
/// Base-2 logarithm of the largest window, in bytes, that a reader accepts. `LEVEL` needs at least 19.
const WINDOW_LOG_MAX: u32 = 23;

pub fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut compressed =
        zstd::bulk::compress(bytes, LEVEL).expect("the level is valid, and the result has room");
    compressed.shrink_to_fit();
    compressed
}

pub fn is_compressed(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Reverses `compress`. Returns an error if the data is damaged, or if the result would be larger than `bytes_max`.
pub fn decompress(bytes: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let size = zstd::zstd_safe::get_frame_content_size(bytes).ok().flatten();
    let size = size.and_then(|size| usize::try_from(size).ok()).filter(|size| *size <= bytes_max);
    let size = size.ok_or_else(|| io::Error::other("compressed data has an invalid size"))?;
    zstd::bulk::decompress(bytes, size)
}

/// Compresses everything that `write` writes, and passes the result to `stream`.
pub fn write_compressed(
    stream: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(stream, LEVEL)?;
    write(&mut encoder)?;
    encoder.finish().map(drop)
}

/// Reverses `write_compressed`, up to the end of `stream`.
pub fn decompressing(stream: &mut dyn Read) -> io::Result<impl Read> {
    let mut decoder = zstd::Decoder::new(stream)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    Ok(io::BufReader::new(decoder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_of_the_result_is_limited() {
        let compressed = compress(&[7; 10_000]);
        assert!(is_compressed(&compressed) && compressed.len() < 100);
        assert_eq!(decompress(&compressed, 10_000).unwrap(), [7; 10_000]);
        assert!(decompress(&compressed, 9_999).is_err());
        assert!(
            decompress(&compressed.repeat(2), 1 << 20).is_err(),
            "a second frame exceeds the stated size"
        );
    }

    #[test]
    fn truncated_data_is_an_error() {
        let mut stream = Vec::new();
        write_compressed(&mut stream, |plain| plain.write_all(&[7; 10_000])).unwrap();
        let read = |mut bytes: &[u8]| decompressing(&mut bytes)?.read_to_end(&mut Vec::new());
        assert_eq!(read(&stream).unwrap(), 10_000);
        assert!((1..stream.len()).all(|end| read(&stream[..end]).is_err()));
        let compressed = compress(&[7; 10_000]);
        assert!((0..compressed.len()).all(|end| decompress(&compressed[..end], 10_000).is_err()));
    }
}
