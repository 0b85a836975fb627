//! Basic authentication with the hashes of `htpasswd`.
//!
//! Hashing is slow on purpose, so correct passwords are remembered. Routes take turns with one processor for all other
//! passwords: a client that guesses passwords only delays the first request of other users of the same route.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;

use aws_lc_rs::digest::{SHA256, digest};
use common::object::sensitive::Sensitive;
use hyper::HeaderMap;
use zeroize::Zeroizing;

use super::{HttpServer, apr1, head};

/// Maximum number of passwords of one client that wait for their check. Further requests are rejected.
const CLIENT_CHECKS_MAX: usize = 16;

#[derive(Default)]
pub struct PasswordCheck {
    /// The digest of the last correct password of each user, salted with the user's hash.
    correct: Mutex<BTreeMap<String, Vec<u8>>>,
    turn: tokio::sync::Mutex<()>,
}

impl PasswordCheck {
    /// Returns `None` if too many passwords of the client are waiting.
    pub(super) async fn accepts(
        &self,
        users: &[(String, Sensitive)],
        headers: &HeaderMap,
        client: IpAddr,
        server: &HttpServer,
    ) -> Option<bool> {
        let (Some((user, password)), Some(first)) = (head::credentials(headers), users.first()) else {
            return Some(false);
        };
        // An unknown user takes as long as a wrong password.
        let (name, hash) = users.iter().find(|(name, _)| *name == user).unwrap_or(first).clone();
        let salted = Zeroizing::new([hash.reveal().as_bytes(), &password].concat());
        let proof = digest(&SHA256, &salted).as_ref().to_vec();
        let is_known = || self.correct.lock().expect("no holder panics").get(&user) == Some(&proof);
        if is_known() {
            return Some(true);
        }
        let _waiting = server.guesses.take(client, CLIENT_CHECKS_MAX, usize::MAX)?;
        let _turn = self.turn.lock().await;
        if is_known() {
            return Some(true);
        }
        // The thread keeps the permit, because it continues if the client cancels its request.
        let permit = server.hashing.clone().acquire_owned().await;
        let checking = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            match hash.reveal().starts_with(apr1::PREFIX) {
                true => apr1::verify(&password, hash.reveal()),
                false => bcrypt::verify(&password[..], hash.reveal()).unwrap_or(false),
            }
        });
        let is_correct = checking.await.unwrap_or(false) && name == user;
        if is_correct {
            self.correct.lock().expect("no holder panics").insert(user, proof);
        }
        Some(is_correct)
    }
}
