//! The labels of an object, together with the policy that results from them.

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock, OnceLock};

use serde::{Deserialize, Serialize};

use super::Policy;
use super::table::RESERVED_PREFIX;

type LabelMap = BTreeMap<String, String>;

/// Behaves like a map from names to values, and is stored as one. The policy is parsed at its first use, is shared by
/// clones, and is parsed again after a change.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Labels {
    values: LabelMap,
    #[serde(skip)]
    policy: OnceLock<Arc<Policy>>,
}

impl Labels {
    pub fn policy(&self) -> &Policy {
        // Most objects have no such labels, and need no memory for a policy.
        static EMPTY: LazyLock<Arc<Policy>> = LazyLock::new(Arc::default);
        self.policy.get_or_init(|| {
            if self.values.keys().any(|name| name.starts_with(RESERVED_PREFIX)) {
                Arc::new(Policy::read(&self.values))
            } else {
                EMPTY.clone()
            }
        })
    }

    pub fn to_map(&self) -> LabelMap {
        self.values.clone()
    }
}

impl Deref for Labels {
    type Target = LabelMap;

    fn deref(&self) -> &LabelMap {
        &self.values
    }
}

impl DerefMut for Labels {
    fn deref_mut(&mut self) -> &mut LabelMap {
        self.policy.take();
        &mut self.values
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Eq for Labels {}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.values.fmt(f)
    }
}

impl From<LabelMap> for Labels {
    fn from(values: LabelMap) -> Self {
        Self { values, policy: OnceLock::new() }
    }
}

impl From<Labels> for LabelMap {
    fn from(labels: Labels) -> Self {
        labels.values
    }
}

impl<const N: usize> From<[(String, String); N]> for Labels {
    fn from(pairs: [(String, String); N]) -> Self {
        LabelMap::from(pairs).into()
    }
}

impl FromIterator<(String, String)> for Labels {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(pairs: T) -> Self {
        LabelMap::from_iter(pairs).into()
    }
}

impl<'a> IntoIterator for &'a Labels {
    type Item = (&'a String, &'a String);
    type IntoIter = btree_map::Iter<'a, String, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.values.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::AccessRole;
    use crate::wire::codec::encode;

    #[test]
    fn policy_is_parsed_once_and_follows_changes() {
        let mut labels = Labels::from([("swarm.access".into(), "viewer".into())]);
        assert_eq!(labels.policy().access, Some(AccessRole::Viewer));
        let clone = labels.clone();
        assert!(std::ptr::eq(clone.policy(), labels.policy()));
        assert_eq!(encode(&labels), encode(&labels.to_map()));
        labels.insert("swarm.access".into(), "root".into());
        assert_eq!(labels.policy().access, None, "an invalid value gives no role");
        assert_eq!(clone.policy().access, Some(AccessRole::Viewer));
    }
}
