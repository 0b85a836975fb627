//! Implementation of the commands. Each command converts its arguments into API requests and prints the responses.
//! There is one file or folder per command.

pub mod audit;
pub mod backup;
pub mod ca;
pub mod client_cert;
pub mod cluster_flags;
pub mod context;
pub mod cp;
pub mod dashboard;
pub mod debug;
pub mod doctor;
pub mod documents;
pub mod edit;
pub mod entry;
pub mod events;
pub mod exec;
pub mod gossip;
pub mod help;
mod help_labels;
pub mod http;
pub mod image;
pub mod info;
pub mod init;
pub mod inspected;
pub mod job;
pub mod join;
pub mod join_token;
pub mod leave;
pub mod load;
pub mod machine;
pub mod mesh;
pub mod network;
pub mod node;
pub mod notify;
pub mod port_forward;
pub mod raft;
pub mod registry;
pub mod restore;
pub mod rollout;
pub mod run;
pub mod secret_and_config;
pub mod selection;
pub mod service;
pub mod stack;
pub mod task;
pub mod task_list;
pub mod uninstall;
pub mod unlock;
pub mod unlock_key;
pub mod update;
pub mod upgrade;
pub mod version;
pub mod volume;

/// Availability of a node, as an option value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AvailabilityArg {
    /// The node accepts new tasks
    Active,
    /// The node keeps its tasks but accepts no new ones
    Pause,
    /// The node accepts no new tasks, and its tasks move to other nodes
    Drain,
}

impl AvailabilityArg {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum NodeRoleArg {
    Worker,
    Manager,
}

impl NodeRoleArg {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}
