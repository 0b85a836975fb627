//! Collects the actions that foca requests, until `GossipMembership` processes them: packets, timers and notifications.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use foca::{Message, Notification, OwnedNotification, Runtime, Timer};
use transport::Peer;

use super::identity::GossipIdentity;
use super::packet;

#[derive(Default)]
pub(super) struct FocaOutbox {
    pub sends: VecDeque<(Peer, Bytes)>,
    /// Datagrams with updates, which any member can receive.
    pub gossip: VecDeque<Bytes>,
    pub timers: Vec<(Duration, Timer<GossipIdentity>)>,
    pub notifications: Vec<OwnedNotification<GossipIdentity>>,
}

impl Runtime<GossipIdentity> for FocaOutbox {
    fn notify(&mut self, notification: Notification<'_, GossipIdentity>) {
        self.notifications.push(notification.to_owned());
    }

    fn send_to(&mut self, to: GossipIdentity, data: &[u8]) {
        let datagram = packet::add_format(data);
        if packet::parse_datagram(&datagram).is_ok_and(|(header, _)| header.message == Message::Gossip) {
            self.gossip.push_back(datagram);
        } else {
            self.sends.push_back((to.peer(), datagram));
        }
    }

    fn submit_after(&mut self, timer: Timer<GossipIdentity>, after: Duration) {
        self.timers.push((after, timer));
    }
}
