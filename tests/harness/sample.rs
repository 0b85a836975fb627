//! Selects how many cases an exhaustive test checks: a fixed sample by default, and all cases with `SWARM_TEST_FULL=1`.

/// Returns `true` if `SWARM_TEST_FULL=1` is set.
pub fn is_full() -> bool {
    std::env::var_os("SWARM_TEST_FULL").is_some_and(|value| value == "1")
}

/// Returns the number of rounds for a test: `usual` by default, `full` in a full run.
pub fn rounds(usual: usize, full: usize) -> usize {
    if is_full() { full } else { usual }
}

/// Returns at most `count` items that are evenly distributed over all items, or all items in a full run.
pub fn sample_of<T>(items: impl IntoIterator<Item = T>, count: usize) -> Vec<T> {
    let items: Vec<T> = items.into_iter().collect();
    if is_full() { items } else { spread(items, count) }
}

fn spread<T>(items: Vec<T>, count: usize) -> Vec<T> {
    let all = items.len();
    // Divide the items into `count` groups of nearly the same size, and keep the last item of each group.
    let is_taken = |index: &usize| (index + 1) * count / all > index * count / all;
    items
        .into_iter()
        .enumerate()
        .filter(|(index, _)| count >= all || is_taken(index))
        .map(|(_, item)| item)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_evenly_distributed() {
        for (all, count, expected) in [
            (6, 3, &[1, 3, 5][..]),
            (10, 4, &[2, 4, 7, 9]),
            (3, 3, &[0, 1, 2]),
            (2, 5, &[0, 1]),
            (0, 5, &[]),
            (5, 0, &[]),
        ] {
            assert_eq!(spread((0..all).collect(), count), expected, "{count} of {all}");
        }
    }
}
