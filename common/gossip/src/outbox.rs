//! Collects the actions that foca requests, until `GossipMembership` processes them: packets, timers and notifications.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use foca::{Notification, OwnedNotification, Runtime, Timer};
use transport::Peer;

use super::identity::GossipIdentity;
use super::packet;

#[derive(Default)]
pub(super) struct FocaOutbox {
    pub sends: VecDeque<(Peer, Bytes)>,
    pub timers: Vec<(Duration, Timer<GossipIdentity>)>,
    pub notifications: Vec<OwnedNotification<GossipIdentity>>,
}

impl Runtime<GossipIdentity> for FocaOutbox {
    fn notify(&mut self, notification: Notification<'_, GossipIdentity>) {
        self.notifications.push(notification.to_owned());
    }

    fn send_to(&mut self, to: GossipIdentity, data: &[u8]) {
        self.sends.push_back((to.peer(), packet::add_format(data)));
    }

    fn submit_after(&mut self, timer: Timer<GossipIdentity>, after: Duration) {
        self.timers.push((after, timer));
    }
}
