//! Backups: the cluster state in one file, encrypted with a key that only the user has.
//!
//! - `key`: the encryption key, which is generated or derived from a passphrase. `header`: the unencrypted start of the
//!   file.
//! - `file`: reads and writes the encrypted pieces as a stream. `meta`: describes the content of the backup.
//! - `age_key`: the keys and the encryption of backups of volumes, which nodes write without a secret.
//! - `volume_file`: the file of such a backup. `tar_writer`, `tar_reader`: the archive in a backup of files.
//! - `image_file`: an image that belongs to a backup of the cluster. `folder`: lists the backups in a folder.
//!
//! Backups of the cluster state do not use age: with a passphrase, it needs about 270 MiB of memory.
//!
//! Not here: the format of the cluster state (`store::format` of the manager), and creating and restoring a backup.

pub mod age_key;
mod file;
pub mod folder;
mod header;
pub mod image_file;
mod key;
mod meta;
pub mod tar_reader;
pub mod tar_writer;
pub mod volume_file;

pub use file::{BackupError, BackupReader, BackupWriter, EncryptedBackup};
pub use header::{BackupHeader, KeySource};
pub use key::{BackupKey, InvalidBackupKey};
pub use meta::{BackupCounts, BackupMeta};
