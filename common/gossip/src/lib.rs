//! Failure detection: all nodes find out which nodes are alive, without the help of a manager. Based on SWIM, a gossip
//! protocol, as implemented by the crate foca.
//!
//! `membership` is the protocol without I/O, and `handle` has the task that runs it over a transport. Gossip only reports
//! whether a node is alive. Other modules decide what follows from that. Only this crate uses foca.

mod contacts;
mod digest;
mod facts;
mod handle;
mod health;
mod identity;
mod membership;
mod outbox;
mod packet;
mod partners;
mod presets;
mod roster;
mod timers;

pub use facts::{LeaderHint, RemovedNode};
pub use handle::{GossipClosed, GossipHandle, GossipSubscription, GossipUpdate};
pub use identity::GossipIdentity;
pub use membership::{GossipCounters, GossipMembership, GossipOptions};
pub use presets::GossipPreset;
pub use roster::{GossipEvent, GossipNode};
