//! The signed list of all release files, and the settings of the build that say where it is and who may sign it.
//!
//! The list has the format of `sha256sum`. Each name contains the version and the platform, so the signature also prevents
//! that an old file is presented as a new one.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use minisign_verify::{PublicKey, Signature};
use model::identity::token::to_hex;
use semver::Version;

pub const LIST_NAME: &str = "SHA256SUMS";
pub const SIGNATURE_NAME: &str = "SHA256SUMS.minisig";

/// A list whose signature is valid.
#[derive(Debug)]
pub struct ReleaseList {
    checksums: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    #[error(
        "this program was built without the address and the keys of releases. Build the program for each machine, and \
         install it there with `sudo ./swarm machine install`"
    )]
    NotConfigured,
    #[error("the list of releases has no valid signature from a key that this program trusts")]
    Signature,
    #[error("the list of releases does not contain {0}")]
    NotListed(String),
    #[error("{0} differs from its signed checksum")]
    Checksum(String),
}

/// Returns the address of the folder with all release files. Users can select a mirror, because all files are verified.
pub fn download_url() -> Result<String, ReleaseError> {
    let mirror = std::env::var("SWARM_DOWNLOAD_URL").ok().filter(|url| !url.is_empty());
    let url = mirror.as_deref().or(option_env!("SWARM_DOWNLOAD_URL")).ok_or(ReleaseError::NotConfigured)?;
    Ok(url.trim_end_matches('/').into())
}

/// Returns the name of a release file, such as `swarm-1.2.0-linux-amd64.deb`.
pub fn file_name(version: &Version, suffix: &str) -> String {
    format!("swarm-{version}-{suffix}")
}

impl ReleaseList {
    pub fn verify(list: &str, signature: &str) -> Result<Self, ReleaseError> {
        let of_test =
            if cfg!(debug_assertions) { std::env::var("SWARM_TEST_PUBLIC_KEYS").ok() } else { None };
        let keys = of_test.as_deref().or(option_env!("SWARM_PUBLIC_KEYS"));
        Self::verify_with(keys.ok_or(ReleaseError::NotConfigured)?, list, signature)
    }

    fn verify_with(keys: &str, list: &str, signature: &str) -> Result<Self, ReleaseError> {
        let signature = Signature::decode(signature).map_err(|_| ReleaseError::Signature)?;
        let mut keys = keys.split_whitespace().filter_map(|key| PublicKey::from_base64(key).ok());
        if !keys.any(|key| key.verify(list.as_bytes(), &signature, false).is_ok()) {
            return Err(ReleaseError::Signature);
        }
        let entries = list.lines().filter_map(|line| line.split_once("  "));
        Ok(Self { checksums: entries.map(|(checksum, name)| (name.into(), checksum.into())).collect() })
    }

    /// Returns the highest version that is not a pre-release.
    pub fn newest(&self) -> Option<Version> {
        let version = |name: &String| name.strip_prefix("swarm-")?.split_once("-linux-")?.0.parse().ok();
        self.checksums.keys().filter_map(version).filter(|version: &Version| version.pre.is_empty()).max()
    }

    pub fn checksum(&self, name: &str) -> Result<&str, ReleaseError> {
        self.checksums.get(name).map(String::as_str).ok_or_else(|| ReleaseError::NotListed(name.into()))
    }

    pub fn check(&self, name: &str, content: &[u8]) -> Result<(), ReleaseError> {
        let is_same = self.checksum(name)? == to_hex(digest(&SHA256, content).as_ref());
        if is_same { Ok(()) } else { Err(ReleaseError::Checksum(name.into())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The program minisign has created the signature. Each file of the list contains its own version.
    const LIST: &str = include_str!("../../../tests/samples/release/SHA256SUMS");
    const SIGNATURE: &str = include_str!("../../../tests/samples/release/SHA256SUMS.minisig");
    const KEY: &str = "RWSMbMZoNnW0HswnKojBW9Dp3ejNdK4gu6TlIOJwAg7v8jxFv6t7fSjg";
    const OTHER_KEY: &str = "RWQTQiT4S95m6Y8QDK69mOKGcwuPmJjwj1Jc6sjIuYRLDZUWqTUhWZPc";

    #[test]
    fn list_needs_the_signature_of_a_trusted_key() {
        let both = format!("{OTHER_KEY} {KEY}");
        let changed = LIST.replace("0.9.0", "3.0.0");
        #[rustfmt::skip]
        let cases = [ // keys, list, signature, accepted
            (KEY,       LIST,     SIGNATURE,        true),
            (&both,     LIST,     SIGNATURE,        true),
            (OTHER_KEY, LIST,     SIGNATURE,        false),
            ("",        LIST,     SIGNATURE,        false),
            (KEY,       &changed, SIGNATURE,        false),
            (KEY,       LIST,     &SIGNATURE[..90], false),
            (KEY,       LIST,     "",               false),
        ];
        for (keys, list, signature, accepted) in cases {
            let result = ReleaseList::verify_with(keys, list, signature);
            assert_eq!(result.is_ok(), accepted, "{keys}\n{list}\n{signature}");
        }
    }

    #[test]
    fn old_file_is_rejected_under_a_new_name() {
        let list = ReleaseList::verify_with(KEY, LIST, SIGNATURE).unwrap();
        let name = file_name(&list.newest().unwrap(), "linux-amd64.deb");
        assert_eq!(list.check(&name, b"0.10.0"), Ok(()));
        assert_eq!(list.check(&name, b"0.9.0"), Err(ReleaseError::Checksum(name)));
        assert_eq!(list.check("other", b"0.9.0"), Err(ReleaseError::NotListed("other".into())));
    }

    #[test]
    fn install_script_only_downgrades_to_a_named_version() {
        let functions =
            include_str!("../../../deploy/install.sh").trim_end().strip_suffix("main \"$@\"").unwrap();
        let test = r#"
            folder=$(mktemp -d) platform=linux-amd64 version=$2
            trap 'rm -r "$folder"' EXIT
            cd "$folder"
            echo "0  swarm-90.9.0-$platform.tar.gz" >SHA256SUMS
            [ -z "$1" ] || { echo "echo swarm $1" >swarm; chmod +x swarm; }
            download() { exit 0; }
            download_program"#;
        #[rustfmt::skip]
        let cases = [ // installed version, named version, whether the download starts
            ("",        "",       true),
            ("90.8.0",  "",       true),
            ("90.9.0",  "",       true),
            ("90.10.0", "",       false),
            ("90.10.0", "90.9.0", true),
        ];
        for (installed, named, expected) in cases {
            let result =
                crate::machine::run(&["sh", "-c", &[functions, test].concat(), "sh", installed, named]);
            assert_eq!(result.is_ok(), expected, "{installed} {named}: {result:?}");
        }
    }
}
