//! Explains why a service does not work.
//!
//! `verdict` judges one service, and `lasting` lists the problems of all. Both use `causes`, of which most other files are
//! parts. `advice` selects the command that helps.

pub(crate) mod advice;
pub(crate) mod causes;
mod faults;
mod jobs;
pub(crate) mod lasting;
pub(crate) mod ports;
mod primary;
pub mod slots;
mod updates;
pub(crate) mod verdict;
pub(crate) mod words;
