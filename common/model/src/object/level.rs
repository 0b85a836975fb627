//! Feature levels, which let nodes with different versions of the program work together. Pure.
//!
//! The cluster's level determines which fields and kinds of objects the store may contain. It only rises when all
//! managers support the next level, and it never falls.
//!
//! Not here: the level that this process supports (`program`), and the rules of the store (`store::levels`).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ServiceSpec, TaskSpec};

/// A number that stands for a set of features. Each level includes the features of all lower levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    pub const FIRST: Self = Self(1);
    /// The highest level that this version of the program supports.
    pub const NEWEST: Self = Self(1);
    /// The level of the simulated next version (module `trial`).
    pub const TRIAL: Self = Self(Self::NEWEST.0 + 1);

    /// Returns an error if data of this level is too new for a program that supports the levels up to `level_max`.
    pub fn check_supported(self, level_max: Self) -> Result<(), UnsupportedLevel> {
        if self <= level_max { Ok(()) } else { Err(UnsupportedLevel { level: self, level_max }) }
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Error of a program that is too old for its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster uses feature level {level}, but the version of swarm on this node only supports level {level_max}. \
     Install a newer version on this node"
)]
pub struct UnsupportedLevel {
    pub level: FeatureLevel,
    pub level_max: FeatureLevel,
}

/// Something that programs of the first level do not understand, such as a new field or a new kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature {
    /// The lowest level that includes the feature. This is the first field, so that the maximum of several features has
    /// the highest level.
    pub level: FeatureLevel,
    /// Name of the feature in error messages.
    pub name: &'static str,
}

impl Feature {
    pub const TRIAL: Self = Self { level: FeatureLevel::TRIAL, name: "the trial of the next version" };
}

impl ServiceSpec {
    /// Returns the newest feature that the spec uses, including its labels.
    pub fn feature(&self) -> Option<Feature> {
        self.task.feature().max(self.policy().feature())
    }
}

impl TaskSpec {
    /// Returns the newest feature that tasks with this spec need. Such tasks only run on nodes with its level, because an
    /// older node would ignore the setting.
    pub fn feature(&self) -> Option<Feature> {
        let of_volumes = self.container.mounts.iter().filter_map(|mount| mount.policy()?.feature());
        of_volumes.chain(self.trial.then_some(Feature::TRIAL)).max()
    }
}
