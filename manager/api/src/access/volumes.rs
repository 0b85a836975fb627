//! Keeps the data of privileged services and the data of operators apart. Pure.
//!
//! The proposal that first mounts a volume also records its owner in the cluster. Two proposals that claim the same name
//! at the same time therefore conflict, and the record exists before any task has written a file.
//!
//! Not here: volumes that no service has mounted, which the node checks (`runtime::docker::sandbox` of the worker).

use std::borrow::Cow;
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use model::object::container::MountKind;
use model::object::project::ProjectFolderName;
use model::object::volume::{REPLACED_INFIX, is_volume_name};
use model::object::volume_job::VolumeJobKind;
use model::object::volume_owner::{VolumeOwner, VolumeOwners, VolumePattern};
use model::object::{
    AccessRole, Cluster, LocalData, Service, ServiceSpec, VolumeCopy, VolumeCopyId, VolumeJob,
};
use model::policy::access::{OPERATORS_LABEL, OperatorAccess};

use super::privileges::{forbidden, is_limited};
use crate::http::error::ApiError;

/// Maximum total length of the recorded names. At the limit, unused names are dropped, and then new ones are rejected.
const OWNED_NAMES_BYTES_MAX: usize = 128 << 10;

/// The owners of volumes, while the changes of one proposal are applied to them.
struct VolumeClaims<'a> {
    role: AccessRole,
    tables: &'a Tables,
    /// Borrowed from the cluster until a change affects the owners, which most changes do not.
    owners: Cow<'a, VolumeOwners>,
}

/// Rejects the changes if a privileged service and a service of an operator would use the same volume. Otherwise, adds the
/// change that records new owners.
pub(super) fn claim(
    role: AccessRole,
    tables: &Tables,
    changes: &mut Vec<ProposedChange>,
) -> Result<(), ApiError> {
    let Some(cluster) = tables.cluster() else { return Ok(()) };
    let mut claims = VolumeClaims { role, tables, owners: Cow::Borrowed(&cluster.volume_owners) };
    for change in &*changes {
        match change {
            ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
                claims.mount_all(next)?
            }
            ProposedChange::VolumeJob(ObjectWrite::Create(job)) => claims.follow_clone(job)?,
            ProposedChange::VolumeCopy(ObjectWrite::Remove { id, .. }) => claims.follow_removal(*id),
            _ => {}
        }
    }
    if let Cow::Owned(volume_owners) = claims.owners {
        let next = Cluster { volume_owners, ..Cluster::clone(cluster) };
        changes.push(ProposedChange::Cluster(ObjectWrite::update(next)));
    }
    Ok(())
}

/// Checks the write of a caller who may not use privileged settings. Such a caller can move and back up the data of a
/// privileged service, but cannot read it or select other data.
pub(super) fn authorize(tables: &Tables, write: &ObjectWrite<VolumeCopy>) -> Result<(), ApiError> {
    let stored = tables.volume_copies.get(write.id());
    let next = write.value();
    let Some(copy) = stored.or(next).filter(|copy| is_privileged_data(tables, &copy.data)) else {
        return Ok(());
    };
    let keeps_data = stored.zip(next).is_some_and(|(stored, next)| {
        let (backups, standby_failure) = (next.backups.clone(), next.standby_failure.clone());
        **next == VolumeCopy { job: next.job, backups, standby_failure, ..VolumeCopy::clone(stored) }
    });
    if keeps_data { Ok(()) } else { Err(privileged_data(&copy.data)) }
}

/// Like `authorize`, for the start of a job.
pub(super) fn authorize_job(tables: &Tables, write: &ObjectWrite<VolumeJob>) -> Result<(), ApiError> {
    let ObjectWrite::Create(job) = write else { return Ok(()) };
    // The volumes that a restore has kept have no recorded owner, so `claim` does not protect their names.
    if let VolumeJobKind::Clone { name } = &job.kind
        && name.contains(REPLACED_INFIX)
    {
        let clone = LocalData::Volume(name.clone());
        if is_privileged_data(tables, &clone) {
            return Err(privileged_data(&clone));
        }
    }
    let mut copies = job.copies.iter().filter_map(|id| tables.volume_copies.get(*id));
    match (&job.kind, copies.find(|copy| is_privileged_data(tables, &copy.data))) {
        (VolumeJobKind::Clone { .. } | VolumeJobKind::Restore(_), Some(copy)) => {
            Err(privileged_data(&copy.data))
        }
        (VolumeJobKind::Move | VolumeJobKind::Standby | VolumeJobKind::Backup { .. }, _) | (_, None) => {
            Ok(())
        }
    }
}

