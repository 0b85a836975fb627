//! Tests that involve several modules of `stack`.

mod corpus;
mod keys;
mod load;
