//! Which versions a node accepts, and what it stores about its last upgrade. Pure.

use model::engine_api::program::{ProgramSwitch, SwitchPhase};
use model::object::FeatureLevel;
use semver::Version;
use serde::{Deserialize, Serialize};

use crate::layout::InstallMethod;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeRecord {
    pub switch: Option<ProgramSwitch>,
    /// How Swarm was installed. The upgrade supervisor cannot detect the method while a package is partly installed.
    pub method: Option<InstallMethod>,
    pub previous: Option<KeptProgram>,
}

/// The program that ran before the last successful upgrade.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeptProgram {
    pub version: String,
    pub level_max: FeatureLevel,
    /// The version that replaced the kept program. This record is outdated if a user has since installed
    /// another version.
    pub replaced_by: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwitchRefusal {
    #[error("another upgrade of this node is in progress")]
    InProgress,
    #[error(
        "version {to} is not newer than {current}. A node only returns to its previous program, and only until the \
         upgrade is finished"
    )]
    Older { to: Version, current: Version },
}

impl UpgradeRecord {
    /// Returns the older version to which the node can return. `level` is the feature level of the node's files.
    pub fn previous_version(&self, current: &str, level: FeatureLevel) -> Option<&str> {
        let previous = self.previous.as_ref()?;
        (previous.replaced_by == current && level <= previous.level_max).then_some(&previous.version)
    }

    pub fn begin(self, current: &Version, to: &Version, level: FeatureLevel) -> Result<Self, SwitchRefusal> {
        if self.switch.as_ref().is_some_and(ProgramSwitch::is_in_progress) {
            return Err(SwitchRefusal::InProgress);
        }
        let switch = ProgramSwitch { from: current.to_string(), to: to.to_string(), ..Default::default() };
        if to <= current && self.previous_version(&switch.from, level) != Some(&switch.to) {
            return Err(SwitchRefusal::Older { to: to.clone(), current: current.clone() });
        }
        Ok(Self { switch: Some(switch), ..self })
    }

    /// `level_max` is the highest level of the replaced program.
    pub fn succeed(&mut self, level_max: FeatureLevel) {
        let Some(switch) = &mut self.switch else { return };
        switch.phase = SwitchPhase::Succeeded;
        let is_upgrade = Version::parse(&switch.from).ok() < Version::parse(&switch.to).ok();
        let replaced =
            KeptProgram { version: switch.from.clone(), level_max, replaced_by: switch.to.clone() };
        self.previous = is_upgrade.then_some(replaced);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(
        record: &UpgradeRecord,
        from: &str,
        to: &str,
        level: u32,
    ) -> Result<UpgradeRecord, SwitchRefusal> {
        record.clone().begin(&from.parse().unwrap(), &to.parse().unwrap(), FeatureLevel(level))
    }

    #[test]
    fn only_newer_versions_and_the_previous_program_are_accepted() {
        let mut record = begin(&UpgradeRecord::default(), "1.8.0", "1.9.0", 1).unwrap();
        assert_eq!(begin(&record, "1.9.0", "2.0.0", 1).unwrap_err(), SwitchRefusal::InProgress);
        record.succeed(FeatureLevel(1));
        #[rustfmt::skip]
        let cases = [ // running version, requested version, level of the node, accepted
            ("1.9.0", "1.10.0",     1, true),
            ("1.9.0", "1.9.0",      1, false),
            ("1.9.0", "1.9.0-rc.1", 1, false),
            ("1.9.0", "1.8.1",      1, false),
            ("1.9.0", "1.8.0",      1, true),
            ("1.9.0", "1.8.0",      2, false), // the upgrade is finished
            ("2.0.0", "1.8.0",      1, false), // a user has installed 2.0.0
        ];
        for (from, to, level, accepted) in cases {
            assert_eq!(begin(&record, from, to, level).is_ok(), accepted, "{from} to {to} at level {level}");
        }
        let mut undone = begin(&record, "1.9.0", "1.8.0", 1).unwrap();
        undone.succeed(FeatureLevel(2));
        assert_eq!(undone.previous_version("1.8.0", FeatureLevel(1)), None);
    }
}
