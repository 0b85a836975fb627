//! Problems with the data of tasks: lost copies, late backups, and second writers.

pub(crate) mod anonymous_data;
pub(crate) mod backups;
pub(crate) mod copied_files;
pub(crate) mod copies;
pub(crate) mod data;
pub(crate) mod labels;
pub(crate) mod writers;
