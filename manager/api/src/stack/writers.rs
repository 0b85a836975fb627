//! Refuses a deployment that starts a second writer next to a service that the file no longer contains. Pure.
//!
//! This happens if a service is renamed. Only services of the same Compose file have declared that they share data.

use std::collections::BTreeSet;

use common::object::writers::written_data;
use common::object::{LocalData, Service, ServiceSpec};

use super::draft::StackDraft;
use crate::http::error::ApiError;

impl StackDraft<'_> {
    /// Returns an error if the service begins to write to the data of a leftover service.
    pub fn check_writers(&self, spec: &ServiceSpec) -> Result<(), ApiError> {
        let written = |service: &Service| written_data(service.spec(), service.id, 1);
        let [before, after]: [BTreeSet<LocalData>; 2] = [self.before, &self.after].map(|tables| {
            tables.service_by_name(&spec.name).map(|service| written(service)).unwrap_or_default()
        });
        let added = &after - &before;
        for name in &self.result.leftover_services {
            let Some(leftover) = self.before.service_by_name(name) else { continue };
            if let Some(data) = written(leftover).intersection(&added).next() {
                return Err(ApiError::conflict(format!(
                    "cannot write to the {data}, because {name} also writes to it, and is no longer in the Compose \
                     file. If you have renamed the service, deploy with --prune"
                )));
            }
        }
        Ok(())
    }
}
