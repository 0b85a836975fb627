//! Selects the lab that a command concerns.

use super::record::{self, LabName};
use crate::exit::{CommandFailure, ExitReason};

/// Option that selects an existing lab.
#[derive(Clone, Debug, clap::Args)]
pub struct LabSelection {
    /// Name of the lab [default: the lab that SWARM_HOST or the context selects, `lab`, or the only lab]
    #[arg(long, value_name = "NAME", env = "SWARM_LAB")]
    name: Option<LabName>,
}

impl LabSelection {
    /// Returns the name of the selected lab, which may not exist if the user has given the name. `current` is the lab
    /// of the daemon to which other commands connect.
    pub fn find(self, current: Option<LabName>) -> Result<LabName, CommandFailure> {
        select(self.named_or(current), record::all())
    }

    /// Returns the lab to remove. Unlike `find`, never selects a lab because it is the only one: scripts remove the
    /// default lab as a precaution, which must not affect other labs.
    pub fn for_removal(self, current: Option<LabName>) -> LabName {
        self.named_or(current).unwrap_or_default()
    }

    fn named_or(self, current: Option<LabName>) -> Option<LabName> {
        self.name.or(current)
    }
}

fn select(selected: Option<LabName>, existing: Vec<LabName>) -> Result<LabName, CommandFailure> {
    let default = LabName::default();
    match (selected, &existing[..]) {
        (Some(name), _) => Ok(name),
        (None, [only]) => Ok(only.clone()),
        (None, []) => Ok(default),
        (None, several) if several.contains(&default) => Ok(default),
        (None, several) => {
            let names = record::list(several);
            let first = &several[0];
            let text = format!("several labs exist: {names}. Select one, for example with `--name {first}`");
            Err(CommandFailure::new(ExitReason::Usage, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case: named or current lab, existing labs, and the selected lab or the error.
    type Case<'a> = (Option<&'a str>, &'a [&'a str], Result<&'a str, &'a str>);

    #[test]
    fn lab_is_selected_without_its_name_unless_several_are_possible() {
        #[rustfmt::skip]
        let cases: [Case<'_>; 6] = [
            (None,      &[],               Ok("lab")),
            (None,      &["demo"],         Ok("demo")),
            (None,      &["demo", "lab"],  Ok("lab")),
            (None,      &["demo", "test"], Err("several labs exist: demo, test. Select one, for example with `--name demo`")),
            (Some("x"), &["demo"],         Ok("x")),
            (Some("x"), &[],               Ok("x")),
        ];
        let name = |name: &&str| name.parse::<LabName>().expect("a valid name");
        for (selected, existing, expected) in cases {
            let found = select(selected.as_ref().map(name), existing.iter().map(name).collect());
            let found = found.map(|name| name.to_string()).map_err(|failure| failure.text);
            assert_eq!(found, expected.map(Into::into).map_err(Into::into), "{selected:?} {existing:?}");
        }
    }
}
