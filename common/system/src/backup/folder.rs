//! Lists the backups in the folder of a target.

use std::fs;
use std::io;
use std::path::Path;

use model::object::backup_name::BackupName;
use model::wire::backups::BACKUPS_LISTED_MAX;

/// Returns the names and sizes of the backups with this prefix. Blocks.
pub fn list(top: &Path, prefix: &str) -> io::Result<Vec<(String, u64)>> {
    let mut backups = Vec::new();
    for folder in fs::read_dir(top)? {
        let folder = folder?;
        let start = format!("{}/", folder.file_name().display());
        if !start.starts_with(prefix) || start == "lost+found/" || !folder.file_type()?.is_dir() {
            continue;
        }
        for file in fs::read_dir(folder.path())? {
            let file = file?;
            let name = format!("{start}{}", file.file_name().display());
            match file.metadata() {
                Ok(found) if found.is_file() && BackupName::parse(&name).is_some() => {
                    backups.push((name, found.len()))
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
            if backups.len() > BACKUPS_LISTED_MAX {
                return Err(io::Error::other("the folder contains too many backups"));
            }
        }
    }
    Ok(backups)
}
