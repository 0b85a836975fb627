//! Basic authentication with the hashes of `htpasswd`.
//!
//! Hashing is slow on purpose, so correct passwords are remembered. This must not help to guess them: a password is only
//! remembered for the client that has sent it, and each client has one check at a time. A check that needs a hash
//! continues if the client disconnects. Each guess therefore costs one hash, and a client that guesses only delays the
//! first request of another client by one hash.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use hyper::HeaderMap;
use model::object::sensitive::Sensitive;
use model::policy::http_syntax::parse_users;
use model::rate_limit::client_network;
use system::keyed_locks::KeyedLocks;
use system::shutdown::BackgroundTasks;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::{apr1, head};

/// How long a request waits for the check of its password. It is then rejected.
pub(super) const PASSWORD_WAIT: Duration = Duration::from_secs(20);
/// Maximum number of remembered passwords of a route. At the limit, all of them are forgotten.
const REMEMBERED_MAX: usize = 10_000;

/// The passwords of one route.
#[derive(Default)]
pub struct PasswordCheck {
    /// The digest of the last correct password of each user at each client, salted with the user's hash.
    correct: Mutex<BTreeMap<(String, IpAddr), Vec<u8>>>,
    clients: KeyedLocks<IpAddr>,
    /// Lets only one check of this route wait for the hashing permit, so that a busy route cannot starve other routes.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl PasswordCheck {
    /// Returns `None` if the password could not be checked in time. `hashing` has one permit for all routes.
    pub(super) async fn accepts(
        &self,
        users: &[(String, Sensitive)],
        headers: &HeaderMap,
        client: IpAddr,
        hashing: &Arc<Semaphore>,
        tasks: &BackgroundTasks,
    ) -> Option<bool> {
        let (Some((user, password)), Some(first)) = (head::credentials(headers), users.first()) else {
            return Some(false);
        };
        // An unknown user takes as long as a wrong password.
        let (name, hash) = users.iter().find(|(name, _)| *name == user).unwrap_or(first).clone();
        let salted = Zeroizing::new([hash.reveal().as_bytes(), &password].concat());
        let proof = digest(&SHA256, &salted).as_ref().to_vec();
        let is_known_user = name == user;
        let key = (user, client_network(client));
        let clients_turn = self.clients.get(key.1).lock_owned().await;
        if self.correct.lock().expect("no holder panics").get(&key) == Some(&proof) {
            return Some(true);
        }
        let (turn, hashing, (result, checked)) = (self.turn.clone(), hashing.clone(), oneshot::channel());
        tasks.spawn_until_stopped(async move {
            let waiting = async { (turn.lock().await, hashing.acquire().await) };
            let Ok(_permits) = timeout(PASSWORD_WAIT, waiting).await else { return };
            let is_correct = tokio::task::spawn_blocking(move || verify(&password, hash.reveal())).await;
            let _ = result.send((is_correct.unwrap_or(false), clients_turn)); // the client may have disconnected
        });
        let (is_correct, _clients_turn) = checked.await.ok()?;
        if is_correct && is_known_user {
            let mut correct = self.correct.lock().expect("no holder panics");
            if correct.len() >= REMEMBERED_MAX {
                correct.clear();
            }
            correct.insert(key, proof);
        }
        Some(is_correct && is_known_user)
    }
}

fn verify(password: &[u8], hash: &str) -> bool {
    if hash.starts_with(apr1::PREFIX) {
        apr1::verify(password, hash)
    } else {
        bcrypt::verify(password, hash).unwrap_or(false)
    }
}

/// Entry point for the fuzz program: reads a file of `htpasswd`, and checks a password against its hashes.
pub fn fuzz(bytes: &[u8]) {
    let users = parse_users(&String::from_utf8_lossy(bytes)).unwrap_or_default();
    // Skip slow bcrypt hashes, because a higher cost only repeats the same code.
    let is_fast = |hash: &&str| hash.starts_with(apr1::PREFIX) || hash.get(4..6) == Some("04");
    for hash in users.iter().map(|(_, hash)| hash.as_str()).filter(is_fast).take(2) {
        assert!(!verify(bytes, hash), "a file cannot contain its own hash");
    }
}

pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    let bcrypt =
        bcrypt::hash_with_salt("secret", 4, [1; 16]).map(|hash| hash.to_string()).unwrap_or_default();
    vec![
        format!("# users\nalice:{bcrypt}\n").into(),
        "bob:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0,eve:x".into(),
    ]
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_remembered_password_does_not_speed_up_guessing() {
        let users = [("alice".to_owned(), Sensitive::new(bcrypt::hash("right", 4).unwrap()))];
        let (check, hashing, tasks) =
            (PasswordCheck::default(), Arc::new(Semaphore::new(1)), BackgroundTasks::new());
        let attempt = async |client: u8, password: &str| {
            let mut headers = HeaderMap::new();
            head::set(
                &mut headers,
                "authorization",
                &format!("Basic {}", BASE64.encode(format!("alice:{password}"))),
            );
            check.accepts(&users, &headers, [10, 0, 0, client].into(), &hashing, &tasks).await
        };
        assert_eq!([attempt(1, "wrong").await, attempt(1, "right").await], [Some(false), Some(true)]);
        assert_eq!(attempt(2, "right").await, Some(true));

        let busy = hashing.acquire().await;
        assert_eq!(attempt(3, "right").now_or_never(), None, "another client must wait for a hash");
        assert_eq!(attempt(1, "wrong").now_or_never(), None);
        assert_eq!(attempt(1, "right").now_or_never(), None, "a cancelled guess still has its cost");
        assert_eq!(attempt(2, "right").now_or_never(), Some(Some(true)), "guesses of others cause no delay");
        drop(busy);
        assert_eq!(attempt(1, "right").await, Some(true));
    }
}
