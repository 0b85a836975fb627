//! Resolves the user and groups that a process task runs as.

use std::ffi::CString;

use anyhow::{Context, anyhow, bail};
use nix::unistd::{Gid, Group, Uid, User};

use super::program::ProcessUser;

/// User of a task, with the user's name and home folder. `identity` is `None` if the task runs as the daemon's user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskUser {
    pub identity: Option<ProcessUser>,
    pub name: String,
    pub home: String,
}

/// Resolves `user` or `user:group`, given as names or IDs, and additional groups. An empty `user` means the daemon's
/// user.
pub fn find(user: &str, further: &[String]) -> anyhow::Result<TaskUser> {
    let us = Uid::effective();
    let (name, group) = user.split_once(':').map_or((user, None), |(name, group)| (name, Some(group)));
    let entry = if name.is_empty() { by_number(us.as_raw())? } else { by_name(name)? };
    let number = match (&entry, name) {
        (Some(entry), _) => entry.uid.as_raw(),
        (None, "") => us.as_raw(),
        (None, name) => name.parse().map_err(|_| anyhow!("user '{name}' does not exist on this node"))?,
    };
    let group = match (group, &entry) {
        (Some(group), _) => group_number(group)?,
        (None, Some(entry)) => entry.gid.as_raw(),
        (None, None) if name.is_empty() => Gid::effective().as_raw(),
        // A user ID that is unknown on this node has no default group. The Docker Engine would use the root group,
        // which is risky.
        (None, None) => {
            bail!("user {number} has no group on this node: specify one as {number}:<group>");
        }
    };
    let mut groups = further.iter().map(|group| group_number(group)).collect::<Result<Vec<_>, _>>()?;
    let owner = |identity| TaskUser {
        identity,
        name: entry.as_ref().map_or_else(|| number.to_string(), |entry| entry.name.clone()),
        home: entry.as_ref().map_or_else(|| "/".into(), |entry| entry.dir.to_string_lossy().into_owned()),
    };
    let is_us = number == us.as_raw() && group == Gid::effective().as_raw() && further.is_empty();
    if is_us && (name.is_empty() || !us.is_root()) {
        return Ok(owner(None));
    }
    if !us.is_root() {
        bail!(
            "only a daemon that runs as root can run a task as user '{user}' or with additional groups, but this daemon runs as user {us}"
        );
    }
    if let Some(entry) = &entry {
        groups.extend(groups_of(entry));
    }
    groups.sort_unstable();
    groups.dedup();
    Ok(owner(Some(ProcessUser { user: number, group, groups })))
}

fn by_name(name: &str) -> anyhow::Result<Option<User>> {
    let found = User::from_name(name).with_context(|| format!("cannot look up user '{name}'"))?;
    match (found, name.parse()) {
        (Some(user), _) => Ok(Some(user)),
        (None, Ok(number)) => by_number(number),
        (None, Err(_)) => Ok(None),
    }
}

fn by_number(number: u32) -> anyhow::Result<Option<User>> {
    User::from_uid(Uid::from_raw(number)).with_context(|| format!("cannot look up user {number}"))
}

fn group_number(group: &str) -> anyhow::Result<u32> {
    let found = Group::from_name(group).with_context(|| format!("cannot look up group '{group}'"))?;
    match (found, group.parse()) {
        (Some(found), _) => Ok(found.gid.as_raw()),
        (None, Ok(number)) => Ok(number),
        (None, Err(_)) => Err(anyhow!("group '{group}' does not exist on this node")),
    }
}

/// Returns the groups of a user according to the machine's user database.
fn groups_of(user: &User) -> Vec<u32> {
    let Ok(name) = CString::new(user.name.clone()) else { return Vec::new() };
    let groups = nix::unistd::getgrouplist(&name, user.gid).unwrap_or_default();
    groups.into_iter().map(Gid::as_raw).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_user_is_daemon_user() {
        assert_eq!(find("", &[]).unwrap().identity, None);
    }

    #[test]
    fn errors_name_missing_user_or_group() {
        for (user, word) in
            [("nosuchuser", "nosuchuser"), ("root:nosuchgroup", "nosuchgroup"), ("4000000", "specify one")]
        {
            let error = find(user, &[]).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
        assert!(find("", &["nosuchgroup".into()]).unwrap_err().to_string().contains("nosuchgroup"));
    }

    #[test]
    fn only_root_can_switch_user() {
        let found = find("12345:12346", &["7".into()]);
        if Uid::effective().is_root() {
            let identity = found.unwrap().identity;
            assert_eq!(identity, Some(ProcessUser { user: 12345, group: 12346, groups: vec![7] }));
        } else {
            assert!(found.unwrap_err().to_string().contains("only a daemon that runs as root"));
        }
    }
}
