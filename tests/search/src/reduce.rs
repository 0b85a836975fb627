//! Removes the steps and options that a failing scenario does not need. Pure.

/// Returns a shorter scenario for which `fails` still holds. The first step creates the cluster, and always stays.
pub fn reduce(mut steps: Vec<String>, mut fails: impl FnMut(&[String]) -> bool) -> Vec<String> {
    let mut size = steps.len().div_ceil(4);
    while size > 0 {
        let mut end = steps.len();
        while end > 1 {
            let start = end.saturating_sub(size).max(1);
            let shorter = [&steps[..start], &steps[end..]].concat();
            if fails(&shorter) {
                steps = shorter;
            }
            end = start;
        }
        size /= 2;
    }
    for index in 0..steps.len() {
        let step = steps[index].clone();
        for option in step.split(' ').filter(|word| word.contains('=')) {
            let mut simpler = steps.clone();
            simpler[index] = Vec::from_iter(steps[index].split(' ').filter(|word| *word != option)).join(" ");
            if fails(&simpler) {
                steps = simpler;
            }
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cause_remains() {
        let mut steps = crate::generate::scenario(1);
        steps.insert(5, "first a=1 b=2 c=3".into());
        steps.insert(12, "second".into());
        let fails = |steps: &[String]| ["b=2", "second"].iter().all(|cause| steps.concat().contains(cause));
        assert_eq!(reduce(steps, fails)[1..], ["first b=2", "second"]);
    }
}
