//! Where a revision of a stack comes from: the person, the Git commit and the built images.
//!
//! The client states these facts, and nothing verifies them. They are only displayed next to the verified author.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::foreign_text::clean;
use crate::wire::codec::is_default;

const TEXT_CHARS_MAX: usize = 72;
const SHORT_ID_CHARS: usize = 7;

/// The API uses the same form as the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Release {
    #[serde(default, skip_serializing_if = "is_default")]
    pub person: String,
    /// The commit of the running code: that of the built images, or of the project if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub commit: Option<GitCommit>,
    /// The commit of the Compose file and the project files, if the images are from another commit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings_commit: Option<GitCommit>,
    /// References with digests of the images that come from a `build` section instead of a registry.
    #[serde(default, skip_serializing_if = "is_default")]
    pub built_images: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitCommit {
    pub hash: String,
    pub title: String,
    pub has_uncommitted_changes: bool,
}

impl Release {
    /// Shortens the texts, and removes the characters that could control a terminal.
    #[must_use]
    pub fn cleaned(mut self) -> Self {
        let commits = self.commit.iter_mut().chain(&mut self.settings_commit);
        for text in commits.flat_map(|commit| [&mut commit.hash, &mut commit.title]).chain([&mut self.person])
        {
            *text = clean(text, TEXT_CHARS_MAX);
        }
        self
    }

    /// Returns the person together with the verified `author`, such as `Alice (as root)`.
    pub fn person_with(&self, author: &str) -> String {
        if self.person.is_empty() || self.person == author {
            author.into()
        } else {
            format!("{} (as {author})", self.person)
        }
    }
}

impl fmt::Display for Release {
    /// Formats the commits. The text is empty without Git.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.commit, &self.settings_commit) {
            (Some(code), None) => write!(f, "{code}"),
            (Some(code), Some(settings)) => write!(f, "{code}, settings of {}", settings.short()),
            (None, Some(settings)) => write!(f, "settings of {settings}"),
            (None, None) => Ok(()),
        }
    }
}

impl GitCommit {
    /// Returns the start of the hash. As in `git describe`, the suffix `-dirty` marks uncommitted changes.
    pub fn short(&self) -> String {
        let suffix = if self.has_uncommitted_changes { "-dirty" } else { "" };
        self.hash.chars().take(SHORT_ID_CHARS).chain(suffix.chars()).collect()
    }
}

impl fmt::Display for GitCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.short(), self.title)
    }
}
