//! Moves and copies of volumes in scenarios. The script takes the steps that the leader takes when its nodes respond.

use anyhow::{Context, Result, bail};
use control::volumes::{self, JobRequest, JobStep, StoredJob};
use model::object::data_stamp::DataStamp;
use model::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use model::object::{LocalData, VolumeCopy, VolumeJobId};
use store::{ObjectWrite, ProposedChange};

use super::cluster::ServiceWorld;

/// Runs `move VOLUME [NODE]` or `clone VOLUME NODE NAME`. Returns the reason if the job is refused.
pub fn start(world: &mut ServiceWorld, words: &[&str]) -> Result<Option<Vec<String>>> {
    let tables = world.store.snapshot();
    let data = LocalData::Volume(words[0].into());
    let copy = tables.copies_of(&data).find(|copy| !copy.is_outdated).context("no current copy")?.clone();
    let kind =
        words.get(2).map_or(VolumeJobKind::Move, |name| VolumeJobKind::Clone { name: name.to_string() });
    let id = VolumeJobId::generate(&mut world.ids);
    let target = words.get(1).map(|node| world.nodes[*node]);
    match volumes::start(&tables, JobRequest { id, copy, kind, target }, world.wall()) {
        Ok(changes) => Ok(world.write(changes).map(|_| None)?),
        Err(reason) => Ok(Some(vec![format!("refused: {reason}")])),
    }
}

/// Runs `stamp VOLUME NODE GENERATION [SLOT]`: the node reports this state of the data. A record of the node gets the same
/// stamp. Each slot has other data.
pub fn report_stamp(world: &mut ServiceWorld, words: &[&str]) -> Result<()> {
    let [volume, node, generation, rest @ ..] = words else {
        bail!("expected a volume, a node and a generation")
    };
    let slot = rest.first().map_or(Ok(0), |slot| slot.parse())?;
    let stamp = DataStamp { slot, ..DataStamp::new(slot + 1, generation.parse()?) };
    let tables = world.store.snapshot();
    let data = LocalData::Volume(volume.to_string());
    if let Some(copy) = tables.copy_on(&data, world.nodes[*node]) {
        let copy = VolumeCopy { expected: stamp.into(), ..VolumeCopy::clone(copy) };
        world.write(vec![ProposedChange::VolumeCopy(ObjectWrite::update(copy))])?;
    }
    world.data.release(&data);
    world.edit_node(node, |node| {
        node.description.get_or_insert_default().inventory.volumes.insert(volume.to_string(), stamp);
    });
    Ok(())
}

/// Starts all standby copies and moves that are due.
pub fn start_due_jobs(world: &mut ServiceWorld) -> Result<()> {
    while let Some(changes) =
        volumes::start_next(&world.store.snapshot(), VolumeJobId::generate(&mut world.ids), world.wall())
    {
        world.write(changes)?;
    }
    Ok(())
}

/// Takes steps of the active job, and runs the cluster for a second after each one.
pub fn steps(world: &mut ServiceWorld, words: &[&str]) -> Result<()> {
    let id = volumes::active_jobs(&world.store.snapshot()).next().map(|job| job.id);
    let id = id.context("no active job")?;
    for word in words {
        let step = match *word {
            "begin" => JobStep::Begin,
            "stop" => JobStep::Stop,
            "finish" => JobStep::Finish { copied_at: world.wall() },
            "fail" => JobStep::Fail("disk full".into()),
            other => bail!("unknown step '{other}'"),
        };
        let changes = volumes::advance(&world.store.snapshot(), id, step, world.wall(), &mut world.ids);
        world.write(changes)?;
        let StoredJob { job, copies, .. } = StoredJob::find(&world.store.snapshot(), id).context("no job")?;
        if (job.kind, job.phase) == (VolumeJobKind::Move, VolumeJobPhase::Done) {
            copies.iter().for_each(|copy| world.data.moved(&copy.data, job.target));
        }
        world.run(std::time::Duration::from_secs(1));
    }
    Ok(())
}
