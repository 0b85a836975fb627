//! Options that Docker does not support for services. Most of them exist in `docker run`.

use model::engine_api::service::ServiceSpec;

use super::set;
use crate::parse::device::gpus;
use crate::parse::number::boolean;
use crate::parse::size;
use crate::service_spec;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Not available in Docker services")]
pub struct ExtraFlags {
    /// Runtime to use for the tasks [default: container]
    #[arg(long, value_enum)]
    pub runtime: Option<RuntimeArg>,

    /// Give extended privileges to the container
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub privileged: Option<bool>,

    /// GPU devices to add to the container: all, a number, or device=ID[,ID…]
    #[arg(long, value_name = "GPUS", value_parser = gpus)]
    pub gpus: Option<String>,

    /// Size of /dev/shm, for example 64M
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub shm_size: Option<i64>,

    /// Optional parent cgroup for the container
    #[arg(long, value_name = "PATH")]
    pub cgroup_parent: Option<String>,

    /// CPUs in which to allow execution (0-3, 0,1)
    #[arg(long, value_name = "LIST")]
    pub cpuset_cpus: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RuntimeArg {
    /// Run containers with the node's Docker Engine
    Container,
    /// Run processes directly on the node; the first argument is the program
    Process,
    /// Only simulate tasks, for tests of large clusters
    Fake,
}

impl RuntimeArg {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Process => "process",
            Self::Fake => "fake",
        }
    }
}

impl ExtraFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        set(&mut spec.task_template.runtime, self.runtime.map(|runtime| runtime.as_str().to_owned()));
        let container = service_spec::container(spec);
        set(&mut container.privileged, self.privileged);
        set(&mut container.shm_size, self.shm_size);
        set(&mut container.gpus, self.gpus.clone());
        set(&mut container.cgroup_parent, self.cgroup_parent.clone());
        set(&mut container.cpuset_cpus, self.cpuset_cpus.clone());
    }
}
