//! Transfers messages together with open files over a Unix socket.
//!
//! A message consists of its length (four bytes), the number of its files (one byte) and its content.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use model::wire::codec;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::net::UnixStream;

use super::orders::MESSAGE_BYTES_MAX;

/// Maximum number of files of one message.
const FILES_MAX: usize = 2;
const HEADER_BYTES: usize = 5;

pub struct FileChannel {
    socket: UnixStream,
    /// Files that have arrived with the current message.
    files: VecDeque<OwnedFd>,
}

impl FileChannel {
    pub fn new(socket: UnixStream) -> Self {
        Self { socket, files: VecDeque::new() }
    }

    pub async fn send(&self, message: &impl Serialize, files: &[OwnedFd]) -> io::Result<()> {
        let body = codec::encode(message);
        let bytes = [&(body.len() as u32).to_be_bytes()[..], &[files.len() as u8], &body].concat();
        let files: Vec<BorrowedFd<'_>> = files.iter().map(AsFd::as_fd).collect();
        let mut sent = 0;
        while sent < bytes.len() {
            let send = || {
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_MAX))];
                let mut extra = SendAncillaryBuffer::new(&mut space);
                if sent == 0 && !files.is_empty() && !extra.push(SendAncillaryMessage::ScmRights(&files)) {
                    return Err(io::Error::other("too many files for one message"));
                }
                Ok(sendmsg(&self.socket, &[IoSlice::new(&bytes[sent..])], &mut extra, SendFlags::NOSIGNAL)?)
            };
            sent += self.socket.async_io(Interest::WRITABLE, send).await?;
        }
        Ok(())
    }

    /// Returns the next message and its files. The message is `None` if it is unknown to this version.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<(Option<T>, Vec<OwnedFd>)> {
        let mut header = [0; HEADER_BYTES];
        self.read_exact(&mut header).await?;
        let [length @ .., files] = header;
        let length = u32::from_be_bytes(length) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(io::Error::other("the message is too large"));
        }
        let mut body = vec![0; length];
        self.read_exact(&mut body).await?;
        if self.files.len() != usize::from(files) {
            return Err(io::Error::other("the files of a message are missing"));
        }
        Ok((codec::decode(&body).ok(), self.files.drain(..).collect()))
    }

    async fn read_exact(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < bytes.len() && self.files.len() <= FILES_MAX {
            let receive = || {
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_MAX))];
                let mut extra = RecvAncillaryBuffer::new(&mut space);
                let mut rest = [IoSliceMut::new(&mut bytes[filled..])];
                let received = recvmsg(&self.socket, &mut rest, &mut extra, RecvFlags::CMSG_CLOEXEC)?;
                for message in extra.drain() {
                    if let RecvAncillaryMessage::ScmRights(files) = message {
                        self.files.extend(files);
                    }
                }
                Ok(received.bytes)
            };
            match self.socket.async_io(Interest::READABLE, receive).await? {
                0 => break,
                count => filled += count,
            }
        }
        if filled < bytes.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn files_arrive_with_their_own_message() {
        let (near, far) = UnixStream::pair().unwrap();
        let (near, mut far) = (FileChannel::new(near), FileChannel::new(far));
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"content").unwrap();
        drop(writer);
        let large = "x".repeat(1 << 20);
        let sending = async {
            near.send(&large, &[]).await.unwrap();
            near.send(&7, &[reader.into()]).await.unwrap();
            drop(near);
        };
        let receiving = async {
            let (first, files) = far.receive::<String>().await.unwrap();
            assert!(first.as_ref() == Some(&large) && files.is_empty());
            let (unknown, mut files) = far.receive::<String>().await.unwrap();
            assert_eq!(unknown, None);
            assert_eq!(io::read_to_string(std::fs::File::from(files.remove(0))).unwrap(), "content");
            assert!(far.receive::<String>().await.is_err());
        };
        tokio::join!(sending, receiving);
    }
}
