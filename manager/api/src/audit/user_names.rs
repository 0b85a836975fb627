//! Names of the users of this machine, for the audit log and for the history of services.
//!
//! Names are cached until the daemon restarts, because a lookup reads files or queries a directory server.

use std::collections::BTreeMap;
use std::sync::Mutex;

use nix::unistd::{Uid, User};

const NAMES_MAX: usize = 1_024;

static NAMES: Mutex<BTreeMap<u32, String>> = Mutex::new(BTreeMap::new());

/// Returns the name of a user, or the ID if the user has no name. Can block.
pub fn user_name(uid: u32) -> String {
    cached_user_name(uid).unwrap_or_else(|| {
        let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
        let name = user.map_or_else(|| uid.to_string(), |user| user.name);
        let mut names = NAMES.lock().expect("no holder panics");
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(uid, name.clone());
        name
    })
}

/// Returns the result of an earlier call of `user_name`.
pub fn cached_user_name(uid: u32) -> Option<String> {
    NAMES.lock().expect("no holder panics").get(&uid).cloned()
}
