//! Common part of the `inspect` commands: requests several objects, prints the objects that exist, and returns an error
//! for the others.

use bytes::Bytes;
use serde_json::Value;

use crate::exit::join_errors;
use crate::output::inspect::{self, InspectFormat};
use crate::output::print;

/// Objects that an `inspect` command has requested from the daemon.
pub struct InspectedObjects {
    /// Unmodified response bodies, one for each object that was found.
    pub bodies: Vec<Bytes>,
    errors: Vec<anyhow::Error>,
}

impl InspectedObjects {
    pub async fn request(
        references: &[String],
        request_one: impl AsyncFn(&str) -> anyhow::Result<Bytes>,
    ) -> Self {
        let mut bodies = Vec::new();
        let mut errors = Vec::new();
        for reference in references {
            match request_one(reference).await {
                Ok(body) => bodies.push(body),
                Err(error) => errors.push(error),
            }
        }
        Self { bodies, errors }
    }

    /// Prints the objects that were found, and returns an error for the others. `fill` adds the members that the daemon
    /// omits, so that templates can refer to them.
    pub fn show(
        self,
        format: Option<&InspectFormat>,
        fill: impl Fn(&mut Value) -> Result<(), serde_json::Error>,
    ) -> anyhow::Result<()> {
        match format {
            None => print(&inspect::array(&self.bodies)?)?,
            Some(InspectFormat::Json) => print(&inspect::compact_array(&self.bodies))?,
            Some(format) => {
                for body in &self.bodies {
                    let mut object = serde_json::from_slice(body)?;
                    fill(&mut object)?;
                    print(&inspect::show(format, &object)?)?;
                }
            }
        }
        self.into_result()
    }

    /// Returns an error if the request for an object has failed, for example because the object does not exist. Must be
    /// called after the other objects have been printed.
    pub fn into_result(self) -> anyhow::Result<()> {
        join_errors(self.errors)
    }
}
