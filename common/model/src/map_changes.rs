//! The differences between two versions of a persistent map. Pure.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Returns each key whose value differs, with its old and its new value. If one map was derived from the other, the time
/// only depends on the number of changes.
pub fn map_changes<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    now: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    before.diff(now).map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old: (key, old), new: (_, new) } => (key, Some(old), Some(new)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone)]
    struct CountedValue<'a>(&'a Cell<usize>);

    impl PartialEq for CountedValue<'_> {
        fn eq(&self, _: &Self) -> bool {
            self.0.set(self.0.get() + 1);
            true
        }
    }

    #[test]
    fn one_change_of_a_large_map_compares_few_values() {
        let comparisons = Cell::new(0);
        let before =
            OrdMap::<u32, _>::from_iter((0..20_000_u32).map(|key| (2 * key, CountedValue(&comparisons))));
        let now = before.update(15_001, CountedValue(&comparisons));
        assert_eq!(Vec::from_iter(map_changes(&before, &now).map(|(key, ..)| *key)), [15_001]);
        assert!(comparisons.get() < 200, "{comparisons:?}");
    }

    proptest! {
        #[test]
        fn shared_parts_hide_no_change(edits in prop::collection::vec((0..900_u16, any::<Option<bool>>()), 0..60)) {
            let before = OrdMap::<u16, bool>::from_iter((0..300_u16).map(|key| (3 * key, true)));
            let mut now = before.clone();
            for (key, value) in &edits {
                now = value.map_or_else(|| now.without(key), |value| now.update(*key, value));
            }
            let edited = BTreeSet::from_iter(edits.iter().map(|(key, _)| key));
            let expected = edited.into_iter().map(|key| (key, before.get(key), now.get(key)));
            prop_assert!(map_changes(&before, &now).eq(expected.filter(|(_, old, new)| old != new)));
        }
    }
}
