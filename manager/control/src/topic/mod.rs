//! The interface between the control loop and its topics.
//!
//! A topic receives changes and events (`event`), and returns decisions (`interface`) that can request I/O (`effect`).

mod effect;
mod event;
mod interface;
pub(crate) mod paced;

pub use effect::{AdminProgramError, CertificateRequest, ControlEffect, DeliveryError, EffectEvent};
pub use event::{ControlEvent, SessionEvent, SessionId};
pub use interface::{
    ControlDecision, ControlReason, ControlSettings, ControlTopic, ControlView, GossipSighting,
    PlannedRoleStep,
};
