//! Connects the requests of `swarm upgrade` with the installation on this machine.

use api::{ApiError, NodeProgram};
use install::upgrade::Installation;
use model::engine_api::program::{ProgramStatus, ReleaseProof};
use model::object::FeatureLevel;
use tracing::info;

use super::state::{NodeFile, StateFolder};

pub struct InstalledProgram {
    pub installation: Installation,
    pub folder: StateFolder,
}

impl InstalledProgram {
    fn level(&self) -> Result<FeatureLevel, ApiError> {
        let file = NodeFile::load(&self.folder).map_err(|error| refused(error.into()))?;
        Ok(file.ok_or_else(ApiError::not_a_member)?.level)
    }
}

impl NodeProgram for InstalledProgram {
    fn status(&self) -> Result<ProgramStatus, ApiError> {
        self.installation.status(self.level()?).map_err(refused)
    }

    fn store(&self, proof: &ReleaseProof, content: &[u8]) -> Result<(), ApiError> {
        self.installation.store(proof, content).map_err(refused)
    }

    fn switch(&self, version: &str) -> Result<(), ApiError> {
        self.installation.switch(version, self.level()?).map_err(refused)?;
        info!(version, "started the change to another version");
        Ok(())
    }
}

fn refused(error: anyhow::Error) -> ApiError {
    ApiError::precondition(format!("{error:#}"))
}
