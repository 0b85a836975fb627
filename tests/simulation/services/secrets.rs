//! Secrets in scenarios: creates and rotates them like the API, and shows which services use which version.

use anyhow::{Context, Result};
use api::rotation_rules::{self, PayloadRotation};
use model::object::container::FileReference;
use model::object::payload::PayloadSpec;
use model::object::sensitive::SensitiveBytes;
use model::object::{Payload, PayloadId, PayloadKind, ServiceSpec};
use store::{ObjectWrite, ProposedChange, Tables};

use super::cluster::ServiceWorld;

pub fn create(world: &mut ServiceWorld, name: &str, value: &str) {
    let spec = PayloadSpec { name: name.into(), ..PayloadSpec::default() };
    let value = SensitiveBytes::new(value.into());
    let secret = Payload::new(id(name), PayloadKind::Secret, spec, value, world.wall());
    world
        .write(vec![ProposedChange::Payload(ObjectWrite::create(secret))])
        .expect("the secret does not exist yet");
}

pub fn rotate(world: &mut ServiceWorld, name: &str, value: &str) -> Result<()> {
    let value = SensitiveBytes::new(value.into());
    let mut rotation = PayloadRotation::default();
    while !rotation.complete {
        let tables = world.store.snapshot();
        let secret = tables.payloads.get(id(name)).context("the secret does not exist")?;
        let (changes, next) = rotation_rules::step(&tables, secret, &value, &rotation, world.wall())?;
        world.write(changes)?;
        rotation = next;
    }
    Ok(())
}

/// Lists the versions of a secret with the services that use them. Unused versions are included.
pub fn versions(world: &ServiceWorld, name: &str) -> Vec<String> {
    let tables = world.store.snapshot();
    let Some(secret) = tables.payloads.get(id(name)) else { return vec!["(no secret)".into()] };
    let rows = rotation_rules::history(&tables, secret);
    rows.iter()
        .map(|row| {
            let users = if row.services.is_empty() { "nobody".into() } else { row.services.join(" ") };
            format!("{name} version {} used by {users}", row.number)
        })
        .collect()
}

pub fn reference(name: &str) -> FileReference {
    FileReference {
        id: id(name).to_string(),
        name: name.into(),
        target: Some(name.into()),
        ..FileReference::default()
    }
}

/// Sets the newest version in each secret reference that has none, like the API.
pub fn resolve(world: &ServiceWorld, spec: &mut ServiceSpec) -> Result<()> {
    let tables = world.store.snapshot();
    for reference in spec.task.container.secrets.iter_mut().filter(|reference| reference.version == 0) {
        let secret = reference.payload().and_then(|id| tables.payloads.get(id));
        reference.version = secret.context("the secret does not exist")?.newest().number;
    }
    Ok(())
}

/// Returns the contents of the secret files that a task with this spec gets.
pub fn values(tables: &Tables, spec: &ServiceSpec) -> Vec<String> {
    let value = |reference: &FileReference| {
        let secret = tables.payloads.get(reference.payload()?)?;
        let version = secret.version(reference.version)?;
        Some(String::from_utf8_lossy(version.data.reveal()).into_owned())
    };
    spec.task.container.secrets.iter().filter_map(value).collect()
}

fn id(name: &str) -> PayloadId {
    PayloadId(name.bytes().fold(1, |number, byte| number << 8 | u128::from(byte)))
}
