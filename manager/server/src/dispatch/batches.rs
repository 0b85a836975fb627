//! Splits lists so that each part fits into one message. A message that is too large would end every session. Pure.

/// Limit for each of the three large parts of a message: payloads, tasks with their specs, and the mesh.
pub const BATCH_BYTES_MAX: usize = model::limits::ASSIGNMENT_PAYLOAD_BYTES_MAX;

/// Splits `items` into batches with at most `items_max` items and `BATCH_BYTES_MAX` bytes. A larger item gets its own batch.
pub fn batches<T>(items: Vec<T>, items_max: usize, mut bytes_of: impl FnMut(&T) -> usize) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    let mut total = 0;
    for item in items {
        let bytes = bytes_of(&item);
        total += bytes;
        match batches.last_mut() {
            Some(last) if total <= BATCH_BYTES_MAX && last.len() < items_max => last.push(item),
            _ => {
                total = bytes;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_ends_at_either_limit() {
        let split = batches(vec![0, 0, 0, 1, 2, 2, 9], 3, |quarters| quarters * BATCH_BYTES_MAX / 4);
        assert_eq!(split, [&[0, 0, 0][..], &[1, 2], &[2], &[9]]);
    }
}