fn privileged_data(data: &LocalData) -> ApiError {
    forbidden(format!(
        "the {data} belongs to a service with privileged settings, so cloning or replacing it needs the role admin"
    ))
}

fn is_privileged_data(tables: &Tables, data: &LocalData) -> bool {
    match data {
        LocalData::Volume(name) => {
            let owners = tables.cluster().map(|cluster| &cluster.volume_owners);
            owners.is_some_and(|owners| is_owned(owners, &VolumePattern::of_name(name), VolumeOwner::Privileged))
                // A restore has kept this volume, and no task has mounted it under its new name.
                || name.rsplit_once(REPLACED_INFIX).filter(|_| is_volume_name(name)).is_some_and(|(original, _)| {
                    is_privileged_data(tables, &LocalData::Volume(original.into()))
                })
        }
        LocalData::Folder(_) => true,
        LocalData::Project(name) => ProjectFolderName::parse(name).is_some_and(|name| name.is_privileged),
        LocalData::Anonymous(_) => {
            tables.copies_of(data).any(|copy| copy.owner == Some(VolumeOwner::Privileged))
        }
    }
}

impl VolumeClaims<'_> {
    fn mount_all(&mut self, service: &Service) -> Result<(), ApiError> {
        let Some(owner) = VolumeOwner::of(service, &service.current).filter(|_| !service.removed) else {
            return Ok(());
        };
        let stored = self.tables.services.get(service.id);
        let before = stored.filter(|stored| VolumeOwner::of(stored, &stored.current) == Some(owner));
        if before.is_none() {
            self.check_anonymous(service, owner)?;
        }
        let known: Vec<_> = before.into_iter().flat_map(|before| mounted(before.spec())).collect();
        // When operators gain control of a service, its old tasks can receive their configs. The volumes of earlier
        // specs therefore also belong to operators.
        let includes_earlier = before.is_none() && owner == VolumeOwner::Operators;
        let earlier = service.earlier.values().filter(|_| includes_earlier);
        let mounts = earlier.chain([&service.current]).flat_map(|version| mounted(&version.spec));
        for (name, is_shared) in mounts.filter(|mount| !known.contains(mount)) {
            match (owner, is_shared) {
                (VolumeOwner::Privileged, true) if self.owners.get(&name) == Some(&owner) => {
                    self.owners.to_mut().remove(&name);
                }
                (VolumeOwner::Privileged, true) => {}
                _ => self.take(name, owner)?,
            }
        }
        Ok(())
    }

    /// A clone belongs to the owner of its original.
    fn follow_clone(&mut self, job: &VolumeJob) -> Result<(), ApiError> {
        let copy = job.copies.first().and_then(|id| self.tables.volume_copies.get(*id));
        let (VolumeJobKind::Clone { name }, Some(copy)) = (&job.kind, copy) else { return Ok(()) };
        let original = VolumePattern::of_name(copy.data.name());
        let owner = if is_privileged_data(self.tables, &copy.data) {
            Some(VolumeOwner::Privileged)
        } else {
            let is_of_operators = is_owned(&self.owners, &original, VolumeOwner::Operators);
            (is_of_operators || self.role < AccessRole::Admin).then_some(VolumeOwner::Operators)
        };
        owner.map_or(Ok(()), |owner| self.take(VolumePattern::of_name(name), owner))
    }

    /// The removal of the last copy frees a name.
    fn follow_removal(&mut self, id: VolumeCopyId) {
        let Some(removed) = self.tables.volume_copies.get(id) else { return };
        let name = VolumePattern::of_name(removed.data.name());
        let is_last = self.tables.copies_of(&removed.data).all(|copy| copy.id == id);
        if self.role == AccessRole::Admin
            && is_last
            && self.owners.contains_key(&name)
            && !mounted_names(self.tables).any(|mounted| mounted.overlaps(&name))
        {
            self.owners.to_mut().remove(&name);
        }
    }

    fn take(&mut self, name: VolumePattern, owner: VolumeOwner) -> Result<(), ApiError> {
        let mut owners = self.owners.iter();
        if let Some((taken, _)) = owners.find(|(taken, other)| **other != owner && taken.overlaps(&name)) {
            let share =
                format!("mount it in the privileged service with the volume label {OPERATORS_LABEL}=allow");
            return self.refuse(owner, &format!("volume {taken}"), &share);
        }
        if self.owners.contains_key(&name) {
            return Ok(());
        }
        if owner == VolumeOwner::Operators {
            self.make_room(&name)?;
        }
        self.owners.to_mut().insert(name, owner);
        Ok(())
    }

    fn make_room(&mut self, name: &VolumePattern) -> Result<(), ApiError> {
        let is_full = |owners: &VolumeOwners| {
            owners.keys().chain([name]).map(|name| name.as_str().len()).sum::<usize>() > OWNED_NAMES_BYTES_MAX
        };
        if is_full(&self.owners) {
            let copies =
                self.tables.volume_copies.iter().map(|copy| VolumePattern::of_name(copy.data.name()));
            let used: Vec<_> = copies.chain(mounted_names(self.tables)).collect();
            let stored = self.tables.cluster().map(|cluster| &cluster.volume_owners);
            self.owners.to_mut().retain(|name, owner| {
                *owner == VolumeOwner::Privileged
                    || !stored.is_some_and(|stored| stored.contains_key(name))
                    || used.iter().any(|used| used.overlaps(name))
            });
        }
        match is_full(&self.owners) {
            true => Err(ApiError::conflict(
                "operators have too many volumes: an admin can remove unused ones with `swarm volume rm`",
            )),
            false => Ok(()),
        }
    }

    fn check_anonymous(&self, service: &Service, owner: VolumeOwner) -> Result<(), ApiError> {
        let is_foreign = |copy: &&Arc<VolumeCopy>| {
            copy.owner.is_some_and(|other| other != owner) && copy.users.contains_key(service.name())
        };
        match self.tables.volume_copies.iter().find(is_foreign) {
            Some(copy) => {
                let remove = format!("delete it with `swarm volume rm {}`", copy.data.name_in_command());
                self.refuse(owner, &format!("the {}", copy.data), &remove)
            }
            None => Ok(()),
        }
    }

    /// Returns the error for data that has another owner, unless all operators may use privileged settings.
    fn refuse(&self, wanted_by: VolumeOwner, data: &str, remedy: &str) -> Result<(), ApiError> {
        match wanted_by {
            _ if !is_limited(AccessRole::Operator, self.tables) => Ok(()),
            VolumeOwner::Operators => Err(ApiError::needs_role(format!(
                "{data} belongs to a service with privileged settings, so services of operators cannot use it. Use \
                 another name, or let an admin {remedy}"
            ))),
            VolumeOwner::Privileged => Err(ApiError::conflict(format!(
                "operators can have changed {data}, so services with privileged settings cannot use it. Use another \
                 name, or {remedy}"
            ))),
        }
    }
}

fn is_owned(owners: &VolumeOwners, name: &VolumePattern, owner: VolumeOwner) -> bool {
    owners.iter().any(|(taken, other)| *other == owner && taken.overlaps(name))
}

/// Returns the named volumes of a spec, each with `true` if its label permits operators.
fn mounted(spec: &ServiceSpec) -> impl Iterator<Item = (VolumePattern, bool)> {
    let mounts = spec.task.container.mounts.iter();
    mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty()).map(|mount| {
        let access = mount.volume.as_ref().and_then(|volume| volume.labels.policy().operators);
        (VolumePattern::of_source(&mount.source, &spec.name), access == Some(OperatorAccess::Allow))
    })
}

fn mounted_names(tables: &Tables) -> impl Iterator<Item = VolumePattern> {
    let versions = tables.services.iter().flat_map(|service| service.versions());
    versions.flat_map(|version| mounted(&version.spec)).map(|(name, _)| name)
}
