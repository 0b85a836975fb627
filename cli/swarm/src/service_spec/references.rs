//! Gives the tasks of a service access to secrets and configs.

use model::engine_api::container::{
    ConfigReference, ContainerSpec, CredentialSpec, FileTarget, RuntimeTarget, SecretReference,
};

use crate::parse::secret_reference::PayloadReference;

/// Reference to a secret or config, with the ID of the referenced object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedReference {
    pub reference: PayloadReference,
    pub id: String,
}

/// Updates the secrets of a container. An added secret replaces the secret with the same target file. `removed` contains
/// names of secrets.
pub fn update_secrets(container: &mut ContainerSpec, added: &[ResolvedReference], removed: &[String]) {
    let secrets = &mut container.secrets;
    secrets.retain(|secret| !removed.contains(&secret.secret_name));
    for ResolvedReference { reference, id } in added {
        secrets.retain(|other| !has_target(other.file.as_ref(), &reference.target));
        secrets.push(SecretReference {
            file: Some(file(reference)),
            secret_id: id.clone(),
            secret_name: reference.name.clone(),
            version: reference.version,
            refresh: reference.refresh.clone(),
        });
    }
}

/// Updates the configs that a container gets as files. An added config replaces the config with the same target file.
/// `removed` contains names of configs.
pub fn update_configs(container: &mut ContainerSpec, added: &[ResolvedReference], removed: &[String]) {
    let configs = &mut container.configs;
    configs.retain(|config| config.runtime.is_some() || !removed.contains(&config.config_name));
    for ResolvedReference { reference, id } in added {
        configs.retain(|other| !has_target(other.file.as_ref(), &reference.target));
        configs.push(ConfigReference {
            config_id: id.clone(),
            config_name: reference.name.clone(),
            version: reference.version,
            refresh: reference.refresh.clone(),
            file: Some(file(reference)),
            runtime: None,
        });
    }
}

/// Sets a credential spec that is stored in a config. As in Docker, the service's list of configs must also contain
/// this config, but without a target file.
pub fn set_credential_config(container: &mut ContainerSpec, config: &ResolvedReference) {
    let ResolvedReference { reference, id } = config;
    container.privileges.get_or_insert_default().credential_spec =
        Some(CredentialSpec { config: id.clone(), ..CredentialSpec::default() });
    container.configs.retain(|other| other.runtime.is_none());
    container.configs.push(ConfigReference {
        config_id: id.clone(),
        config_name: reference.name.clone(),
        runtime: Some(RuntimeTarget {}),
        ..ConfigReference::default()
    });
}

fn has_target(file: Option<&FileTarget>, target: &str) -> bool {
    file.is_some_and(|file| file.name == target)
}

fn file(reference: &PayloadReference) -> FileTarget {
    let PayloadReference { target, uid, gid, mode, .. } = reference;
    FileTarget { name: target.clone(), uid: uid.clone(), gid: gid.clone(), mode: *mode }
}
