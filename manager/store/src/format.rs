//! Encodes tables and proposals, and rejects those that this program does not understand completely.
//!
//! A snapshot of the tables is a stream. It starts with a header, followed by the objects of each table, with one
//! record per object. Only one object is encoded or decoded at a time, so a million objects need no additional memory.
//!
//! ```text
//! records: the feature level, the header, then the objects of each table that the header lists
//! record: length u32 + bytes
//! ```

use std::io::{self, Read, Write};
use std::sync::Arc;

use model::limits::PROPOSAL_BYTES_MAX;
use model::object::level::UnsupportedLevel;
use model::object::{FeatureLevel, ObjectKind, Task, Version};
use model::time::Timestamp;
use model::wire::codec::{self, DecodeError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::apply::StoredObject;
use super::table::{Object, ObjectTable};
use super::{Proposal, ProposedChange, Tables, kinds};

/// Maximum size of a record. An object is at most as large as the proposal that wrote it, plus the metadata that the
/// store adds.
const RECORD_BYTES_MAX: usize = PROPOSAL_BYTES_MAX + 1024;

#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("cannot read the stored objects")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
    #[error("a record of {length} bytes is larger than any object")]
    TooLarge { length: usize },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("{kind} {id} occurs twice")]
    Twice { kind: ObjectKind, id: String },
    #[error("unexpected data after the last table")]
    Trailing,
}

/// The second record of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct TablesHeader {
    version: Version,
    newest: Timestamp,
    /// Number of objects in each table. Empty tables are left out, so that older programs can read the snapshot until
    /// a new kind is used.
    counts: Vec<(ObjectKind, u64)>,
}

/// Writes a snapshot. Equal tables have equal bytes, also in different versions of the program.
pub fn write_tables(tables: &Tables, stream: &mut dyn Write) -> io::Result<()> {
    let counts = kinds::table_counts(tables).filter(|(_, count)| *count > 0).collect();
    write_record(stream, &tables.level())?;
    write_record(stream, &TablesHeader { version: tables.version, newest: tables.newest, counts })?;
    kinds::write_objects(tables, stream)
}

/// Reads the output of `write_tables` up to the end of the stream. Returns an error for any other input, or if the
/// state has a higher level than `level_max`. Never panics.
pub fn read_tables(stream: &mut dyn Read, level_max: FeatureLevel) -> Result<Tables, FormatError> {
    let tables = read_leading_tables(stream, level_max)?;
    expect_end(stream)?;
    Ok(tables)
}

/// Like `read_tables`, but leaves the data after the last table in the stream.
pub fn read_leading_tables(stream: &mut dyn Read, level_max: FeatureLevel) -> Result<Tables, FormatError> {
    read_record::<FeatureLevel>(stream)?.check_supported(level_max)?;
    let TablesHeader { version, newest, counts } = read_record(stream)?;
    let mut tables = Tables { version, newest, ..Tables::default() };
    for (kind, count) in counts {
        kinds::read_objects(&mut tables, kind, count, stream)?;
    }
    Ok(tables)
}

/// Writes the tasks, without the other tables. `read_tasks` reads this format.
pub fn write_tasks(tasks: &ObjectTable<Task>, stream: &mut dyn Write) -> io::Result<()> {
    write_record(stream, &(tasks.len() as u64))?;
    write_table(stream, tasks)
}

/// Reads the output of `write_tasks` up to the end of the stream, and adds the tasks to `tables`.
pub fn read_tasks(stream: &mut dyn Read, tables: &mut Tables) -> Result<(), FormatError> {
    let count = read_record(stream)?;
    read_table::<Task>(stream, count, tables)?;
    expect_end(stream)
}

fn expect_end(stream: &mut dyn Read) -> Result<(), FormatError> {
    if stream.read(&mut [0])? > 0 { Err(FormatError::Trailing) } else { Ok(()) }
}

pub fn encode_proposal(proposal: &Proposal) -> Vec<u8> {
    codec::encode(proposal)
}

/// Decodes a log entry. Returns an error if it contains anything that a program with `level_max` does not know.
pub fn decode_proposal(bytes: &[u8], level_max: FeatureLevel) -> Result<Proposal, FormatError> {
    let proposal: Proposal = codec::decode_exactly(bytes)?;
    let mut features = proposal.changes.iter().filter_map(ProposedChange::feature);
    features.try_for_each(|feature| feature.level.check_supported(level_max))?;
    Ok(proposal)
}

pub(crate) fn write_table<T: Object + Serialize>(
    stream: &mut dyn Write,
    table: &ObjectTable<T>,
) -> io::Result<()> {
    let mut buffer = Zeroizing::new(codec::new_buffer());
    table.iter().try_for_each(|object| write_record_with(&mut buffer, stream, &**object))
}

pub(crate) fn read_table<T: StoredObject + Serialize + DeserializeOwned>(
    stream: &mut dyn Read,
    count: u64,
    tables: &mut Tables,
) -> Result<(), FormatError> {
    for _ in 0..count {
        let object: T = read_record(stream)?;
        let id = object.id();
        if tables.set(id, Some(Arc::new(object))).is_some() {
            return Err(FormatError::Twice { kind: T::KIND, id: id.to_string() });
        }
    }
    Ok(())
}

fn write_record<T: Serialize>(stream: &mut dyn Write, value: &T) -> io::Result<()> {
    write_record_with(&mut Zeroizing::default(), stream, value)
}

fn write_record_with<T: Serialize>(
    buffer: &mut Vec<u8>,
    stream: &mut dyn Write,
    value: &T,
) -> io::Result<()> {
    buffer.clear();
    codec::encode_into(buffer, value);
    let length = u32::try_from(buffer.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes())?;
    stream.write_all(buffer)
}

fn read_record<T: Serialize + DeserializeOwned>(stream: &mut dyn Read) -> Result<T, FormatError> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > RECORD_BYTES_MAX {
        return Err(FormatError::TooLarge { length });
    }
    let mut record = Zeroizing::new(vec![0; length]);
    stream.read_exact(&mut record)?;
    Ok(codec::decode_exactly(&record)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::any_tables;
    use proptest::prelude::*;

    fn read(mut bytes: &[u8]) -> Result<Tables, FormatError> {
        read_tables(&mut bytes, FeatureLevel::NEWEST)
    }

    fn bytes(tables: &Tables) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_tables(tables, &mut bytes).unwrap();
        bytes
    }

    proptest! {
        #[test]
        fn tables_come_back_as_they_were(tables in any_tables()) {
            prop_assert_eq!(read(&bytes(&tables)[..]).unwrap(), tables);
        }

        #[test]
        fn a_cut_stream_is_refused(tables in any_tables(), cut in 1usize..40) {
            let bytes = bytes(&tables);
            prop_assert!(read(&bytes[..bytes.len().saturating_sub(cut)]).is_err());
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let _ = read(&bytes[..]);
            let _ = read(&[&[0, 0, 0, 8, codec::FORMAT][..], &bytes].concat()[..]);
        }
    }

    #[test]
    fn invalid_streams_return_specific_errors() {
        let empty = bytes(&Tables::default());
        let longer = [&empty[..], &[0]].concat();
        assert!(matches!(read(&longer[..]), Err(FormatError::Trailing)));
        let other_format = read(&[0, 0, 0, 1, 9][..]);
        assert!(matches!(other_format, Err(FormatError::Decode(DecodeError::Format { found: 9 }))));
        let huge = [0xff; 4];
        assert!(matches!(read(&huge[..]), Err(FormatError::TooLarge { .. })));
    }
}
